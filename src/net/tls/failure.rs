//! Turns a failed handshake into a message with a cause and a remedy.

use std::io;

use tokio_rustls::rustls::{AlertDescription as Alert, CertificateError, Error};

use super::options::Dialect;
use crate::proto::{Cause, Fault, FaultKind};

/// A TLS failure that already has its final message, and its cause if that is known. It travels inside an [`io::Error`].
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct Explained(pub(super) String, pub(super) Option<Cause>);

/// Whether the error comes from TLS rather than from the underlying socket.
pub(super) fn is_tls_error(error: &io::Error) -> bool {
    let inner = error.get_ref();
    inner.is_some_and(|inner| inner.is::<Error>() || inner.is::<Explained>())
}

/// The fault for an error that comes from TLS.
pub(crate) fn tls_fault(error: &io::Error) -> Option<Fault> {
    let fault = is_tls_error(error).then(|| Fault::new(FaultKind::Tls, error.to_string()))?;
    Some(match error.get_ref()?.downcast_ref() {
        Some(Explained(_, Some(cause))) => fault.caused_by(cause.clone()),
        _ => fault,
    })
}

pub(super) fn is_internal_error(error: &io::Error) -> bool {
    error.get_ref().and_then(|inner| inner.downcast_ref())
        == Some(&Error::AlertReceived(Alert::InternalError))
}

const NO_COMMON_VERSION: &str =
    "no TLS version or cipher suits both sides; allow TLS 1.3, or 1.2 with ECDHE, on the server";

/// A server that cannot sign with any algorithm that the client offers sends only a general alert.
const OTHER_KEY: &str = "its key is not RSA, P-256, P-384 or Ed25519";

/// Rewrites an error of rustls. `has_identity` says that a client certificate is configured.
pub(super) fn explain(
    error: &io::Error,
    dialect: Dialect,
    has_identity: bool,
) -> Option<io::Error> {
    let text = match error.get_ref()?.downcast_ref()? {
        Error::InvalidCertificate(CertificateError::Other(why)) if why.0.is::<Explained>() => {
            let explained: &Explained = why.0.downcast_ref()?;
            return Some(io::Error::new(error.kind(), explained.clone()));
        }
        // The verifier has accepted the chain, so this is about the signature in the handshake.
        Error::InvalidCertificate(_) => "the server's handshake cannot be verified with its certificate; \
                                         give it an RSA key of 2048 bits or more, or a P-256 or P-384 key"
            .to_owned(),
        Error::AlertReceived(alert) => format!(
            "the server sent the fatal alert {alert:?}: {}",
            alert_remedy(*alert, dialect, has_identity)
        ),
        Error::InvalidMessage(_) => {
            "the server does not answer in TLS; name its TLS port, or use a URL without TLS".to_owned()
        }
        Error::PeerIncompatible(_) => NO_COMMON_VERSION.to_owned(),
        other => other.to_string(),
    };
    Some(io::Error::new(error.kind(), Explained(text, None)))
}

fn alert_remedy(alert: Alert, dialect: Dialect, has_identity: bool) -> String {
    let identity = dialect.identity_files();
    match (alert, has_identity) {
        (Alert::CertificateRequired | Alert::BadCertificate, false) => {
            format!("it needs a client certificate; set {identity}")
        }
        // With TLS 1.2, this is also how OpenSSL asks for a certificate.
        (Alert::HandshakeFailure, false) => {
            format!(
                "it needs a client certificate ({identity}), or has no cipher in common with us, or {OTHER_KEY}"
            )
        }
        (Alert::HandshakeFailure, true) => format!(
            "it has no cipher in common with us (TLS 1.3, or 1.2 with ECDHE), or {OTHER_KEY}"
        ),
        (Alert::CertificateExpired, true) => {
            "the client certificate has expired; renew it".to_owned()
        }
        (
            Alert::CertificateRequired
            | Alert::BadCertificate
            | Alert::UnknownCA
            | Alert::CertificateUnknown
            | Alert::CertificateRevoked
            | Alert::UnsupportedCertificate
            | Alert::DecryptError,
            true,
        ) => "it refuses the client certificate; use a valid one from an authority that it trusts"
            .to_owned(),
        (Alert::ProtocolVersion | Alert::InsufficientSecurity, _) => NO_COMMON_VERSION.to_owned(),
        _ => "its log has the reason".to_owned(),
    }
}

/// Explains a connection that was closed during the handshake. Many servers without TLS react to a handshake that way.
/// So does a proxy whose server is away, so this is a lost connection and not a fault of TLS.
pub(super) fn interrupted(error: &io::Error) -> Option<io::Error> {
    let text = Fault::tls_guess(
        "the server closed the connection during the handshake",
        "has no TLS, name one that has, or use a URL without TLS",
    );
    (error.kind() == io::ErrorKind::UnexpectedEof).then(|| io::Error::new(error.kind(), text))
}
