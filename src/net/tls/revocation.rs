//! Certificate revocation lists. This module selects the lists that webpki applies, and checks the root itself, which
//! webpki skips.

use std::cmp::Reverse;

use tokio_rustls::rustls::pki_types::{CertificateRevocationListDer, UnixTime};
use webpki::{
    CertRevocationList, ExpirationPolicy, OwnedCertRevocationList, RevocationOptions,
    RevocationOptionsBuilder,
};
use x509_cert::certificate::Raw;
use x509_cert::crl::{CertificateList, TbsCertList};
use x509_cert::der::Decode;

use super::certificate::Certificate;
use super::refusal::Refusal;

/// The revocation lists of one file, each parsed by both x509-cert and webpki. The newest comes first, because webpki
/// uses only the first list of an authority.
#[derive(Debug)]
pub(super) struct RevocationLists(Vec<(TbsCertList<Raw>, CertRevocationList<'static>)>);

impl RevocationLists {
    pub(super) fn parse(ders: Vec<CertificateRevocationListDer<'_>>) -> Result<Self, &'static str> {
        let parse = |der: &CertificateRevocationListDer<'_>| {
            let fields = CertificateList::<Raw>::from_der(der).ok()?.tbs_cert_list;
            Some((fields, OwnedCertRevocationList::from_der(der).ok()?.into()))
        };
        let lists: Option<Vec<_>> = ders.iter().map(parse).collect();
        let mut lists = lists.ok_or(
            "a revocation list in it is not a complete one of version 2; `openssl ca` needs a crlnumber for that",
        )?;
        lists.sort_by_key(|(fields, _)| Reverse(fields.this_update.to_unix_duration()));
        Ok(RevocationLists(lists))
    }

    /// The lists that were issued by `now`. webpki would not reject a list that is dated in the future.
    pub(super) fn issued_by(&self, now: UnixTime) -> Vec<&CertRevocationList<'static>> {
        let lists = self.0.iter();
        let issued =
            lists.filter(|(it, _)| it.this_update.to_unix_duration().as_secs() <= now.as_secs());
        issued.map(|(_, list)| list).collect()
    }

    /// Checks the trusted certificate at the end of a chain for revocation. OpenSSL makes this check, but webpki does
    /// not.
    pub(super) fn check_anchor(&self, anchor: &Certificate) -> Result<(), Refusal> {
        let lists = self
            .0
            .iter()
            .filter(|(it, _)| it.issuer == *anchor.issuer());
        let mut revoked = lists
            .clone()
            .flat_map(|(it, _)| &it.revoked_certificates)
            .flatten();
        let is_partial =
            |list: &CertRevocationList<'_>| list.issuing_distribution_point().is_some();
        if revoked.any(|it| it.serial_number == *anchor.serial_number()) {
            Err(Refusal::Revoked)
        } else if !anchor.may_sign_revocation_lists() {
            Err(Refusal::ForeignRevocationList)
        } else if anchor.may_have_issued(anchor) && lists.clone().all(|(_, it)| is_partial(it)) {
            Err(Refusal::NoRevocationList)
        } else {
            Ok(())
        }
    }
}

/// Builds webpki's revocation options. As in libpq, every certificate of the chain needs a list that has not expired.
pub(super) fn options<'a>(
    lists: &'a [&'a CertRevocationList<'a>],
) -> Result<RevocationOptions<'a>, Refusal> {
    let builder = RevocationOptionsBuilder::new(lists).map_err(|_| Refusal::NoRevocationList)?;
    let builder = builder.with_expiration_policy(ExpirationPolicy::Enforce);
    Ok(builder.build())
}
