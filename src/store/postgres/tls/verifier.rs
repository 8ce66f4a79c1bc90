//! Decides whether to trust a server's certificate.
//!
//! webpki decides wherever it can. But it follows the rules of the public web, and so refuses three
//! things that PostgreSQL's manual tells administrators to make and that psql accepts: a self-signed
//! certificate that is its own root, an X.509 version 1 certificate, and a host name that appears
//! only as the common name. These are accepted too, if the user has named a root file.

use std::sync::Arc;

use tokio_rustls::rustls::client::WebPkiServerVerifier;
use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::crypto::{self, CryptoProvider, WebPkiSupportedAlgorithms};
use tokio_rustls::rustls::pki_types::{
    CertificateDer, CertificateRevocationListDer, ServerName, UnixTime,
};
use tokio_rustls::rustls::{
    CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};

use super::certificate::Certificate;

/// The authorities to trust, and what to check.
#[derive(Debug)]
pub(super) struct Trust {
    webpki: Arc<WebPkiServerVerifier>,
    /// The certificates of the user's root file. Empty if the system's authorities are trusted.
    own_roots: Vec<CertificateDer<'static>>,
    has_revocations: bool,
    checks_name: bool,
}

type Revocations = Vec<CertificateRevocationListDer<'static>>;

impl Trust {
    pub(super) fn own(
        roots: Vec<CertificateDer<'static>>,
        revoked: Revocations,
        checks_name: bool,
        provider: &Arc<CryptoProvider>,
    ) -> Result<Trust, String> {
        Ok(Trust {
            has_revocations: !revoked.is_empty(),
            webpki: webpki(roots.clone(), revoked, provider)?,
            own_roots: roots,
            checks_name,
        })
    }

    /// Always checks the name, because public authorities sign certificates for everybody.
    pub(super) fn system(
        revoked: Revocations,
        provider: &Arc<CryptoProvider>,
    ) -> Result<Trust, String> {
        Ok(Trust {
            has_revocations: !revoked.is_empty(),
            webpki: webpki(
                rustls_native_certs::load_native_certs().certs,
                revoked,
                provider,
            )?,
            own_roots: Vec::new(),
            checks_name: true,
        })
    }

    /// Whether the root file vouches for a certificate that webpki does not handle. Revocation lists
    /// are not consulted here, so with any of them the answer is no.
    fn vouches_for(
        &self,
        der: &CertificateDer<'_>,
        certificate: &Certificate,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> bool {
        let mut roots = self
            .own_roots
            .iter()
            .filter_map(|it| Certificate::parse(it));
        let is_signed = certificate.is_version_1()
            && roots.any(|root| root.has_signed(certificate, algorithms.all));
        !self.has_revocations && (is_signed || self.own_roots.contains(der))
    }
}

fn webpki(
    certificates: Vec<CertificateDer<'static>>,
    revoked: Revocations,
    provider: &Arc<CryptoProvider>,
) -> Result<Arc<WebPkiServerVerifier>, String> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates);
    if roots.is_empty() {
        return Err(
            "no authority is trusted: set sslrootcert, or install ca-certificates".to_owned(),
        );
    }
    let builder = WebPkiServerVerifier::builder_with_provider(roots.into(), Arc::clone(provider));
    let verifier = builder.with_crls(revoked).build();
    verifier.map_err(|error| format!("sslcrl: {error}"))
}

#[derive(Debug)]
pub(super) struct Verifier {
    /// `None` accepts any certificate. The server must still prove that it has the key, which
    /// channel binding relies on.
    trust: Option<Trust>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    pub(super) fn new(trust: Option<Trust>, provider: &CryptoProvider) -> Self {
        let algorithms = provider.signature_verification_algorithms;
        Verifier { trust, algorithms }
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        use CertificateError::{NotValidForName, NotValidForNameContext};
        let Some(trust) = &self.trust else {
            return Ok(ServerCertVerified::assertion());
        };
        let refusal = match trust
            .webpki
            .verify_server_cert(der, intermediates, name, ocsp, now)
        {
            Err(refusal) if !trust.own_roots.is_empty() => refusal,
            verdict => return verdict,
        };
        let Some(certificate) = Certificate::parse(der) else {
            return Err(refusal);
        };
        match refusal {
            // webpki looks at the name last, so the chain is valid.
            Error::InvalidCertificate(NotValidForName | NotValidForNameContext { .. }) => {}
            _ if trust.vouches_for(der, &certificate, &self.algorithms) => {
                certificate.check_validity(now)?;
            }
            refusal => return Err(refusal),
        }
        match !trust.checks_name || certificate.is_for(name) {
            true => Ok(ServerCertVerified::assertion()),
            false => Err(NotValidForName.into()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let Some(certificate) = Certificate::parse(der).filter(Certificate::is_version_1) else {
            return crypto::verify_tls12_signature(message, der, signed, &self.algorithms);
        };
        let mut schemes = self.algorithms.mapping.iter();
        let algorithms = schemes.find(|(scheme, _)| *scheme == signed.scheme);
        let mut algorithms = algorithms.into_iter().flat_map(|(_, it)| it.iter());
        match algorithms.any(|it| certificate.verifies(*it, message, signed.signature())) {
            true => Ok(HandshakeSignatureValid::assertion()),
            false => Err(CertificateError::BadSignature.into()),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let certificate = Certificate::parse(der).filter(Certificate::is_version_1);
        match certificate.and_then(|it| it.public_key_info()) {
            Some(key) => {
                crypto::verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms)
            }
            None => crypto::verify_tls13_signature(message, der, signed, &self.algorithms),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
