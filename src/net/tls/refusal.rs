//! Why a server's certificate is refused, and what the user can do about it.

use tokio_rustls::rustls::pki_types::UnixTime;
use x509_cert::der::DateTime;

use super::options::Dialect;

/// A certificate's place in the chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Server,
    Authority,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    Unreadable,
    UnknownIssuer,
    SelfSigned,
    /// The chain ends at a trusted certificate that is not a root.
    NoRoot,
    /// The names and key identifiers would lead OpenSSL to another issuer, or to none.
    OtherIssuer,
    /// The certificate does not name the host. The value is the first name that it does have.
    WrongHost(Option<String>),
    Expired(Role, UnixTime),
    NotYetValid(Role, UnixTime),
    IssuerIsNoAuthority,
    ServerIsAuthority,
    OutsideConstraints,
    WrongPurpose,
    CriticalExtension,
    WeakSignature,
    Revoked,
    NoRevocationList,
    StaleRevocationList,
    ForeignRevocationList,
    PinnedWithRevocationList,
    /// An error of webpki that is too rare to get its own message.
    Other(webpki::Error),
}

impl From<webpki::Error> for Refusal {
    fn from(error: webpki::Error) -> Self {
        use webpki::Error::*;
        match error {
            BadDer
            | BadDerTime
            | TrailingData(_)
            | MalformedExtensions
            | ExtensionValueInvalid
            | UnsupportedCertVersion
            | InvalidCertValidity => Refusal::Unreadable,
            // A bad signature usually comes from another authority with the same name.
            UnknownIssuer | InvalidSignatureForPublicKey => Refusal::UnknownIssuer,
            // The dates of the server's own certificate are checked before webpki runs, so these errors concern an
            // authority.
            CertExpired { not_after, .. } => Refusal::Expired(Role::Authority, not_after),
            CertNotValidYet { not_before, .. } => Refusal::NotYetValid(Role::Authority, not_before),
            EndEntityUsedAsCa => Refusal::IssuerIsNoAuthority,
            CaUsedAsEndEntity => Refusal::ServerIsAuthority,
            NameConstraintViolation | PathLenConstraintViolated => Refusal::OutsideConstraints,
            RequiredEkuNotFoundContext(_) | EmptyEkuExtension => Refusal::WrongPurpose,
            UnsupportedCriticalExtension => Refusal::CriticalExtension,
            UnsupportedSignatureAlgorithmContext(_)
            | UnsupportedSignatureAlgorithmForPublicKeyContext(_) => Refusal::WeakSignature,
            CertRevoked => Refusal::Revoked,
            UnknownRevocationStatus => Refusal::NoRevocationList,
            CrlExpired { .. } => Refusal::StaleRevocationList,
            InvalidCrlSignatureForPublicKey | IssuerNotCrlSigner => Refusal::ForeignRevocationList,
            other => Refusal::Other(other),
        }
    }
}

impl Dialect {
    pub(super) fn ca_file(self) -> &'static str {
        match self {
            Dialect::Own => "ca_file",
            Dialect::Libpq => "sslrootcert",
        }
    }

    pub(super) fn identity_files(self) -> &'static str {
        match self {
            Dialect::Own => "cert_file and key_file",
            Dialect::Libpq => "sslcert and sslkey",
        }
    }
}

impl Refusal {
    /// Describes the cause and a remedy in at most 200 characters, the limit of a fault's text. `has_ca_file` is true
    /// if the user has configured a file of trusted certificates.
    pub(super) fn explain(&self, dialect: Dialect, has_ca_file: bool) -> String {
        let ca_file = dialect.ca_file();
        let (chain_only, unverified) = match dialect {
            Dialect::Own => ("tls_verify=chain", "tls_verify=none"),
            Dialect::Libpq => ("sslmode=verify-ca", "sslmode=no-verify"),
        };
        let subject = |role: &Role| match role {
            Role::Server => "the server's certificate",
            Role::Authority => "the certificate of the server's authority",
        };
        let date = |time: &UnixTime| {
            let time = std::time::Duration::from_secs(time.as_secs());
            DateTime::from_unix_duration(time).map_or(String::new(), |it| it.to_string())
        };
        let skip_name = match has_ca_file {
            true => chain_only.to_owned(),
            false => format!("{chain_only} with {ca_file}"),
        };
        let text = match self {
            Refusal::UnknownIssuer | Refusal::SelfSigned if !has_ca_file => &format!(
                "the server's certificate is not trusted by this machine: set {ca_file} to {}, or skip the \
                 check with {unverified}",
                match self {
                    Refusal::SelfSigned => "a copy of it, since it is self-signed",
                    _ => "its authority",
                }
            ),
            Refusal::UnknownIssuer => &format!(
                "the server's certificate is not trusted: no chain leads from it to a certificate in {ca_file}. \
                 Add the right authority there, or let the server send its intermediates"
            ),
            Refusal::SelfSigned => &format!(
                "the server's certificate is not trusted: it is self-signed, and differs from those in \
                 {ca_file}. Add a current copy of it there"
            ),
            Refusal::NoRoot => &format!(
                "the server's certificate is not trusted: its chain does not reach a self-signed root. Add the \
                 root and all intermediates to {ca_file}"
            ),
            Refusal::OtherIssuer => &format!(
                "psql would not find this chain: two certificates have one name, or a key identifier does not \
                 fit. Remove old certificates from {ca_file}, or reissue the server's"
            ),
            Refusal::WrongHost(Some(name)) => &format!(
                "the server's certificate is for another host name, {}: connect by that name, or skip the name \
                 with {skip_name}",
                // The server controls this text, so it is escaped and truncated.
                name.escape_default().take(60).collect::<String>()
            ),
            Refusal::WrongHost(None) => &format!(
                "the server's certificate names no host that can be checked: reissue it with a subjectAltName, \
                 or skip the name with {skip_name}"
            ),
            Refusal::Expired(role, time) => &format!(
                "{} expired at {}: renew it, or correct this machine's clock",
                subject(role),
                date(time)
            ),
            Refusal::NotYetValid(role, time) => &format!(
                "{} is not valid before {}: wait, or correct this machine's clock",
                subject(role),
                date(time)
            ),
            Refusal::Unreadable => "a certificate in the server's chain is malformed: reissue it",
            Refusal::IssuerIsNoAuthority => {
                "an issuer in the server's chain may not sign certificates: it needs basicConstraints=CA:TRUE, \
                 and keyCertSign if it has a keyUsage"
            }
            Refusal::ServerIsAuthority => {
                "the server's certificate is that of an authority: reissue it with basicConstraints=CA:FALSE"
            }
            Refusal::OutsideConstraints => {
                "the server's chain is outside an authority's name constraints or path length: get its \
                 certificate from an authority that may issue it"
            }
            Refusal::WrongPurpose => {
                "a certificate in the server's chain is not meant for TLS servers: reissue it with \
                 extendedKeyUsage=serverAuth, and the server's with keyUsage=digitalSignature"
            }
            Refusal::CriticalExtension => {
                "a certificate in the server's chain has a critical extension that is not supported: reissue \
                 it without"
            }
            Refusal::WeakSignature => {
                "a signature in the server's chain has an algorithm that is not supported: reissue it with \
                 SHA-256, and an RSA, P-256 or P-384 key"
            }
            Refusal::Revoked => {
                "the server's certificate, or that of an authority above it, is revoked: replace it"
            }
            Refusal::NoRevocationList => {
                "an authority in the server's chain has no current and complete revocation list: add one to sslcrl"
            }
            Refusal::StaleRevocationList => {
                "a revocation list in sslcrl has expired: fetch a new one"
            }
            Refusal::ForeignRevocationList => {
                "a revocation list in sslcrl is not signed by its authority, or that may not sign one: replace it"
            }
            Refusal::PinnedWithRevocationList => {
                "the server's own certificate is trusted directly, so no revocation list applies: remove sslcrl"
            }
            Refusal::Other(error) => &format!(
                "the server's chain breaks a rule of X.509 ({error}): reissue its certificate"
            ),
        };
        text.to_owned()
    }
}
