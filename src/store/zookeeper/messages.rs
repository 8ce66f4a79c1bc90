//! The records of `zookeeper.jute` that locks use.

use super::budget::cost;
use super::error::Error;
use super::jute::{Reader, Writer};
use crate::proto::Fault;

/// The values of `ZooDefs.OpCode`.
pub(super) mod opcode {
    pub(crate) const CLOSE_SESSION: i32 = -11;
    pub(crate) const ERROR: i32 = -1;
    pub(crate) const CREATE: i32 = 1;
    pub(crate) const DELETE: i32 = 2;
    pub(crate) const GET_DATA: i32 = 4;
    pub(crate) const SET_DATA: i32 = 5;
    pub(crate) const GET_ACL: i32 = 6;
    pub(crate) const GET_CHILDREN: i32 = 8;
    pub(crate) const SYNC: i32 = 9;
    pub(crate) const PING: i32 = 11;
    pub(crate) const CHECK: i32 = 13;
    pub(crate) const MULTI: i32 = 14;
    pub(crate) const REMOVE_WATCHES: i32 = 18;
    pub(crate) const AUTH: i32 = 100;
    pub(crate) const GET_EPHEMERALS: i32 = 103;
    pub(crate) const ADD_WATCH: i32 = 106;
}

/// The version that matches every version of a node.
pub(super) const ANY_VERSION: i32 = -1;

/// A node's metadata, as far as locks need it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stat {
    /// The zxid and the time of the node's creation.
    pub(super) created: (i64, i64),
    pub(super) version: i32,
    /// The session that owns an ephemeral node, or zero for any other node.
    pub(super) session: i64,
    pub(super) children: u32,
}

impl Stat {
    fn read(reply: &mut Reader<'_>) -> Result<Self, Fault> {
        let (czxid, _mzxid) = (reply.long()?, reply.long()?);
        let (ctime, _mtime) = (reply.long()?, reply.long()?);
        let (version, _cversion, _aversion) = (reply.int()?, reply.int()?, reply.int()?);
        let (session, _data_length, children) = (reply.long()?, reply.int()?, reply.int()?);
        Ok(Stat {
            created: (czxid, ctime),
            version,
            session,
            children: children.try_into().unwrap_or(0),
        })
    }
}

pub(super) struct Node {
    pub(super) data: Vec<u8>,
    pub(super) stat: Stat,
}

impl Node {
    pub(super) fn read(mut reply: Reader<'_>) -> Result<Self, Fault> {
        let data = reply.buffer()?.to_vec();
        let stat = Stat::read(&mut reply)?;
        Ok(Node { data, stat })
    }
}

/// One entry of a node's access control list.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Acl {
    pub(super) permissions: i32,
    pub(super) scheme: String,
    pub(super) id: String,
}

impl Acl {
    // The bits of `ZooDefs.Perms`.
    pub(super) const WRITE: i32 = 2;
    pub(super) const CREATE: i32 = 4;
    pub(super) const DELETE: i32 = 8;
    pub(super) const ADMIN: i32 = 16;
    const ALL: i32 = 31;

    /// An entry with all permissions.
    pub(super) fn full(scheme: &str, id: &str) -> Self {
        Acl {
            permissions: Acl::ALL,
            scheme: scheme.to_owned(),
            id: id.to_owned(),
        }
    }

    pub(super) fn read_list(mut reply: Reader<'_>) -> Result<Vec<Self>, Fault> {
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        let entries = (0..reply.int()?).map(|_| {
            Ok(Acl {
                permissions: reply.int()?,
                scheme: text(reply.buffer()?),
                id: text(reply.buffer()?),
            })
        });
        entries.collect()
    }
}

/// The values of `CreateMode`.
#[derive(Clone, Copy, Debug)]
pub(super) enum CreateMode {
    Persistent = 0,
    Ephemeral = 1,
    /// The server appends a number of ten digits to the name, or eleven characters after an overflow.
    EphemeralSequential = 3,
}

/// Operations that are committed together or not at all.
#[derive(Default)]
#[must_use]
pub(super) struct Multi {
    operations: Writer,
    /// The [`cost`] of the ephemeral nodes that it creates.
    pub(super) ephemeral_bytes: usize,
}

impl Multi {
    pub(super) fn new() -> Self {
        Multi::default()
    }

    fn add(mut self, opcode: i32, operation: &Writer) -> Self {
        let (done, error) = (false, -1);
        let header = self.operations.int(opcode).flag(done).int(error);
        self.operations = header.record(operation);
        self
    }

    pub(super) fn create(mut self, path: &str, data: &str, mode: CreateMode, acl: &[Acl]) -> Self {
        self.ephemeral_bytes += match mode {
            CreateMode::Persistent => 0,
            CreateMode::Ephemeral => cost(path.as_bytes()),
            CreateMode::EphemeralSequential => cost(path.as_bytes()) + 11,
        };
        let mut create = Writer::new()
            .buffer(path)
            .buffer(data)
            .int(acl.len() as i32);
        for entry in acl {
            create = create.int(entry.permissions);
            create = create.buffer(&entry.scheme).buffer(&entry.id);
        }
        self.add(opcode::CREATE, &create.int(mode as i32))
    }

    pub(super) fn delete(self, path: &str) -> Self {
        self.add(opcode::DELETE, &Writer::new().buffer(path).int(ANY_VERSION))
    }

    /// Fails unless the node exists with this version.
    pub(super) fn check(self, path: &str, version: i32) -> Self {
        self.add(opcode::CHECK, &Writer::new().buffer(path).int(version))
    }

    pub(super) fn set(self, path: &str, data: &str, version: i32) -> Self {
        let set = Writer::new().buffer(path).buffer(data).int(version);
        self.add(opcode::SET_DATA, &set)
    }

    pub(super) fn finish(self) -> Writer {
        let done = true;
        self.operations.int(-1).flag(done).int(-1)
    }

    /// Reads a `MultiResponse`. If the first operation set data, returns that node's new `Stat`.
    pub(super) fn read_result(mut reply: Reader<'_>) -> Result<Option<Stat>, Error> {
        /// In a failed multi, every result is an error: zero before the operation that failed, and
        /// this code after it.
        const RUNTIME_INCONSISTENCY: i32 = -2;
        loop {
            let (opcode, done, _error) = (reply.int()?, reply.flag()?, reply.int()?);
            match opcode {
                _ if done => return Err(Error::Code(RUNTIME_INCONSISTENCY)),
                opcode::SET_DATA => return Ok(Some(Stat::read(&mut reply)?)),
                opcode::ERROR => match reply.int()? {
                    0 | RUNTIME_INCONSISTENCY => {}
                    code => return Err(Error::Code(code)),
                },
                _ => return Ok(None),
            }
        }
    }
}
