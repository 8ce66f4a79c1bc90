//! Decides whether to accept a server's certificate.
//!
//! webpki builds the chain, and checks every signature, the revocation lists and the constraints on alternative names.
//! The modules `chain` and `revocation` only add reasons to refuse. Just two rules here accept a certificate that
//! webpki would refuse:
//!
//! - A *pinned* certificate needs no chain. It is byte for byte in the user's file of trusted certificates, or it is
//!   self-signed and byte for byte in the system's store.
//! - With such a file, a certificate without an alternative name may name its host in the common name.

use std::cell::Cell;
use std::ptr;

use tokio_rustls::rustls::pki_types::{
    CertificateDer, ServerName, SignatureVerificationAlgorithm, UnixTime,
};
use webpki::{EndEntityCert, KeyUsage, VerifiedPath, anchor_from_trusted_cert};

use super::certificate::Certificate;
use super::chain;
use super::options::Dialect;
use super::refusal::{Refusal, Role};
use super::revocation::{self, RevocationLists};
use super::version_1::{OverOriginal, Rewritten, as_version_3};

/// The certificates to trust, and what to check.
#[derive(Debug)]
pub(super) struct Trust {
    pub(super) trusted: Vec<CertificateDer<'static>>,
    /// Whether `trusted` is the user's file, and not the system's store.
    pub(super) is_from_file: bool,
    pub(super) revocations: Option<RevocationLists>,
    pub(super) checks_name: bool,
    pub(super) dialect: Dialect,
}

type Algorithms<'a> = &'a [&'a dyn SignatureVerificationAlgorithm];

impl Trust {
    /// Verifies the server's certificate for `host`. `sent` holds the other certificates that the server has sent.
    pub(super) fn verify(
        &self,
        server: &CertificateDer<'_>,
        sent: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        now: UnixTime,
        algorithms: Algorithms<'_>,
    ) -> Result<(), Refusal> {
        let server = Certificate::parse(server)?;
        server.check_dates(Role::Server, now)?;
        chain::check_server(&server)?;
        let file = self.trusted.iter().filter(|_| self.is_from_file);
        let file: Vec<_> = file.flat_map(Certificate::parse).collect();
        let is_pinned = self.trusted.contains(&server.der)
            && (self.is_from_file || server.may_have_issued(&server))
            && self.may_end_chain(&server, &file);
        let issuers = match is_pinned {
            true if self.revocations.is_some() => return Err(Refusal::PinnedWithRevocationList),
            // rustls must still be able to parse the pinned certificate, to verify the handshake's signature.
            true => EndEntityCert::try_from(&as_version_3(&server.der)).map(|_| Vec::new())?,
            false => match self.find_issuers(&server, sent, &file, now, algorithms) {
                Err(Refusal::UnknownIssuer | Refusal::ServerIsAuthority)
                    if server.may_have_issued(&server) =>
                {
                    return Err(Refusal::SelfSigned);
                }
                issuers => issuers?,
            },
        };
        match !self.checks_name || self.names_host(&server, &issuers, host) {
            true => Ok(()),
            false => Err(Refusal::WrongHost(server.first_name(self.is_from_file))),
        }
    }

    /// Whether a chain is complete when it reaches the trusted certificate `last`. If the issuer of `last` is in the
    /// file too, the chain must continue, so that the issuer's expiry, constraints and revocation list apply.
    fn may_end_chain(&self, last: &Certificate, file: &[Certificate]) -> bool {
        last.may_have_issued(last)
            || self.dialect == Dialect::Own && !file.iter().any(|it| it.may_have_issued(last))
    }

    /// Returns the chain above `server`, which ends with a trusted certificate.
    fn find_issuers(
        &self,
        server: &Certificate,
        sent: &[CertificateDer<'_>],
        file: &[Certificate],
        now: UnixTime,
        algorithms: Algorithms<'_>,
    ) -> Result<Vec<Certificate>, Refusal> {
        let anchors = self.trusted.iter();
        let anchors = anchors.filter_map(|der| Some((der, anchor_from_trusted_cert(der).ok()?)));
        let (anchor_ders, anchors): (Vec<_>, Vec<_>) = anchors.unzip();
        let in_file = file.iter().filter(|it| !it.may_have_issued(it));
        let candidates = in_file.map(|it| &it.der).chain(sent);
        // Skip the certificates that webpki cannot parse. It would report them as errors even if the chain does not
        // need them.
        let candidates = candidates.filter(|der| EndEntityCert::try_from(*der).is_ok());
        let candidates: Vec<_> = candidates.cloned().collect();

        let check = |path: &VerifiedPath<'_>| {
            // Find the anchor's certificate by pointer. Comparing values would not do: an anchor has only a name and a
            // key, and a renewed root shares both with its predecessor.
            let index = anchors.iter().position(|it| ptr::eq(it, path.anchor()));
            let anchor = index.and_then(|index| anchor_ders.get(index));
            let anchor = Certificate::parse(anchor.ok_or(Refusal::UnknownIssuer)?)?;
            if !self.may_end_chain(&anchor, file) {
                return Err(Refusal::NoRoot);
            }
            if let Some(lists) = &self.revocations {
                lists.check_anchor(&anchor)?;
            }
            let intermediates = path.intermediate_certificates();
            let issuers = intermediates.map(|it| Certificate::parse(&it.der()));
            let issuers: Vec<_> = issuers.chain([Ok(anchor)]).collect::<Result<_, _>>()?;
            chain::check_issuers(server, &issuers, now)?;
            if self.dialect == Dialect::Libpq {
                chain::check_openssl_finds(server, &issuers, file)?;
            }
            Ok(issuers)
        };
        // webpki passes each candidate chain to `offer` until one is accepted. Its error type cannot carry a `Refusal`,
        // so the last refusal is saved here.
        let last_refusal = Cell::new(None);
        let offer = |path: &VerifiedPath<'_>| match check(path) {
            Ok(_) => Ok(()),
            Err(refusal) => {
                last_refusal.set(Some(refusal));
                Err(webpki::Error::UnknownIssuer)
            }
        };

        let rewritten = Rewritten::of(&server.der);
        let rewritten = rewritten.as_ref();
        let over_original = |&algorithm| OverOriginal {
            algorithm,
            rewritten,
        };
        let algorithms: Vec<_> = algorithms.iter().map(over_original).collect();
        let algorithms: Vec<_> = algorithms.iter().map(|it| it as _).collect();
        let lists = self.revocations.as_ref().map(|it| it.issued_by(now));
        let revocation = lists.as_deref().map(revocation::options).transpose()?;
        let end_entity = EndEntityCert::try_from(rewritten.map_or(&server.der, |it| &it.der))?;
        let path = end_entity.verify_for_usage(
            &algorithms,
            &anchors,
            &candidates,
            now,
            KeyUsage::server_auth(),
            revocation,
            Some(&offer),
        );
        match (path, last_refusal.take()) {
            (Ok(path), _) => check(&path),
            (Err(webpki::Error::UnknownIssuer), Some(refusal)) => Err(refusal),
            (Err(error), _) => Err(error.into()),
        }
    }

    fn names_host(
        &self,
        server: &Certificate,
        issuers: &[Certificate],
        host: &ServerName<'_>,
    ) -> bool {
        let text = host.to_str();
        let der = as_version_3(&server.der);
        let by_webpki = EndEntityCert::try_from(&der)
            .and_then(|it| it.verify_is_valid_for_subject_name(host))
            .is_ok();
        // webpki has applied the name constraints only to the alternative names, so a legacy name is checked against
        // them here. An IP address that is written as a name would bypass the constraints on addresses, so it is
        // accepted only if no issuer has name constraints.
        let permits = |issuer: &Certificate| match host {
            ServerName::DnsName(_) => issuer.permits_dns_name(&text),
            _ => !issuer.has_name_constraints(),
        };
        by_webpki
            || self.is_from_file && server.has_legacy_name(&text) && issuers.iter().all(permits)
    }
}
