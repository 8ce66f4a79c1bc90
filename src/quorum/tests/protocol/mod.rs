//! An exhaustive search over the whole protocol: rounds, rollbacks, extensions that restore keys, releases, the restart
//! guard and fencing tokens. The three nodes may restart and their clocks may drift. Messages may be delayed, reordered
//! or lost.
//!
//! ```text
//!   clients: Round, Fence, Schedule, Extension, Presence, Roster, Timing    the library's own
//!       │ each connection's requests in order; those of a closed one at any time
//!       ▼
//!   servers: key, expiry, register, run, marker, a clock of their own
//! ```
//!
//! The library's own code makes every decision, and the model only delivers messages and advances time. A lost message
//! is modelled as one that is never executed. A paused client is modelled by late replies and late timers, since timers
//! are ordinary steps. The commands of one request form a single step here; `fence/tests/model.rs` interleaves them.
//!
//! [`Rule`] lists plausible but wrong variants of the rules. The search must find a counterexample for each.

use smallvec::SmallVec;
use std::time::Duration;

use crate::clock::Instant;
use crate::quorum::*;

mod capped;
mod cases;
mod client;
mod hold;
mod invariants;
mod server;
mod world;

const NODES: usize = 3;

const TICK: Duration = Duration::from_millis(500);

/// The tick at which the model begins, on the clocks of clients and nodes.
const EPOCH: u64 = 2_000;

/// The initial age of all servers and their data, in ticks. It exceeds every restart delay.
const AGE: u64 = 1_000;

/// The library's rules, and plausible variants that are wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rule {
    Right,
    /// Every node that answers has a vote.
    NoRestartGuard,
    /// The restart delay is shorter than the longest TTL.
    ShortDelay,
    /// A node's marker, which dates its data, stays valid after a restart that loads the data from disk.
    MarkerOfAnotherRun,
    /// The client does not check the marker that accompanies each reply, and so misses a flush.
    MarkerUnread,
    /// An extension that completes after the deadline counts.
    ExtensionAfterDeadline,
    /// A key that an extension has restored counts on every node, even if the node lost its data and may have granted
    /// the lock to another client before.
    ExtensionCountsAnyNode,
    /// A key that a successful round has set on a node without a vote counts for extensions.
    GrantWithoutVoteExtends,
    /// A ticket counts on any quorum of nodes that have its key, with or without votes.
    TicketOnAnyQuorum,
    /// A client that sees a node change believes that the change came right after their last contact.
    DatedByLastContact,
    /// `restart_guard = "trust-aof"`, which is right only if the file has all writes.
    TrustAof,
    /// An absent key is restored even if it was deleted on purpose.
    HealingWithoutDeletedVotes,
    /// A failed round is rolled back only on the nodes whose grant has arrived.
    RollbackWhereGranted,
    /// Validity is counted from the round's decision instead of from its start.
    ValidityFromDecision,
    /// The quorum is a majority of the nodes that answered, not of all nodes.
    QuorumOfReachable,
    /// No drift allowance is subtracted from the TTL, although clocks drift.
    NoAllowance,
    /// A release deletes the key of any owner.
    DeleteWithoutCompare,
    /// A release that was lost with its connection is not sent again.
    PendingReleasesDropped,
    /// A shared lock expires with the lease of the reader that joined last.
    OneEndForAll,
    /// A reader that joins removes the readers that joined more than its own TTL ago, even if their TTL is longer.
    ReadersByAskersTtl,
    /// A reader who leaves deletes the key, even if other readers remain.
    ReaderOpensGate,
    /// A reader needs the grant of only one node instead of a quorum.
    ReaderNeedsOneNode,
    /// A writer that downgrades counts as exclusive until a quorum has answered.
    AloneUntilAnswer,
}

/// Which data a server has after a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Loss {
    Empty,
    WithData,
    WithoutLastWrite,
    /// The process keeps running, and only its data is lost.
    Flushed,
}

/// The parameters and bounds of one search.
#[derive(Clone, Debug)]
struct Scenario {
    rule: Rule,
    clients: usize,
    /// Whether the second client starts without connections. The first client always starts with them.
    cold: bool,
    /// The most rounds that each client may begin.
    rounds: u8,
    /// The most extensions of each lease.
    extensions: u8,
    /// The TTL in ticks.
    ttl: u64,
    /// The drift allowance in ticks. If it is not zero, each node's clock may gain or lose one tick.
    drift: u64,
    fencing: bool,
    /// Which clients are readers. The others are writers.
    shared: [bool; CLIENTS],
    /// By how many ticks the first client's TTL is longer.
    longer: u64,
    /// Whether a writer may downgrade to a reader while it holds the lock.
    downgrades: bool,
    /// Whether a holder may pass its lease on with a ticket.
    tickets: bool,
    /// How many servers may suffer the fault `loss`, once each.
    losses: u8,
    loss: Loss,
    /// How many connections may break. With `strays`, their requests may still be executed afterwards.
    breaks: u8,
    strays: bool,
    /// How many replies may be delayed. The others arrive at once.
    late: u8,
    /// How many extension requests may time out.
    hangs: u8,
    /// An operator deletes the key of the first client's lock on every node.
    deletes: bool,
    /// Whether holders may release the lock before their lease expires.
    releases: bool,
    /// Whether to search until all clients are idle, and then check for orphaned keys.
    to_the_end: bool,
    /// The steps that have happened before the search begins.
    prefix: &'static [Step],
    /// The last tick.
    horizon: u8,
}

impl Scenario {
    /// The timing of a client. Its node timeout is so long that a round stays open while any validity is left.
    fn timing(&self, client: usize) -> Timing {
        let allowed = match self.rule {
            Rule::NoAllowance => 0,
            _ => self.drift,
        };
        let drift = Drift::new(0.0, ticks(allowed)).unwrap();
        let ttl = self.ttl_of(client);
        let budget = ticks(ttl - allowed) - Duration::from_millis(1);
        Timing::new(ticks(ttl), drift, budget, Duration::ZERO).unwrap()
    }

    fn ttl_of(&self, client: usize) -> u64 {
        self.ttl + if client == 0 { self.longer } else { 0 }
    }

    /// The longest TTL plus the drift allowance.
    fn restart_delay(&self) -> Duration {
        match self.rule {
            Rule::ShortDelay => ticks(self.ttl - 1),
            _ => ticks(self.ttl_of(0) + self.drift),
        }
    }

    fn guard(&self) -> RestartGuard {
        match self.rule {
            Rule::NoRestartGuard => RestartGuard::Off,
            Rule::TrustAof => RestartGuard::TrustAof,
            _ => RestartGuard::Auto,
        }
    }
}

fn ticks(count: u64) -> Duration {
    TICK * count as u32
}

/// Converts a tick to an instant on the clients' clocks, which all run at the same rate.
fn at(now: u8) -> Instant {
    Instant::from_nanos(0).after(ticks(EPOCH + u64::from(now)))
}

fn quorum() -> Quorum {
    Quorum::of(NODES)
}

/// The owner token of one round. It encodes the client's number and the round's number.
type Owner = u8;

/// The largest number of clients in a scenario.
const CLIENTS: usize = 3;

/// The owner that the key has while the lock is shared.
const SHARED: Owner = Owner::MAX;

/// Added to the owner token to mark a reader's request.
const READER: Owner = 128;

/// The client that an owner token belongs to.
fn client_of(owner: Owner) -> usize {
    usize::from(owner % READER) % CLIENTS
}

/// A request.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Op {
    Grant {
        proposal: u64,
    },
    Raise {
        to: u64,
        past: bool,
    },
    /// `number` counts the extensions of one hold.
    Extend {
        number: u8,
        restore: bool,
        token: u64,
    },
    Release,
}

/// A server's reply.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Reply {
    Granted { stored: Option<u64> },
    Refused,
    Raised(Option<u64>),
    Extended { number: u8, what: Extended },
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Extended {
    Renewed,
    Restored,
    Absent,
    Taken,
}

/// One transition of the model. A pair of numbers is a client and a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Begin(usize),
    /// The client connects, and the server reports its identity.
    Meet(usize, usize),
    /// The server executes the oldest request on the connection, and the reply arrives at once.
    Serve(usize, usize),
    /// Like `Serve`, but the reply is delayed.
    ServeLate(usize, usize),
    /// The oldest delayed reply on the connection arrives.
    Hear(usize, usize),
    /// The request of an extension to this node times out.
    Hang(usize, usize),
    /// The client's round times out.
    GiveUp(usize),
    Extend(usize),
    Downgrade(usize),
    /// The holder is replaced by one that knows only the ticket, and that begins to attach it.
    Attach(usize),
    Release(usize),
    /// The client finds that its lease is over.
    Lose(usize),
    Break(usize, usize),
    /// The server executes a request from a closed connection.
    Stray(usize),
    Restart(usize),
    Delete(usize),
    /// The clock of a node gains a tick.
    Gain(usize),
    /// All clocks advance by one tick, except the clock of the node `but`.
    Tick {
        but: Option<usize>,
    },
}
