//! The table of certificate test cases. Each case changes a valid set-up in one respect.

use super::der::{self, flags, oid, sequence, tagged};
use super::pki::Member::*;
use super::pki::*;

/// The expected result of a case. The text in a variant must appear in quorumlock's error message.
#[derive(Clone, Copy, Debug)]
pub enum Outcome {
    Accepted,
    /// The certificate is refused only in modes that verify the host name.
    WrongName,
    Refused(&'static str),
    /// The certificate is accepted if the root file is given as `ca_file`. With `sslrootcert`, both quorumlock and psql
    /// refuse it.
    NeedsCaFile(&'static str),
    /// quorumlock refuses the certificate, although psql accepts it. `Node::tls_verify` documents these cases.
    Stricter(&'static str),
    /// quorumlock refuses the certificate's host name, although psql accepts it.
    StricterOnName,
}

use Outcome::*;

pub const WRONG_NAME: &str = "skip the name";

pub type Case = (&'static str, Outcome, fn(&mut Setup));

pub fn setup(cases: &[&Case]) -> Setup {
    let mut setup = Setup::sound();
    cases.iter().for_each(|(_, _, change)| change(&mut setup));
    setup
}

const SIGN_DATA: u8 = 0x80;
const SIGN_CERTIFICATES: u8 = 0x04;
const SIGN_LISTS: u8 = 0x02;
const UNKNOWN_EXTENSION: &str = "1.3.6.1.4.1.32473.1";

fn named(setup: &mut Setup, name: der::Der) {
    setup.server.set(ALTERNATIVE_NAMES, sequence(&[name]));
}

/// Puts `name` in the server certificate's common name, and removes its subject alternative names.
fn by_common_name(setup: &mut Setup, name: &'static str) {
    setup.server.remove(ALTERNATIVE_NAMES);
    setup.server.common_name = name;
}

/// Makes the server's certificate a trusted, self-signed CA certificate, like the output of `openssl req -x509`.
fn self_signed(setup: &mut Setup) {
    setup.chain = vec![Server];
    setup.trusted = vec![Server];
    setup.server.make_authority(None);
}

fn two_intermediates(setup: &mut Setup) {
    setup.chain = vec![Server, Lower, Upper, Root];
}

fn for_clients(profile: &mut Profile) {
    profile.set(PURPOSES, sequence(&[oid("1.3.6.1.5.5.7.3.2")]));
}

fn critical(profile: &mut Profile, extension: &'static str, value: der::Der) {
    profile.extensions.insert(extension, (true, value));
}

/// Cases that need neither DNS nor revocation lists, and so can run on every store.
#[rustfmt::skip]
pub const COMMON: &[Case] = &[
    ("sound", Accepted, |_| {}),
    ("self-signed, as its own root", Accepted, self_signed),
    ("self-signed, not in the file", Refused("self-signed"), |it| { self_signed(it); it.trusted = vec![Root] }),
    ("self-signed and expired", Refused("certificate expired"), |it| { self_signed(it); it.server.years = PAST }),
    ("version 1", Accepted, |it| it.server.is_version_1 = true),
    ("version 1 by an impostor", Refused("not trusted"), |it| {
        (it.server.is_version_1, it.chain) = (true, vec![Server, Impostor]);
    }),
    ("names no host", WrongName, |it| by_common_name(it, "instance")),
    ("another host, ours as common name", WrongName, |it| named(it, dns("other.example"))),
    ("address", Accepted, |it| { it.host = "127.0.0.1"; named(it, ip(&[127, 0, 0, 1])) }),
    ("another root with the same name", Refused("not trusted"), |it| it.trusted = vec![Impostor]),
    ("only the intermediate in the file", NeedsCaFile("self-signed root"), |it| it.trusted = vec![Lower]),
    ("only the server in the file", NeedsCaFile("not trusted"), |it| it.trusted = vec![Server]),
    ("expired root", Refused("authority expired"), |it| it.root.years = PAST),
    ("root with CA:FALSE", Refused("may not sign"), |it| it.root.set(BASIC_CONSTRAINTS, sequence(&[]))),
    ("common name outside the constraints", Refused("name constraints"), |it| {
        by_common_name(it, "db.bank.example");
        it.lower.constrain(true, dns("team.example"));
    }),
];

/// Cases that run only in the comparison with psql.
#[rustfmt::skip]
pub const RARE: &[Case] = &[
    // Validity.
    ("expired server", Refused("certificate expired"), |it| it.server.years = PAST),
    ("future server", Refused("not valid before"), |it| it.server.years = FUTURE),
    ("expired intermediate", Refused("authority expired"), |it| it.lower.years = PAST),
    ("future root", Refused("not valid before"), |it| it.root.years = FUTURE),
    // The chain and the root file.
    ("no intermediate", Accepted, |it| it.chain = vec![Server, Root]),
    ("two intermediates", Accepted, two_intermediates),
    ("root is sent too", Accepted, |it| it.sent.push(Root)),
    ("intermediate is not sent", Refused("not trusted"), |it| it.sent.clear()),
    ("intermediate is in the file instead", Accepted, |it| { it.sent.clear(); it.trusted.push(Lower) }),
    ("root after its expired predecessor", Accepted, |it| it.trusted.insert(0, ExpiredRoot)),
    ("expired copy of the intermediate in the file", Refused("authority expired"), |it| it.trusted.push(ExpiredLower)),
    ("gap in the file", NeedsCaFile("psql would not"), |it| { two_intermediates(it); it.trusted.push(Lower) }),
    ("server has its issuer's name", NeedsCaFile("psql would not"), |it| it.lower.common_name = "localhost"),
    ("issuer's name in capitals", NeedsCaFile("psql would not"), |it| it.lower.common_name = "LOCALHOST"),
    ("key identifiers fit", Accepted, |it| {
        it.lower.set(KEY_ID, tagged(4, b"one"));
        it.server.set(AUTHORITY_ID, sequence(&[tagged(0x80, b"one")]));
    }),
    ("key identifiers differ", NeedsCaFile("psql would not"), |it| {
        it.lower.set(KEY_ID, tagged(4, b"one"));
        it.server.set(AUTHORITY_ID, sequence(&[tagged(0x80, b"two")]));
    }),
    // Versions.
    ("version 1 root", Accepted, |it| it.root.is_version_1 = true),
    ("version 1 intermediate", Refused("not trusted"), |it| it.lower.is_version_1 = true),
    // Basic constraints, key usage and critical extensions.
    ("server is an authority", Stricter("CA:FALSE"), |it| it.server.make_authority(None)),
    ("intermediate with CA:FALSE", Refused("may not sign"), |it| it.lower.set(BASIC_CONSTRAINTS, sequence(&[]))),
    ("root without basic constraints", Refused("may not sign"), |it| {
        it.root.remove(BASIC_CONSTRAINTS);
        it.root.set(KEY_ID, tagged(4, b"root"));
    }),
    ("root with only a key usage", Accepted, |it| {
        it.root.remove(BASIC_CONSTRAINTS);
        it.root.set(KEY_USAGE, flags(SIGN_CERTIFICATES | SIGN_LISTS));
    }),
    ("root may not sign", Refused("may not sign"), |it| it.root.set(KEY_USAGE, flags(SIGN_DATA | SIGN_LISTS))),
    ("intermediate may not sign", Refused("may not sign"), |it| it.lower.set(KEY_USAGE, flags(SIGN_DATA | SIGN_LISTS))),
    ("server key is not for TLS", Refused("not meant"), |it| it.server.set(KEY_USAGE, flags(SIGN_LISTS))),
    ("server is for clients", Refused("not meant"), |it| for_clients(&mut it.server)),
    ("root is for clients", Refused("not meant"), |it| for_clients(&mut it.root)),
    ("Netscape client", Refused("not meant"), |it| it.server.set("2.16.840.1.113730.1.1", flags(0x80))),
    ("critical extension in the server", Refused("critical"), |it| critical(&mut it.server, UNKNOWN_EXTENSION, sequence(&[]))),
    ("critical extension in the root", Refused("critical"), |it| critical(&mut it.root, UNKNOWN_EXTENSION, sequence(&[]))),
    ("critical policy constraints", Stricter("critical"), |it| {
        critical(&mut it.server, "2.5.29.36", sequence(&[tagged(0x81, &[1])]));
    }),
    // Path length and name constraints.
    ("root allows one intermediate", Accepted, |it| it.root.make_authority(Some(1))),
    ("root allows no intermediate", Refused("path length"), |it| it.root.make_authority(Some(0))),
    ("name inside the constraints", Accepted, |it| it.root.constrain(true, dns("localhost"))),
    ("name outside the constraints", Refused("name constraints"), |it| it.root.constrain(true, dns("team.example"))),
    ("common name inside the constraints", Accepted, |it| {
        it.host = "db.bank.example";
        by_common_name(it, "db.bank.example");
        it.lower.constrain(true, dns("bank.example"));
    }),
    ("common name is excluded", Refused("name constraints"), |it| {
        it.host = "db.bank.example";
        by_common_name(it, "db.bank.example");
        it.root.constrain(false, dns("bank.example"));
    }),
    ("short common name outside the constraints", StricterOnName, |it| {
        by_common_name(it, "localhost");
        it.lower.constrain(true, dns("team.example"));
    }),
    ("address as common name under constraints", StricterOnName, |it| {
        it.host = "127.0.0.1";
        by_common_name(it, "127.0.0.1");
        it.lower.constrain(true, ip(&[10, 0, 0, 0, 255, 0, 0, 0]));
    }),
    ("email address outside the constraints", Refused("name constraints"), |it| {
        it.server.email = Some("ops@bank.example");
        it.root.constrain(true, tagged(0x81, b"team.example"));
    }),
    ("constraint on subjects", Stricter("name constraints"), |it| it.root.constrain(true, tagged(0xa4, &sequence(&[])))),
    // Names.
    ("common name", Accepted, |it| by_common_name(it, "LocalHost")),
    ("address as common name", Accepted, |it| (it.host, it.server.common_name) = ("127.0.0.1", "127.0.0.1")),
    ("another address", WrongName, |it| {
        (it.host, it.server.common_name) = ("127.0.0.1", "127.0.0.1");
        named(it, ip(&[127, 0, 0, 2]));
    }),
    ("wildcard", Accepted, |it| { it.host = "db.bank.example"; named(it, dns("*.bank.example")) }),
    ("wildcard for two labels", WrongName, |it| { it.host = "a.db.bank.example"; named(it, dns("*.bank.example")) }),
];

/// Cases with `sslcrl`, which only PostgreSQL has.
#[rustfmt::skip]
pub const REVOCATION: &[Case] = &[
    ("nothing is revoked", Accepted, |it| _ = it.with_lists()),
    ("revoked server", Refused("revoked"), |it| it.revoke(Server)),
    ("revoked version 1 server", Refused("revoked"), |it| { it.server.is_version_1 = true; it.revoke(Server) }),
    ("revoked intermediate", Refused("revoked"), |it| it.revoke(Lower)),
    ("revoked intermediate in the file", Refused("revoked"), |it| { it.trusted.push(Lower); it.revoke(Lower) }),
    ("revoked root", Refused("revoked"), |it| it.revoke(Root)),
    ("revoked only in the newer list", Refused("revoked"), |it| {
        it.revoke(Lower);
        let older = List { years: CURRENT, is_outdated: true, ..it.lists[0].clone() };
        it.lists.insert(0, older);
    }),
    ("expired list", Refused("has expired"), |it| it.with_lists()[0].years = PAST),
    ("future list", Refused("no current"), |it| it.with_lists()[0].years = FUTURE),
    ("missing list", Refused("no current"), |it| it.with_lists().retain(|list| list.issuer != Lower)),
    ("list that leaves out the root", Refused("no current"), |it| {
        it.chain = vec![Server, Root];
        it.with_lists()[0].is_partial = true;
    }),
    ("forged list", Refused("not signed"), |it| it.with_lists()[0].signer = Impostor),
    ("root may not sign lists", Refused("not signed"), |it| {
        it.with_lists();
        it.root.set(KEY_USAGE, flags(SIGN_CERTIFICATES));
    }),
    ("version 1 list", Stricter("version 2"), |it| it.with_lists()[0].is_version_1 = true),
    ("self-signed with its own list", Stricter("remove sslcrl"), |it| {
        self_signed(it);
        let list = &mut it.with_lists()[0];
        (list.issuer, list.signer) = (Server, Server);
    }),
];
