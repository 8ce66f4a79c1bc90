//! The parts of an X.509 certificate that libpq looks at and webpki does not expose.

use std::net::IpAddr;

use sha2::{Digest, Sha224, Sha256, Sha384, Sha512};
use tokio_rustls::rustls::CertificateError;
use tokio_rustls::rustls::pki_types::{
    ServerName, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, UnixTime,
};
use x509_cert::der::oid::db::{rfc4519, rfc5912};
use x509_cert::der::{Any, Decode, Encode};
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{BasicConstraints, NameConstraints, SubjectAltName};
use x509_cert::spki::AlgorithmIdentifierOwned;
use x509_cert::{TbsCertificate, Version};

/// The `tls-server-end-point` channel binding of RFC 5929: the certificate's hash by the function
/// of its own signature, but at least SHA-256. `None` for a signature without one hash function.
pub(super) fn end_point_hash(der: &[u8]) -> Option<Vec<u8>> {
    Some(match Certificate::parse(der)?.0.signature_algorithm().oid {
        rfc5912::MD_5_WITH_RSA_ENCRYPTION
        | rfc5912::SHA_1_WITH_RSA_ENCRYPTION
        | rfc5912::SHA_256_WITH_RSA_ENCRYPTION
        | rfc5912::ECDSA_WITH_SHA_256 => Sha256::digest(der).to_vec(),
        rfc5912::SHA_224_WITH_RSA_ENCRYPTION | rfc5912::ECDSA_WITH_SHA_224 => {
            Sha224::digest(der).to_vec()
        }
        rfc5912::SHA_384_WITH_RSA_ENCRYPTION | rfc5912::ECDSA_WITH_SHA_384 => {
            Sha384::digest(der).to_vec()
        }
        rfc5912::SHA_512_WITH_RSA_ENCRYPTION | rfc5912::ECDSA_WITH_SHA_512 => {
            Sha512::digest(der).to_vec()
        }
        _ => return None,
    })
}

pub(super) struct Certificate(x509_cert::Certificate);

impl Certificate {
    pub(super) fn parse(der: &[u8]) -> Option<Certificate> {
        x509_cert::Certificate::from_der(der).ok().map(Certificate)
    }

    fn body(&self) -> &TbsCertificate {
        self.0.tbs_certificate()
    }

    pub(super) fn is_version_1(&self) -> bool {
        self.body().version() == Version::V1 && self.body().extensions().is_none()
    }

    pub(super) fn check_validity(&self, now: UnixTime) -> Result<(), CertificateError> {
        let validity = self.body().validity();
        if now.as_secs() < validity.not_before.to_unix_duration().as_secs() {
            Err(CertificateError::NotValidYet)
        } else if now.as_secs() > validity.not_after.to_unix_duration().as_secs() {
            Err(CertificateError::Expired)
        } else {
            Ok(())
        }
    }

    pub(super) fn public_key_info(&self) -> Option<SubjectPublicKeyInfoDer<'static>> {
        Some(self.body().subject_public_key_info().to_der().ok()?.into())
    }

    /// Whether `signature` over `message` was made with this certificate's key.
    pub(super) fn verifies(
        &self,
        algorithm: &dyn SignatureVerificationAlgorithm,
        message: &[u8],
        signature: &[u8],
    ) -> bool {
        let info = self.body().subject_public_key_info();
        let key = info.subject_public_key.raw_bytes();
        is_encoded_as(&info.algorithm, &algorithm.public_key_alg_id())
            && algorithm.verify_signature(key, message, signature).is_ok()
    }

    /// Whether this is an authority without name constraints, and has issued `leaf`.
    pub(super) fn has_signed(
        &self,
        leaf: &Certificate,
        algorithms: &[&dyn SignatureVerificationAlgorithm],
    ) -> bool {
        let constraints = self.body().get_extension::<BasicConstraints>();
        let is_authority = self.is_version_1() || matches!(constraints, Ok(Some((_, it))) if it.ca);
        let is_unconstrained = matches!(self.body().get_extension::<NameConstraints>(), Ok(None));
        let Ok(message) = leaf.body().to_der() else {
            return false;
        };
        let verifies = |algorithm: &&dyn SignatureVerificationAlgorithm| {
            is_encoded_as(leaf.0.signature_algorithm(), &algorithm.signature_alg_id())
                && self.verifies(*algorithm, &message, leaf.0.signature().raw_bytes())
        };
        is_authority
            && is_unconstrained
            && self.body().subject() == leaf.body().issuer()
            && algorithms.iter().any(verifies)
    }

    /// Matches the host as libpq does: against the alternative names, and against the common name
    /// only if there is no alternative name of the host's kind.
    pub(super) fn is_for(&self, host: &ServerName<'_>) -> bool {
        let Ok(names) = self.body().get_extension::<SubjectAltName>() else {
            return false;
        };
        let host = host.to_str();
        let ip = host.parse::<IpAddr>().ok();
        let mut has_own_kind = false;
        for name in names.iter().flat_map(|(_, names)| &names.0) {
            let (is_own_kind, is_match) = match (name, ip) {
                (GeneralName::DnsName(name), _) => {
                    (ip.is_none(), name_matches(name.as_str(), &host))
                }
                (GeneralName::IpAddress(bytes), Some(IpAddr::V4(ip))) => {
                    (true, bytes.as_bytes() == ip.octets())
                }
                (GeneralName::IpAddress(bytes), Some(IpAddr::V6(ip))) => {
                    (true, bytes.as_bytes() == ip.octets())
                }
                _ => (false, false),
            };
            if is_match {
                return true;
            }
            has_own_kind |= is_own_kind;
        }
        let mut attributes = self.body().subject().iter();
        let common = attributes.find(|it| it.oid == rfc4519::CN);
        let common = common.and_then(|it| std::str::from_utf8(it.value.value()).ok());
        !has_own_kind && common.is_some_and(|name| name_matches(name, &host))
    }
}

/// rustls identifies algorithms by the contents of their DER sequence.
fn is_encoded_as(algorithm: &AlgorithmIdentifierOwned, contents: &[u8]) -> bool {
    Any::encode_from(algorithm).is_ok_and(|sequence| sequence.value() == contents)
}

/// A leading `*` stands for exactly one label.
fn name_matches(pattern: &str, host: &str) -> bool {
    match (pattern.strip_prefix("*."), host.split_once('.')) {
        (Some(domain), Some((_, rest))) => domain.eq_ignore_ascii_case(rest),
        _ => pattern.eq_ignore_ascii_case(host),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcard_matches_one_label() {
        assert!(name_matches("*.example.org", "DB.Example.org"));
        assert!(!name_matches("*.example.org", "a.db.example.org"));
        assert!(!name_matches("*.example.org", "example.org"));
        assert!(!name_matches("*", "db"));
    }
}
