//! Operators' requests and their replies, the same for every store.

use std::sync::Arc;
use std::time::Duration;

use super::{Fault, KeyState, OwnerToken};

/// What an operator asks of a node.
#[derive(Clone, Debug)]
pub(crate) enum AdminOp {
    /// What is under each of these keys? [`AdminReply::Keys`], in their order.
    Read(Vec<Vec<u8>>),
    /// Which keys begin with `start`? [`AdminReply::Names`], some at a time: `from` is where the last
    /// answer ended.
    List {
        start: Vec<u8>,
        from: Option<Vec<u8>>,
    },
    /// Free the lock, whoever has it. [`AdminReply::Keys`], with what was there.
    ForceRelease(Vec<u8>),
    /// Write `text` beside each lock that is its owner's, or take it away where it is empty.
    /// [`AdminReply::Done`].
    Label {
        locks: Arc<[(Arc<[u8]>, OwnerToken)]>,
        text: String,
        /// How long the label stays, where it does not end with the lock anyway.
        lasts: Duration,
        /// Whether the lock ends then, too.
        leave: bool,
    },
    /// How is the server, and would it grant a lock? [`AdminReply::Server`]. No lock has this key, nor
    /// anything else.
    Inspect(Vec<u8>),
    /// What time is it? [`AdminReply::Time`].
    Time,
}

impl AdminOp {
    /// Whether the answer says who has a lock.
    pub(crate) fn is_about_locks(&self) -> bool {
        matches!(
            self,
            AdminOp::Read(_) | AdminOp::List { .. } | AdminOp::ForceRelease(_)
        )
    }
}

/// What a node answers an operator.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum AdminReply {
    Keys(Vec<KeyState>),
    Names {
        names: Vec<Vec<u8>>,
        /// Where to go on; `None` after the last one.
        next: Option<Vec<u8>>,
    },
    /// Whether it was done for every lock.
    Done(bool),
    Server(Box<ServerInfo>),
    /// Since 1970; `None` from a store that tells no time.
    Time(Option<Duration>),
}

/// What a server says of itself, and `None` where it does not. [`NodeReport`](crate::NodeReport)
/// explains each.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ServerInfo {
    pub(crate) product: Option<String>,
    pub(crate) version: Option<String>,
    pub(crate) follows: Option<String>,
    pub(crate) run_id: Option<String>,
    pub(crate) uptime: Option<Duration>,
    pub(crate) aof: Option<bool>,
    pub(crate) fsync: Option<String>,
    pub(crate) rdb: Option<bool>,
    pub(crate) max_memory: Option<u64>,
    pub(crate) eviction_policy: Option<String>,
    pub(crate) cluster: Option<bool>,
    pub(crate) missing_permissions: Vec<String>,
    /// Why it would grant no lock.
    pub(crate) fault: Option<Fault>,
    /// Whether that was tried.
    pub(crate) tried: bool,
}

impl ServerInfo {
    /// Whether it would grant a lock, as far as can be tried.
    pub(crate) fn grants(&self) -> bool {
        self.tried && self.fault.is_none() && self.missing_permissions.is_empty()
    }
}

/// A server may say anything, at any length.
pub(crate) fn printable(text: &str) -> String {
    let printable = text.chars().filter(|c| !c.is_control());
    printable.take(64).collect()
}
