//! What the client saw when it lost a lock.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::{Failures, Loss, Overload};
use crate::proto::Fault;

/// What the client saw when it lost a lock: the nodes that were down, a refused password, its own pause, and so on.
///
/// A [`Loss`] says how the hold ended, and is for code. This says why, and is for people, so its text may change. It is
/// also the field `cause` of the warning `lock lost` in the log. Get it from [`Guard::loss_cause`].
///
/// [`Guard::loss_cause`]: crate::Guard::loss_cause
#[derive(Clone)]
pub struct LossCause(Arc<Observed>);

/// The evidence behind a [`LossCause`].
pub(crate) enum Observed {
    /// The `failed` nodes have left fewer than `needed` of all `nodes`.
    Nodes {
        failed: Vec<(Arc<str>, Fault)>,
        nodes: usize,
        needed: usize,
    },
    /// The client's thread ran this much later than its timers were due.
    Paused(Duration),
    /// Only the holder extends this lease, and it has not asked in time.
    NotRequested,
    /// The extensions of this many held locks took all capacity.
    Overloaded { held: usize },
    /// These nodes have restarted or lost their data since the last extension.
    DataLoss(Vec<Arc<str>>),
    /// The key is missing, and `node` evicts keys under `policy`. `has_evicted` is false if it had evicted none when the
    /// client connected.
    Eviction {
        node: Arc<str>,
        policy: Arc<str>,
        has_evicted: bool,
    },
    /// A node has the tombstone of a forced release, or this client has made one.
    Forced,
    /// This client has released the ticket that the holder had attached.
    TicketReleased,
    /// The key is missing, and nothing else explains that.
    Deleted,
    /// Another lock of the same set was lost.
    Set,
    /// The loss's own text is the whole cause.
    Plain(Loss),
}

/// The class of a [`LossCause`], by which the command chooses its advice.
#[cfg(feature = "_command")]
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LossKind {
    /// Nodes were down, silent or without a vote.
    Outage,
    /// Nodes answered too late.
    Slow,
    /// Nodes refuse this client or its writes until an operator acts.
    Refused,
    /// A connection pooler did not answer.
    Pool,
    /// This process did not run.
    Paused,
    /// This client holds too many locks.
    Overloaded,
    /// The lease did not end for lack of time.
    Other,
}

impl LossCause {
    /// Whether the lock was only given up because another lock of its set was lost.
    pub(crate) fn is_secondary(&self) -> bool {
        matches!(*self.0, Observed::Set)
    }

    /// For the command, which fits its advice to the cause.
    #[cfg(feature = "_command")]
    #[doc(hidden)]
    #[must_use]
    pub fn kind(&self) -> LossKind {
        use crate::proto::{Cause, FaultKind};
        let kind_of = |fault: &Fault| match (fault.kind(), fault.known_cause()) {
            _ if fault.is_behind_pooler() => LossKind::Pool,
            (FaultKind::Overloaded, _) | (_, Some(Cause::Latency(_))) => LossKind::Slow,
            (FaultKind::OutOfMemory | FaultKind::Misconfigured, _)
            | (_, Some(Cause::ReadOnlyServer)) => LossKind::Refused,
            (kind, _) if kind.is_permanent() => LossKind::Refused,
            _ => LossKind::Outage,
        };
        match &*self.0 {
            Observed::Nodes {
                failed,
                nodes,
                needed,
            } => {
                // A class counts if its nodes alone have cost the quorum.
                let count = |kind| failed.iter().filter(|(_, it)| kind_of(it) == kind).count();
                let mut kinds = [LossKind::Refused, LossKind::Pool, LossKind::Slow].into_iter();
                let decisive = kinds.find(|&kind| count(kind) + needed > *nodes);
                decisive.unwrap_or(LossKind::Outage)
            }
            Observed::Paused(_) => LossKind::Paused,
            Observed::Overloaded { .. } => LossKind::Overloaded,
            _ => LossKind::Other,
        }
    }
}

impl From<Observed> for LossCause {
    fn from(observed: Observed) -> Self {
        LossCause(Arc::new(observed))
    }
}

impl fmt::Display for LossCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &*self.0 {
            Observed::Nodes {
                failed,
                nodes,
                needed,
            } => {
                let failed = failed.iter().map(|(node, fault)| (&**node, fault));
                Failures::new(failed, *nodes, *needed).fmt(f)
            }
            Observed::Paused(span) => write!(
                f,
                "this process was paused, or got no CPU, for at least {span:.1?}"
            ),
            Observed::NotRequested => {
                f.write_str("auto_extend is off, and the holder did not call `extend` in time")
            }
            &Observed::Overloaded { held } => Overload::Extensions { held }.fmt(f),
            Observed::DataLoss(nodes) => write!(
                f,
                "{} restarted or lost data, and the key was not restored in time",
                nodes.join(", ")
            ),
            // A server does not tell which keys it has evicted.
            Observed::Eviction {
                node,
                policy,
                has_evicted,
            } => {
                let (what, condition) = if *has_evicted {
                    ("probably evicted", "")
                } else {
                    ("evicted or deleted", "if its memory is full, ")
                };
                write!(
                    f,
                    "its key was {what}: {node} has maxmemory-policy {policy}; {condition}give the locks a server \
                     with noeviction"
                )
            }
            Observed::Forced => f.write_str("it was released by force"),
            Observed::TicketReleased => f.write_str("this client released its ticket"),
            Observed::Deleted => f.write_str("its key was deleted, by hand or by another client"),
            Observed::Set => f.write_str("another lock of its set was lost"),
            Observed::Plain(loss) => loss.fmt(f),
        }
    }
}

/// The same text as `Display`, so that an error returned from `main` can be read.
impl fmt::Debug for LossCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl std::error::Error for LossCause {}
