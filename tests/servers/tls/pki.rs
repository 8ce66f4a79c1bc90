//! Generates a server's chain, a client's root file and revocation lists from a description.

use std::collections::BTreeMap;
use std::fs;

use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_ASN1_SIGNING as ECDSA, EcdsaKeyPair, KeyPair};
use tempfile::TempDir;

use super::der::{self, Der, integer, oid, sequence, tagged};

pub const KEY_ID: &str = "2.5.29.14";
pub const KEY_USAGE: &str = "2.5.29.15";
pub const ALTERNATIVE_NAMES: &str = "2.5.29.17";
pub const BASIC_CONSTRAINTS: &str = "2.5.29.19";
pub const NAME_CONSTRAINTS: &str = "2.5.29.30";
pub const AUTHORITY_ID: &str = "2.5.29.35";
pub const PURPOSES: &str = "2.5.29.37";

/// The first and the last year of validity.
pub type Years = (u16, u16);
pub const CURRENT: Years = (2020, 2120);
pub const PAST: Years = (2020, 2021);
pub const FUTURE: Years = (2119, 2120);

/// Identifies a certificate of the set-up. The discriminant is also the certificate's serial number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Member {
    Root = 1,
    Upper,
    Lower,
    Server,
    /// A certificate with the root's name but a different key.
    Impostor,
    /// An expired certificate with the same name and key as the root.
    ExpiredRoot,
    ExpiredLower,
}

use Member::*;

/// The contents of one certificate.
#[derive(Clone)]
pub struct Profile {
    pub common_name: &'static str,
    pub email: Option<&'static str>,
    pub years: Years,
    pub is_version_1: bool,
    /// The extensions by OID, each with its critical flag and its value.
    pub extensions: BTreeMap<&'static str, (bool, Der)>,
}

impl Profile {
    fn new(common_name: &'static str) -> Profile {
        Profile {
            common_name,
            email: None,
            years: CURRENT,
            is_version_1: false,
            extensions: BTreeMap::new(),
        }
    }

    pub fn set(&mut self, extension: &'static str, value: Der) {
        self.extensions.insert(extension, (false, value));
    }

    pub fn remove(&mut self, extension: &'static str) {
        self.extensions.remove(extension);
    }

    pub fn make_authority(&mut self, path_length: Option<u8>) {
        let fields = [der::boolean_true(), path_length.map_or(Vec::new(), integer)];
        self.extensions
            .insert(BASIC_CONSTRAINTS, (true, sequence(&fields)));
    }

    /// Sets a name constraint that permits the subtree `name`, or excludes it if `is_permitted` is false.
    pub fn constrain(&mut self, is_permitted: bool, name: Der) {
        let subtrees = tagged(if is_permitted { 0xa0 } else { 0xa1 }, &sequence(&[name]));
        self.extensions
            .insert(NAME_CONSTRAINTS, (true, sequence(&[subtrees])));
    }

    fn name(&self) -> Der {
        let attribute =
            |id, tag, text: &str| tagged(0x31, &sequence(&[oid(id), tagged(tag, text.as_bytes())]));
        let email = self
            .email
            .map(|it| attribute("1.2.840.113549.1.9.1", 0x16, it));
        sequence(&[
            attribute("2.5.4.3", 0x0c, self.common_name),
            email.unwrap_or_default(),
        ])
    }
}

pub fn dns(name: &str) -> Der {
    tagged(0x82, name.as_bytes())
}

/// Encodes an IP address as a general name. In a name constraint, `bytes` is the address followed by its mask.
pub fn ip(bytes: &[u8]) -> Der {
    tagged(0x87, bytes)
}

/// A revocation list.
#[derive(Clone)]
pub struct List {
    pub issuer: Member,
    pub signer: Member,
    pub years: Years,
    /// Whether the list was issued before any certificate was revoked, and so is empty.
    pub is_outdated: bool,
    pub is_version_1: bool,
    /// Whether the list covers only end-entity certificates, and no CA certificates.
    pub is_partial: bool,
}

/// A description of all certificates and revocation lists that the client and the server are given.
#[derive(Clone)]
pub struct Setup {
    pub host: &'static str,
    /// The chain from the server's certificate up to the root. Each certificate is signed by the next, and the last by
    /// itself.
    pub chain: Vec<Member>,
    pub root: Profile,
    pub upper: Profile,
    pub lower: Profile,
    pub server: Profile,
    /// The certificates that the server sends after its own. `trusted` lists those in the client's root file.
    /// Intermediates that are not in `chain` are left out of both, and a root file that would be empty gets `Impostor`.
    pub sent: Vec<Member>,
    pub trusted: Vec<Member>,
    pub lists: Vec<List>,
    pub revoked: Vec<Member>,
}

/// A temporary directory with `server.pem`, `server.key`, `root.pem` and, if there are revocation lists, `root.crl`.
pub struct Files(pub TempDir);

impl Files {
    pub fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }
}

impl Setup {
    /// A root, one intermediate, and a server certificate for `localhost`.
    pub fn sound() -> Setup {
        let [mut root, mut upper, mut lower, mut server] =
            ["root", "upper", "lower", "localhost"].map(Profile::new);
        for authority in [&mut root, &mut upper, &mut lower] {
            authority.make_authority(None);
        }
        server.set(ALTERNATIVE_NAMES, sequence(&[dns("localhost")]));
        server.set(BASIC_CONSTRAINTS, sequence(&[]));
        Setup {
            host: "localhost",
            chain: vec![Server, Lower, Root],
            root,
            upper,
            lower,
            server,
            sent: vec![Lower, Upper],
            trusted: vec![Root],
            lists: Vec::new(),
            revoked: Vec::new(),
        }
    }

    /// Gives each CA a revocation list, unless lists exist already, and returns the lists. The root's list is the
    /// first.
    pub fn with_lists(&mut self) -> &mut Vec<List> {
        if self.lists.is_empty() {
            let list = |issuer| List {
                issuer,
                signer: issuer,
                years: (2022, CURRENT.1),
                is_outdated: false,
                is_version_1: false,
                is_partial: false,
            };
            self.lists = [Root, Upper, Lower].map(list).into();
        }
        &mut self.lists
    }

    pub fn revoke(&mut self, member: Member) {
        self.with_lists();
        self.revoked.push(member);
    }

    fn profile(&self, member: Member) -> Profile {
        let mut profile = match member {
            Root | Impostor | ExpiredRoot => self.root.clone(),
            Upper => self.upper.clone(),
            Lower | ExpiredLower => self.lower.clone(),
            Server => self.server.clone(),
        };
        if original(member) != member {
            profile.years = PAST;
        }
        profile
    }

    /// The certificate that signs `member`, or `None` if `member` is not part of this set-up.
    fn issuer(&self, member: Member) -> Option<Member> {
        if matches!(original(member), Root | Impostor) {
            return Some(original(member));
        }
        let index = self.chain.iter().position(|it| *it == original(member))?;
        Some(*self.chain.get(index + 1).unwrap_or(&member))
    }

    pub fn write(&self) -> Files {
        let keys = Keys::generate();
        let members = [
            Root,
            Upper,
            Lower,
            Server,
            Impostor,
            ExpiredRoot,
            ExpiredLower,
        ];
        // Signatures are randomized, so each certificate is generated only once, to be identical in all files.
        let made = members.map(|it| (it, self.certificate(it, &keys)));
        let made = BTreeMap::from(made);
        let pem = |members: &[Member]| -> String {
            let ders = members.iter().filter_map(|it| made[it].as_ref());
            ders.map(|it| der::pem("CERTIFICATE", it)).collect()
        };
        let trusted = Some(pem(&self.trusted)).filter(|it| !it.is_empty());
        let lists = self
            .lists
            .iter()
            .map(|it| der::pem("X509 CRL", &self.list(it, &keys)));
        let files = Files(tempfile::tempdir().expect("a directory"));
        for (name, text) in [
            ("server.pem", pem(&[Server]) + &pem(&self.sent)),
            ("server.key", der::pem("PRIVATE KEY", &keys.0[&Server])),
            ("root.pem", trusted.unwrap_or_else(|| pem(&[Impostor]))),
            ("root.crl", lists.collect()),
        ] {
            if !text.is_empty() {
                fs::write(files.path(name), text).expect("a file");
            }
        }
        files
    }

    fn certificate(&self, member: Member, keys: &Keys) -> Option<Der> {
        let (profile, issuer) = (self.profile(member), self.issuer(member)?);
        let curve = sequence(&[oid("1.2.840.10045.2.1"), oid("1.2.840.10045.3.1.7")]);
        let key = der::bit_string(keys.pair(original(member)).public_key().as_ref());
        let mut body = vec![
            integer(member as u8),
            algorithm(),
            self.profile(issuer).name(),
            sequence(&[der::time(profile.years.0), der::time(profile.years.1)]),
            profile.name(),
            sequence(&[curve, key]),
        ];
        if !profile.is_version_1 {
            let all = profile.extensions.iter();
            let all: Vec<_> = all
                .map(|(id, (critical, it))| extension(id, *critical, it))
                .collect();
            body.insert(0, tagged(0xa0, &integer(2)));
            body.extend((!all.is_empty()).then(|| tagged(0xa3, &sequence(&all))));
        }
        Some(keys.sign(issuer, sequence(&body)))
    }

    fn list(&self, list: &List, keys: &Keys) -> Der {
        let is_listed = |it: &&Member| !list.is_outdated && self.issuer(**it) == Some(list.issuer);
        let entry = |it: &Member| sequence(&[integer(*it as u8), der::time(2020)]);
        let entries: Vec<_> = self.revoked.iter().filter(is_listed).map(entry).collect();
        let mut body = vec![
            algorithm(),
            self.profile(list.issuer).name(),
            der::time(list.years.0),
            der::time(list.years.1),
        ];
        body.extend((!entries.is_empty()).then(|| sequence(&entries)));
        if !list.is_version_1 {
            let mut extensions = vec![extension("2.5.29.20", false, &integer(1))];
            let place = tagged(0xa0, &tagged(0xa0, &tagged(0x86, b"http://crl.example")));
            let only_users = sequence(&[place, tagged(0x81, &[0xff])]);
            extensions.extend(
                list.is_partial
                    .then(|| extension("2.5.29.28", true, &only_users)),
            );
            body.insert(0, integer(1));
            body.push(tagged(0xa0, &sequence(&extensions)));
        }
        keys.sign(list.signer, sequence(&body))
    }
}

/// For an expired copy, returns the member whose name and key it shares. Any other member is returned unchanged.
fn original(member: Member) -> Member {
    match member {
        ExpiredRoot => Root,
        ExpiredLower => Lower,
        other => other,
    }
}

/// ECDSA with SHA-256.
fn algorithm() -> Der {
    sequence(&[oid("1.2.840.10045.4.3.2")])
}

fn extension(id: &str, is_critical: bool, value: &[u8]) -> Der {
    let critical = is_critical.then(der::boolean_true);
    sequence(&[oid(id), critical.unwrap_or_default(), tagged(4, value)])
}

/// Private keys in PKCS #8.
struct Keys(BTreeMap<Member, Der>);

impl Keys {
    fn generate() -> Keys {
        let key = || EcdsaKeyPair::generate_pkcs8(&ECDSA, &SystemRandom::new()).expect("a key");
        Keys(
            [Root, Upper, Lower, Server, Impostor]
                .map(|it| (it, key().as_ref().to_vec()))
                .into(),
        )
    }

    fn pair(&self, member: Member) -> EcdsaKeyPair {
        EcdsaKeyPair::from_pkcs8(&ECDSA, &self.0[&member], &SystemRandom::new()).expect("a key")
    }

    fn sign(&self, signer: Member, body: Der) -> Der {
        let signature = self
            .pair(signer)
            .sign(&SystemRandom::new(), &body)
            .expect("a signature");
        sequence(&[body, algorithm(), der::bit_string(signature.as_ref())])
    }
}
