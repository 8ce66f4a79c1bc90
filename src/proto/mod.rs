//! The contract between the engine and every store: operations go in, events come out.
//!
//! ```text
//!             Request { id, op }
//!   engine ──────────────────────► connection ──► Redis, PostgreSQL, etcd or ZooKeeper
//!          ◄──────────────────────
//!                   Event
//! ```
//!
//! A store knows nothing of quorums, and the engine knows nothing of stores. The types of this
//! module and the names of keys are all that they share.
//!
//! **Order (P2).** Requests about one lock reach the server in the order in which they were made,
//! over one connection, or not at all. **Every request gets exactly one [`Event::Reply`].**

use std::sync::Arc;
use std::time::Duration;

use crate::clock::Instant;

mod admin;
mod fault;
#[cfg(feature = "serde")]
pub(crate) mod json;
pub(crate) mod key;
mod key_state;
mod owner;
pub(crate) mod register;
pub(crate) mod side_keys;
mod status;

pub(crate) use admin::{AdminOp, AdminReply, ServerInfo, printable};
pub use fault::{Fault, FaultKind};
pub use key_state::{KeyState, OwnerId};
pub(crate) use owner::{Head, OwnerToken};
pub(crate) use register::{register_key, slot_of, tag};
pub use status::{NodeState, NodeStatus};

/// Names a request in its answer. The requests of one round to several nodes share one.
pub(crate) type RequestId = u64;

/// What the engine asks of a node.
#[derive(Clone, Debug)]
pub(crate) struct Request {
    pub(crate) id: RequestId,
    pub(crate) op: Op,
}

/// What a node can be asked. `key` is the lock's key, `owner` the token that stands in it while the
/// lock is ours, or among those who share it (P18).
#[derive(Clone, Debug)]
pub(crate) enum Op {
    /// Set the key where it is absent.
    Grant {
        key: Arc<[u8]>,
        owner: OwnerToken,
        ttl_millis: u64,
        /// The key's slot, which names its register. It is worked out once for all nodes.
        slot: u16,
        /// The fencing token to store (P9): a multiple of [`BLOCK`](super::quorum::BLOCK), or zero
        /// for the next one that the node itself finds. `None` without fencing.
        proposal: Option<u64>,
        /// Whether others may want the lock, too. Then a script tells them that it is taken, and a refusal says
        /// who has it, and for how long; else plain commands do. Other stores note that somebody waits.
        wanted: bool,
    },
    /// Raise the register where the key is ours (P9): to `to` at least; with `past` to a number that
    /// it never had, `to` at least.
    Raise {
        key: Arc<[u8]>,
        owner: OwnerToken,
        to: u64,
        past: bool,
    },
    /// Give the key a later expiry where it is ours (P7). Where it was ours alone and `owner` shares it
    /// by now, others may join from then on (P19).
    Extend {
        key: Arc<[u8]>,
        owner: OwnerToken,
        ttl_millis: u64,
        /// Set the key again where it is absent.
        restore: bool,
        /// The last number of the holder's block: the register is raised to it where the key is set
        /// again. `None` without fencing.
        token: Option<u64>,
    },
    /// Delete the key where it is ours (P6). Useless after `until`: the key has expired by then.
    Release {
        key: Arc<[u8]>,
        owner: OwnerToken,
        until: Instant,
    },
    /// Let nobody new share the lock for so long (P20).
    SetWriterIntent {
        key: Arc<[u8]>,
        owner: OwnerToken,
        ttl_millis: u64,
    },
    /// End [`Op::SetWriterIntent`], where it is this owner's; with `tell`, whoever waits for the lock hears of it.
    ClearWriterIntent {
        key: Arc<[u8]>,
        owner: OwnerToken,
        tell: bool,
    },
    /// Tell of notes on the key from now on, over this connection and all that follow (P12). The
    /// answer is [`Reply::Done`]; [`Event::Subscribed`] follows when notes begin to arrive.
    Subscribe { key: Arc<[u8]> },
    /// End [`Op::Subscribe`].
    Unsubscribe { key: Arc<[u8]> },
    /// Store the founding record of a new set for `ttl_millis` (P27). An incomplete record never replaces
    /// another one. The answer is [`Reply::Done`].
    RecordFounders {
        markers: Arc<[Arc<str>]>,
        complete: bool,
        ttl_millis: u64,
    },
    /// What an operator wants to know, or to be done.
    Admin(AdminOp),
}

impl Op {
    /// The lock that it is about, if it is about one.
    pub(crate) fn key(&self) -> Option<&Arc<[u8]>> {
        match self {
            Op::Grant { key, .. }
            | Op::Raise { key, .. }
            | Op::Extend { key, .. }
            | Op::Release { key, .. }
            | Op::SetWriterIntent { key, .. }
            | Op::ClearWriterIntent { key, .. }
            | Op::Subscribe { key }
            | Op::Unsubscribe { key } => Some(key),
            Op::RecordFounders { .. } | Op::Admin(_) => None,
        }
    }
}

/// What a node answers.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Reply {
    /// The key is set. The register stores `stored` and was below it while the key was ours;
    /// `None` without fencing, or where the register was not below the proposal: it must be raised.
    Granted { stored: Option<u64> },
    /// Somebody else's key is there. Asked by commands, the time left is not known, and the rival
    /// with fencing only.
    Held {
        contender: Option<ContenderId>,
        left: Option<Duration>,
    },
    /// The register now stores this number; `None`: the key is not ours any more.
    Raised(Option<u64>),
    /// The key is ours, with its new expiry.
    Renewed,
    /// The key was absent and is set again.
    Restored,
    /// The key was absent, and was left so.
    Absent,
    /// The key was ours and is gone, or (`deleted: false`) was not ours; so many connections listen
    /// for it.
    Released { deleted: bool, listeners: u32 },
    /// A subscription is on its way, or has ended.
    Done,
    /// The answer to an operator, or what went wrong with this question alone: it says nothing of the
    /// node.
    Admin(Box<Result<AdminReply, Fault>>),
    /// The request was not sent, and never will be.
    NotSent(Fault),
    /// No useful answer: what was asked may have been carried out, or may yet be. A release that
    /// has failed is sent again until it is carried out or its key must have expired, unless the
    /// fault is a permanent one; nobody is told how that went.
    Failed(Fault),
}

/// Tells contenders apart: how an owner token begins.
pub(crate) type ContenderId = u32;

/// What a node tells all who listen about a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Notification {
    /// The lock was released.
    Released,
    /// So many connections listen.
    Crowd { listeners: u32 },
    /// The owner whose token begins like this has set the key, for so long.
    Taken {
        contender: ContenderId,
        left: Duration,
    },
}

impl Notification {
    /// Reads `<version> <what> …`. What is not understood says that something has happened.
    pub(crate) fn parse(text: &[u8]) -> Notification {
        let text = std::str::from_utf8(text).unwrap_or_default();
        let words: Vec<&str> = text.split(' ').collect();
        let notification = match words[..] {
            ["1", "crowd", listeners] => {
                let listeners = listeners.parse().ok();
                listeners.map(|listeners| Notification::Crowd { listeners })
            }
            ["1", "taken", contender, left] => {
                let contender = ContenderId::from_str_radix(contender, 16).ok();
                let left = left.parse().ok().map(Duration::from_millis);
                contender
                    .zip(left)
                    .map(|(contender, left)| Notification::Taken { contender, left })
            }
            _ => None,
        };
        notification.unwrap_or(Notification::Released)
    }
}

/// What comes from a node.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Event {
    /// The answer to one request.
    Reply { id: RequestId, reply: Reply },
    /// The connection is ready, to a server that says this of itself. Its time follows, as
    /// [`Event::Time`]. Comes again, over the same connection, after [`Event::Wiped`].
    Ready(NodeIdentity),
    /// The node's clock showed `time` (since 1970) at some moment between `sent` and now. Comes before
    /// the answers that were given together with it.
    Time { sent: Instant, time: Duration },
    /// Notes on the key arrive from now on, for as long as this connection lasts.
    Subscribed(Arc<[u8]>),
    /// A note on a key that is subscribed to.
    Notification {
        key: Arc<[u8]>,
        notification: Notification,
    },
    /// The node has lost its data under a live connection. Comes before the answers that were given
    /// without it.
    Wiped,
    /// Requests have had no answer for longer than the node timeout: new ones are refused at once,
    /// until [`Event::Responsive`], [`Event::Disconnected`] or [`Event::Down`].
    Silent,
    /// The node answers again.
    Responsive,
    /// The connection has ended, and the next one is being made: as a rule it is worth a wait. All
    /// that was in flight has had its answer before.
    Disconnected(Fault),
    /// No connection can be made. Told at each failed try.
    Down(Fault),
}

/// What a node says of itself on a new connection (P10).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct NodeIdentity {
    /// Random for each process of a server; `None` where `INFO` is forbidden.
    pub(crate) run_id: Option<Arc<str>>,
    /// When the node's data was first known to be there, under this `run_id`, by the node's clock.
    /// Another value than before means that data was lost or exchanged meanwhile.
    pub(crate) since: Duration,
    /// How long ago that was. Never more than the age of the data.
    pub(crate) data_age: Duration,
    /// How long ago the set of nodes was founded, as far as this node's data tells.
    pub(crate) founded: Duration,
    /// The text of the node's marker. Empty for a store that keeps none.
    pub(crate) marker: Arc<str>,
    /// The markers that the node's founding record lists (P27).
    pub(crate) founders: Vec<Arc<str>>,
}

/// The answers to a batch.
#[derive(Clone, Debug)]
pub(crate) struct BatchReply {
    /// What the store's clock showed before it did anything for this batch, since 1970. `None` where
    /// it tells no time.
    pub(crate) time: Option<Duration>,
    /// One for each request, in their order. [`Reply::Done`] to a subscription means that notes
    /// arrive from now on.
    pub(crate) replies: Vec<Reply>,
}

/// User name and password. Without a password nobody logs in.
#[derive(Clone, Default)]
pub(crate) struct Credentials {
    pub(crate) username: Option<String>,
    pub(crate) password: Option<String>,
}
