//! The fields of an X.509 certificate that OpenSSL and libpq look at, and that webpki does not expose.

use std::net::IpAddr;

use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};
use x509_cert::Version;
use x509_cert::certificate::{CertificateInner, Raw, TbsCertificateInner};
use x509_cert::der::asn1::BitString;
use x509_cert::der::oid::db::{rfc3280, rfc4519, rfc5280};
use x509_cert::der::oid::{AssociatedOid, ObjectIdentifier};
use x509_cert::der::{self, Any, Decode, DecodeOwned, Tag, Tagged};
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{
    AuthorityKeyIdentifier, BasicConstraints, ExtendedKeyUsage, KeyUsage, NameConstraints,
    SubjectAltName, SubjectKeyIdentifier,
};
use x509_cert::name::Name;
use x509_cert::serial_number::SerialNumber;

use super::refusal::{Refusal, Role};

/// A predecessor of `extendedKeyUsage`, which OpenSSL still obeys.
const NETSCAPE_TYPE: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.16.840.1.113730.1.1");
const NETSCAPE_SERVER: u8 = 0x40;

/// The extensions that a certificate may mark as critical. The policy extensions are accepted without a check, because
/// OpenSSL does not enforce them by default either.
const KNOWN_EXTENSIONS: [ObjectIdentifier; 11] = [
    BasicConstraints::OID,
    KeyUsage::OID,
    ExtendedKeyUsage::OID,
    SubjectAltName::OID,
    NameConstraints::OID,
    NETSCAPE_TYPE,
    rfc5280::ID_CE_CRL_DISTRIBUTION_POINTS,
    rfc5280::ID_CE_CERTIFICATE_POLICIES,
    rfc5280::ID_CE_POLICY_CONSTRAINTS,
    rfc5280::ID_CE_POLICY_MAPPINGS,
    rfc5280::ID_CE_INHIBIT_ANY_POLICY,
];

/// A parsed certificate. Two are equal if their bytes are.
pub(super) struct Certificate {
    pub(super) der: CertificateDer<'static>,
    body: TbsCertificateInner<Raw>,
    /// The flag `cA`, if there are basic constraints.
    is_authority: Option<bool>,
    max_intermediates: Option<u64>,
    key_usage: Option<KeyUsage>,
    purposes: Option<ExtendedKeyUsage>,
    netscape_type: Option<BitString>,
    alternative_names: Vec<GeneralName>,
    constraints: Option<NameConstraints>,
    key_id: Option<SubjectKeyIdentifier>,
    authority_id: Option<AuthorityKeyIdentifier>,
}

impl PartialEq for Certificate {
    fn eq(&self, other: &Self) -> bool {
        self.der == other.der
    }
}

impl Certificate {
    /// Parses a certificate. Its extensions are decoded up front, so that a damaged extension is an error and is never
    /// mistaken for an absent one.
    pub(super) fn parse(der: &CertificateDer<'_>) -> Result<Certificate, Refusal> {
        Certificate::decode(der).map_err(|_| Refusal::Unreadable)
    }

    fn decode(der: &CertificateDer<'_>) -> der::Result<Certificate> {
        let body = CertificateInner::<Raw>::from_der(der)?;
        let body = body.tbs_certificate().clone();
        // x509-cert's own type for this extension limits the path length to 255.
        let basic: Option<Vec<Any>> = extension(&body, BasicConstraints::OID)?;
        let field = |tag: Tag| basic.iter().flatten().find(|it| it.tag() == tag);
        let is_authority = field(Tag::Boolean).map(Any::decode_as).transpose()?;
        let names: Option<SubjectAltName> = extension(&body, SubjectAltName::OID)?;
        Ok(Certificate {
            der: der.clone().into_owned(),
            is_authority: basic.as_ref().map(|_| is_authority == Some(true)),
            max_intermediates: field(Tag::Integer).map(Any::decode_as).transpose()?,
            key_usage: extension(&body, KeyUsage::OID)?,
            purposes: extension(&body, ExtendedKeyUsage::OID)?,
            netscape_type: extension(&body, NETSCAPE_TYPE)?,
            alternative_names: names.map_or(Vec::new(), |it| it.0),
            constraints: extension(&body, NameConstraints::OID)?,
            key_id: extension(&body, SubjectKeyIdentifier::OID)?,
            authority_id: extension(&body, AuthorityKeyIdentifier::OID)?,
            body,
        })
    }

    pub(super) fn issuer(&self) -> &Name {
        self.body.issuer()
    }

    pub(super) fn serial_number(&self) -> &SerialNumber<Raw> {
        self.body.serial_number()
    }

    pub(super) fn is_version_1(&self) -> bool {
        self.body.version() == Version::V1 && self.body.extensions().is_none()
    }

    pub(super) fn check_dates(&self, role: Role, now: UnixTime) -> Result<(), Refusal> {
        let validity = self.body.validity();
        let [start, end] = [validity.not_before, validity.not_after]
            .map(|time| UnixTime::since_unix_epoch(time.to_unix_duration()));
        if now < start {
            Err(Refusal::NotYetValid(role, start))
        } else if now > end {
            Err(Refusal::Expired(role, end))
        } else {
            Ok(())
        }
    }

    pub(super) fn has_unknown_critical_extension(&self) -> bool {
        let mut extensions = self.body.extensions().into_iter().flatten();
        extensions.any(|it| it.critical && !KNOWN_EXTENSIONS.contains(&it.extn_id))
    }

    pub(super) fn allows_server_auth(&self) -> bool {
        (self.purposes.as_ref()).is_none_or(|it| it.0.contains(&rfc5280::ID_KP_SERVER_AUTH))
    }

    /// Whether the certificate's key may be used in a server's handshake.
    pub(super) fn may_be_server(&self) -> bool {
        let fits =
            |it: KeyUsage| it.digital_signature() || it.key_encipherment() || it.key_agreement();
        let is_server = |it: &BitString| {
            it.raw_bytes()
                .first()
                .is_some_and(|it| it & NETSCAPE_SERVER != 0)
        };
        self.key_usage.is_none_or(fits) && self.netscape_type.as_ref().is_none_or(is_server)
    }

    /// Whether this certificate may sign other certificates. Old roots have no basic constraints, and are accepted
    /// without them. That exception cannot admit an intermediate, because webpki requires basic constraints of
    /// intermediates.
    pub(super) fn may_issue(&self) -> bool {
        let is_old_root =
            self.key_usage.is_some() || self.is_version_1() && self.may_have_issued(self);
        self.is_authority.unwrap_or(is_old_root)
            && self.key_usage.is_none_or(|it| it.key_cert_sign())
    }

    pub(super) fn may_sign_revocation_lists(&self) -> bool {
        self.key_usage.is_none_or(|it| it.crl_sign())
    }

    pub(super) fn max_intermediates(&self) -> Option<u64> {
        self.max_intermediates
    }

    /// Whether `child` names this certificate as its issuer. No signature is checked. A certificate that names
    /// itself counts as self-signed.
    pub(super) fn may_have_issued(&self, child: &Certificate) -> bool {
        let fits = |id: &AuthorityKeyIdentifier| {
            let keys = id.key_identifier.as_ref().zip(self.key_id.as_ref());
            let serial = id.authority_cert_serial_number.as_ref();
            let mut issuers = id.authority_cert_issuer.iter().flatten();
            keys.is_none_or(|(named, own)| *named == own.0)
                && serial.is_none_or(|it| it.as_bytes() == self.serial_number().as_bytes())
                && !issuers.any(
                    |it| matches!(it, GeneralName::DirectoryName(name) if name != self.issuer()),
                )
        };
        // OpenSSL compares names without regard to ASCII case.
        let (subject, named) = (self.body.subject().to_string(), child.issuer().to_string());
        subject.eq_ignore_ascii_case(&named) && child.authority_id.as_ref().is_none_or(fits)
    }

    fn dns_names(&self) -> impl Iterator<Item = &str> {
        self.alternative_names.iter().filter_map(dns_name)
    }

    fn has_ip_address(&self) -> bool {
        let mut names = self.alternative_names.iter();
        names.any(|it| matches!(it, GeneralName::IpAddress(_)))
    }

    fn subject_values(&self, oid: ObjectIdentifier) -> impl Iterator<Item = &[u8]> {
        let attributes = self.body.subject().iter();
        attributes
            .filter(move |it| it.oid == oid)
            .map(|it| it.value.value())
    }

    fn common_name(&self) -> Option<&str> {
        std::str::from_utf8(self.subject_values(rfc4519::CN).next()?).ok()
    }

    /// A name by which the server could be reached, for messages.
    pub(super) fn first_name(&self, counts_common_name: bool) -> Option<String> {
        let address = self.alternative_names.iter().find_map(|name| match name {
            GeneralName::IpAddress(bytes) => <[u8; 4]>::try_from(bytes.as_bytes())
                .map(IpAddr::from)
                .or_else(|_| <[u8; 16]>::try_from(bytes.as_bytes()).map(IpAddr::from))
                .ok(),
            _ => None,
        });
        let common_name = self.common_name().filter(|_| counts_common_name);
        (self.dns_names().next().map(str::to_owned))
            .or(address.map(|it| it.to_string()))
            .or(common_name.map(str::to_owned))
    }

    /// Whether the certificate names `host` in a way that libpq accepts and webpki may not. There are two such ways: in
    /// the common name, if no alternative name is of the host's kind (DNS name or IP address), and as an IP address
    /// that is written as a DNS name.
    pub(super) fn has_legacy_name(&self, host: &str) -> bool {
        let has_own_kind = match host.parse::<IpAddr>() {
            Ok(_) => self.has_ip_address(),
            Err(_) => self.dns_names().next().is_some(),
        };
        let common_name = self.common_name().filter(|_| !has_own_kind);
        let mut names = self.dns_names().chain(common_name);
        names.any(|name| name_matches(name, host))
    }

    pub(super) fn has_name_constraints(&self) -> bool {
        self.constraints.is_some()
    }

    /// The permitted and the excluded names.
    fn subtrees(&self) -> [Vec<&GeneralName>; 2] {
        let constraints = self.constraints.as_ref();
        let permitted = constraints.and_then(|it| it.permitted_subtrees.as_ref());
        let excluded = constraints.and_then(|it| it.excluded_subtrees.as_ref());
        [permitted, excluded].map(|it| it.into_iter().flatten().map(|it| &it.base).collect())
    }

    pub(super) fn permits_dns_name(&self, name: &str) -> bool {
        let [permitted, excluded] =
            (self.subtrees()).map(|it| it.into_iter().filter_map(dns_name).collect::<Vec<_>>());
        let contains = |domain: &&str| is_in_domain(name, domain);
        (permitted.is_empty() || permitted.iter().any(contains)) && !excluded.iter().any(contains)
    }

    /// Applies this authority's name constraints to the names in `server`'s subject, as OpenSSL does even if the host
    /// is not checked.
    ///
    /// A common name is checked if it looks like a DNS name and `server` has no alternative DNS name. An email address
    /// is refused if there is any constraint on email addresses, which is how webpki treats one among the alternative
    /// names.
    pub(super) fn permits_subject_of(&self, server: &Certificate) -> bool {
        let has_dns_name = server.dns_names().next().is_some();
        let common_names = server
            .subject_values(rfc4519::CN)
            .map(String::from_utf8_lossy);
        let mut stand_ins = common_names.filter(|it| !has_dns_name && it.contains('.'));
        let mut subtrees = self.subtrees().into_iter().flatten();
        let limits_email = subtrees.any(|it| matches!(it, GeneralName::Rfc822Name(_)));
        let has_email = server
            .subject_values(rfc3280::EMAIL_ADDRESS)
            .next()
            .is_some();
        stand_ins.all(|name| self.permits_dns_name(&name)) && !(limits_email && has_email)
    }
}

/// Decodes an extension, which may occur only once.
fn extension<T: DecodeOwned<Error = der::Error>>(
    body: &TbsCertificateInner<Raw>,
    oid: ObjectIdentifier,
) -> der::Result<Option<T>> {
    let mut found = body
        .extensions()
        .into_iter()
        .flatten()
        .filter(|it| it.extn_id == oid);
    match (found.next(), found.next()) {
        (first, None) => first
            .map(|it| T::from_der(it.extn_value.as_bytes()))
            .transpose(),
        _ => Err(der::ErrorKind::Failed.into()),
    }
}

fn dns_name(name: &GeneralName) -> Option<&str> {
    match name {
        GeneralName::DnsName(name) => Some(name.as_str()),
        _ => None,
    }
}

/// Whether `host` matches `pattern`, in which a leading `*` matches exactly one label.
fn name_matches(pattern: &str, host: &str) -> bool {
    match (pattern.strip_prefix("*."), host.split_once('.')) {
        (Some(domain), Some((_, rest))) => !domain.is_empty() && domain.eq_ignore_ascii_case(rest),
        _ => pattern.eq_ignore_ascii_case(host),
    }
}

/// Whether `name` is `domain` or lies below it. A domain with a leading dot contains only the names below it.
fn is_in_domain(name: &str, domain: &str) -> bool {
    let name = name.trim_end_matches('.').to_ascii_lowercase();
    let rest = name.strip_suffix(&domain.to_ascii_lowercase());
    let is_at_label =
        |rest: &str| rest.is_empty() || rest.ends_with('.') || domain.starts_with('.');
    domain.is_empty() || rest.is_some_and(is_at_label)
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

    #[test]
    fn domain_constraint_matches_only_whole_labels() {
        assert!(is_in_domain("DB.example.org.", "Example.org"));
        assert!(is_in_domain("example.org", "example.org"));
        assert!(is_in_domain("db.example.org", ".example.org"));
        assert!(!is_in_domain("example.org", ".example.org"));
        assert!(!is_in_domain("counterexample.org", "example.org"));
    }

    /// Our checks of root certificates also apply to the system's roots. Every public authority must pass them.
    #[test]
    fn system_root_certificates_pass_the_issuer_checks() {
        let roots = rustls_native_certs::load_native_certs().certs;
        assert!(!roots.is_empty(), "install ca-certificates");
        for der in roots {
            let root = Certificate::parse(&der).unwrap();
            let is_usable = !root.has_unknown_critical_extension() && root.may_issue();
            assert!(
                is_usable || root.is_authority != Some(true),
                "{}",
                root.issuer()
            );
        }
    }
}
