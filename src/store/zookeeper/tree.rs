//! How locks are written in ZooKeeper: nodes and what is in them, and changes of them.

use std::time::Duration;

use percent_encoding::{AsciiSet, CONTROLS, percent_decode, percent_encode};

use super::connection::{Failure, Member, Session};
use super::jute::{Fields, Record};
use crate::proto::{Fault, FaultKind, OwnerToken};

/// All nodes are below this one.
pub(super) const ROOT: &str = "/quorumlock";

/// What may not stand in a name, or alone be one.
const ESCAPED: &AsciiSet = &CONTROLS.add(b'/').add(b'%').add(b'.');

/// The node of a lock or a register with this key.
pub(super) fn path(key: &[u8]) -> String {
    format!("{ROOT}/{}", percent_encode(key, ESCAPED))
}

/// The key that a name, or a whole path, stands for.
pub(super) fn key_of(path: &[u8]) -> Vec<u8> {
    let name = path.rsplit(|&byte| byte == b'/').next();
    percent_decode(name.unwrap_or_default()).collect()
}

/// A node, as far as it matters here.
pub(super) struct Node {
    data: Vec<u8>,
    /// The transaction that created it, and when.
    pub(super) born: (i64, i64),
    version: i32,
    /// The session that it goes with.
    session: i64,
    pub(super) children: u32,
}

impl Node {
    pub(super) fn read(mut answer: Fields<'_>) -> Result<Self, Fault> {
        let data = answer.text()?.to_vec();
        let (created, _, since, _) = (
            answer.long()?,
            answer.long()?,
            answer.long()?,
            answer.long()?,
        );
        let (version, _, _) = (answer.int()?, answer.int()?, answer.int()?);
        let (session, _) = (answer.long()?, answer.int()?);
        Ok(Node {
            data,
            born: (created, since),
            version,
            session,
            children: answer.int()?.try_into().unwrap_or(0),
        })
    }

    /// The token that a register has; none at first.
    pub(super) fn token(&self) -> Result<u64, Fault> {
        let text = std::str::from_utf8(&self.data).unwrap_or("?");
        let token = if text.is_empty() { "0" } else { text }.parse();
        // As on Redis, which counts no further. The clock gets there in 2242.
        token.ok().filter(|token| *token < 1 << 53).ok_or_else(|| {
            let detail = "not a number that can be raised";
            Fault::new(FaultKind::Register, detail)
        })
    }
}

/// What stands in a lock's node.
#[derive(PartialEq)]
pub(super) struct Held {
    /// Nothing where somebody else has written there.
    pub(super) owner: Option<OwnerToken>,
    /// The session that the node goes with.
    pub(super) session: Session,
    pub(super) label: String,
}

impl Held {
    pub(super) fn read(node: &Node) -> Self {
        let text = String::from_utf8_lossy(&node.data);
        let mut parts = text.splitn(4, ' ');
        let mut part = || parts.next().unwrap_or_default();
        let owner = OwnerToken::parse(part().as_bytes());
        let password = u128::from_str_radix(part(), 16).unwrap_or(0);
        Held {
            owner,
            session: Session {
                id: node.session,
                password: password.to_be_bytes(),
                lasts: Duration::from_millis(part().parse().unwrap_or(0)),
            },
            label: part().to_owned(),
        }
    }
}

/// What a lock's node gets. Whoever knows the owner can go on with the session.
pub(super) fn data(owner: &OwnerToken, session: &Session, label: &str) -> String {
    let password = u128::from_be_bytes(session.password);
    let lasts = session.lasts.as_millis();
    format!("{} {password:032x} {lasts} {label}", owner.text())
}

/// Changes that are made all together or not at all.
#[derive(Clone, Debug, Default)]
pub(super) struct Changes(Record);

/// The numbers of changes, as in `ZooDefs.OpCode`, and of the end of their list.
const CREATE: i32 = 1;
const DELETE: i32 = 2;
const SET: i32 = 5;
const CHECK: i32 = 13;
const END: i32 = -1;

/// Whatever its version is.
const ANY: i32 = -1;

/// How long a node stays.
#[derive(Clone, Copy, Debug)]
pub(super) enum Stays {
    ForGood,
    WithSession,
}

impl Changes {
    fn one(self, kind: i32, change: &Record) -> Self {
        let head = self.0.int(kind).flag(kind == END).int(-1);
        Changes(head.record(change))
    }

    pub(super) fn create(self, path: &str, data: &str, stays: Stays, member: &Member) -> Self {
        const ALL: i32 = 31;
        let (scheme, id) = match member.account {
            Some(_) => ("auth", ""),
            None => ("world", "anyone"),
        };
        let node = Record::new().text(path).text(data);
        let node = node.int(1).int(ALL).text(scheme).text(id);
        self.one(CREATE, &node.int(stays as i32))
    }

    pub(super) fn delete(self, path: &str) -> Self {
        self.one(DELETE, &Record::new().text(path).int(ANY))
    }

    /// Only if the node is there.
    pub(super) fn check(self, path: &str) -> Self {
        self.one(CHECK, &Record::new().text(path).int(ANY))
    }

    pub(super) fn set(self, path: &str, data: &str) -> Self {
        self.one(SET, &Record::new().text(path).text(data).int(ANY))
    }

    /// Stores a token, only if the register has not changed since it was read.
    pub(super) fn raise(self, path: &str, register: &Node, token: u64) -> Self {
        let set = Record::new().text(path).text(token.to_string());
        self.one(SET, &set.int(register.version))
    }

    pub(super) fn done(self) -> Record {
        self.one(END, &Record::new()).0
    }
}

/// Reads whether changes were made. If not, all answers but that of the one which failed say nothing.
pub(super) fn made(mut answer: Fields<'_>) -> Result<(), Failure> {
    const ELSEWHERE: i32 = -2;
    loop {
        let (kind, end, _) = (answer.int()?, answer.flag()?, answer.int()?);
        if kind != END || end {
            return Ok(());
        }
        match answer.int()? {
            0 | ELSEWHERE => {}
            code => return Err(Failure::Refused(code)),
        }
    }
}
