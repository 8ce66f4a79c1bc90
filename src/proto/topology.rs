//! Nodes whose server changes: a Sentinel service, or one slot of a cluster (P28 to P30).

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::Fault;
use crate::clock::Instant;

/// How long the primary that a witness (a sentinel or cluster member) has named is trusted, counted from when the query
/// was sent (P28).
pub(crate) const CONFIRMED_FOR: Duration = Duration::from_secs(2);

/// Identifies the primary that a node's sentinels or cluster members are asked for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Locator {
    /// The primary that the sentinels monitor under this name.
    Service(Arc<str>),
    /// The primary that owns this slot of a cluster.
    Slot(u16),
}

/// The address of a server.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct HostPort {
    /// An IPv6 address has no brackets here.
    pub(crate) host: Arc<str>,
    pub(crate) port: u16,
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host.contains(':') {
            true => write!(f, "[{}]:{}", self.host, self.port),
            false => write!(f, "{}:{}", self.host, self.port),
        }
    }
}

/// One sentinel's history of the primary that it names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SentinelReport {
    /// A lower bound on how long the sentinel has named this server as the primary without interruption.
    pub(crate) tenure: Duration,
    /// The sentinel's `config-epoch` for the service.
    pub(crate) failovers: u64,
    /// The `run_id` of the process that the sentinel last saw at the primary's address.
    pub(crate) run_id: Option<Arc<str>>,
    /// The sentinel's `down-after-milliseconds` for the service.
    pub(crate) down_after: Option<Duration>,
}

/// The answer of one witness (a sentinel or cluster member) when it is asked for a node's primary.
#[derive(Clone, Debug)]
pub(crate) struct WitnessReply {
    /// The position of the witness in the URL's list of addresses.
    pub(crate) witness: usize,
    /// A clock reading from just before the query was sent.
    pub(crate) asked: Instant,
    pub(crate) primary: Result<HostPort, Fault>,
    /// The sentinel's history of the primary. `None` from a cluster member, and from a sentinel that does not report
    /// it.
    pub(crate) report: Option<SentinelReport>,
}

/// The last answer of a sentinel or cluster member, for the `check` command.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct WitnessState {
    pub(crate) name: Arc<str>,
    /// The primary that the witness named, or the fault of the query. `None` before the witness's first reply.
    pub(crate) primary: Option<Result<HostPort, Fault>>,
    /// See [`SentinelReport::down_after`].
    pub(crate) down_after: Option<Duration>,
}
