//! What callers ask of the engine, and the claim that a granted lock comes as.

use std::any::Any;
use std::num::NonZeroU64;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};

use super::Hold;
use super::pools::{Demand, Registry};
use super::spec::Spec;
use crate::clock::Instant;
use crate::error::{AcquireError, ExtendError, Loss, ReleaseError};
use crate::proto::{AdminOp, Head, NodeStatus, OwnerToken, Reply};
use crate::quorum::{FencingToken, Timing, Wait};

/// Names one call of `acquire`.
pub(crate) type WaiterId = NonZeroU64;

/// Names one holder's part of a lease: a lease may have several holders in turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct HoldId {
    /// The request that granted the lease.
    pub(crate) grant: u64,
    /// How many holders it has had before.
    pub(crate) holder: u32,
}

/// What proves that a lease is ours, to whoever takes it over.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Secret {
    pub(crate) owner: OwnerToken,
    /// No secret, but it belongs to the lease.
    pub(crate) token: FencingToken,
}

pub(crate) enum Command {
    Acquire(Acquire),
    /// Several at once, so that one write to each node carries them.
    AcquireAll(Vec<Acquire>),
    /// A part of a set: the set is complete.
    Join(Join),
    /// The caller is gone.
    Cancel(WaiterId),
    /// The holder lets go. Without a reply nobody waits for the outcome.
    Release {
        hold: HoldId,
        reply: Option<oneshot::Sender<Result<(), ReleaseError>>>,
    },
    /// Whoever has the ticket of this lease keeps it: the caller who took it over has gone.
    Detach(HoldId),
    /// The holder asks for an extension, by `timing` where it names another TTL.
    Extend {
        hold: HoldId,
        timing: Option<Timing>,
        reply: oneshot::Sender<Result<(), ExtendError>>,
    },
    /// The holder lets others share the lock from now on.
    Downgrade {
        hold: HoldId,
        reply: oneshot::Sender<Result<(), ExtendError>>,
    },
    /// The holder asks for what proves the lease. With `detach` it lets go without a release.
    Secret {
        hold: HoldId,
        detach: bool,
        reply: oneshot::Sender<Secret>,
    },
    /// The holder wants to know when less than `before` is left of the validity, or nothing.
    Warn {
        hold: HoldId,
        before: Duration,
        reply: oneshot::Sender<()>,
    },
    /// A caller wants to be woken at this moment.
    Alarm {
        at: Instant,
        reply: oneshot::Sender<()>,
    },
    /// What is known of the nodes, without asking them.
    Nodes(oneshot::Sender<Vec<NodeStatus>>),
    /// What an operator asks of one node.
    Query {
        node: usize,
        admin_op: AdminOp,
        reply: oneshot::Sender<Reply>,
    },
    /// Release everything, refuse what comes, and end. The reply is the number of releases that no
    /// quorum has confirmed.
    Close(oneshot::Sender<usize>),
}

/// A call of `acquire`.
pub(crate) struct Acquire {
    pub(crate) id: WaiterId,
    pub(crate) spec: Spec,
    pub(crate) wait: Wait,
    pub(crate) kind: AcquireKind,
    pub(crate) handle: WeakHandle,
    pub(crate) reply: AcquireReply,
}

/// What a call of `acquire` is to bring.
#[derive(Clone)]
pub(crate) enum AcquireKind {
    Single,
    /// This very lease, which is taken over, instead of a new one.
    Adopt(Arc<Secret>),
    /// A set. Its parts have owner tokens that begin alike, so that a split vote falls to the same
    /// contender in each of them.
    All(Arc<Head>),
    /// One of a group of requests, of which only as many are granted as the demand says.
    Any(Arc<Demand>),
}

impl AcquireKind {
    pub(super) fn adopts(&self) -> Option<&Secret> {
        match self {
            AcquireKind::Adopt(secret) => Some(secret),
            _ => None,
        }
    }

    /// Whether the caller has been given what it wants by another call.
    pub(super) fn is_served(&self) -> bool {
        matches!(self, AcquireKind::Any(demand) if demand.is_met())
    }

    pub(super) fn serve(&self) {
        if let AcquireKind::Any(demand) = self {
            demand.remove();
        }
    }
}

/// A held lock becomes a part of a complete set. The reply is its new claim; none comes where the lock
/// is lost, or a quorum does not take the token.
pub(crate) struct Join {
    pub(crate) hold: HoldId,
    /// The terms on which the set is held.
    pub(crate) spec: Spec,
    /// The token of the whole set: that of this part, or a larger one.
    pub(crate) token: FencingToken,
    pub(crate) handle: WeakHandle,
    pub(crate) reply: oneshot::Sender<Claim>,
}

/// Boxed, since every call that waits keeps room for its answer.
pub(crate) type AcquireReply = oneshot::Sender<Result<Box<Acquired>, AcquireError>>;

/// A lock that was granted, and how.
pub(crate) struct Acquired {
    pub(crate) claim: Claim,
    /// How many rounds it took: none where the lock was handed on inside the client.
    pub(crate) rounds: u32,
    /// How many nodes had granted by then.
    pub(crate) votes: usize,
    pub(crate) waited: Duration,
}

/// The callers' end of an engine. Every guard has a clone, so it is one word.
#[derive(Clone)]
pub(crate) struct Handle(Arc<Channel>);

/// What the engine's driver wants to be dropped when the callers have gone.
pub(crate) type Last = Option<Box<dyn Any + Send + Sync>>;

struct Channel {
    commands: mpsc::UnboundedSender<Command>,
    waiters: AtomicU64,
    process: u32,
    registry: Registry,
    /// Dropped last, when the engine can know that nobody is left.
    _last: Last,
}

impl Drop for Channel {
    /// In a forked child there is no engine to wake: the descriptor for that may be another file's by now.
    fn drop(&mut self) {
        if self.process != std::process::id() {
            let (nobody, _) = mpsc::unbounded_channel();
            std::mem::forget(std::mem::replace(&mut self.commands, nobody));
        }
    }
}

impl Handle {
    pub(crate) fn new(commands: mpsc::UnboundedSender<Command>, last: Last) -> Self {
        Handle(Arc::new(Channel {
            commands,
            waiters: AtomicU64::new(1),
            process: std::process::id(),
            registry: Registry::default(),
            _last: last,
        }))
    }

    pub(crate) fn new_waiter(&self) -> WaiterId {
        let number = self.0.waiters.fetch_add(1, Ordering::Relaxed);
        NonZeroU64::new(number).unwrap_or(NonZeroU64::MIN)
    }

    /// The value that the callers of this engine share under `key`. The first of them creates it.
    pub(crate) fn shared<T: Any + Send + Sync>(&self, key: u64, new: impl FnOnce() -> T) -> Arc<T> {
        self.0.registry.get_or_insert(key, new)
    }

    /// Whether both lead to the same engine.
    pub(crate) fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// Puts a command into the engine's queue, and does nothing else. `false` when the engine has
    /// ended, or lives in another process: a forked child has no thread but the one that forked.
    pub(crate) fn send(&self, command: Command) -> bool {
        self.is_of_this_process() && self.0.commands.send(command).is_ok()
    }

    pub(crate) fn is_of_this_process(&self) -> bool {
        self.0.process == std::process::id()
    }

    pub(crate) fn downgrade(&self) -> WeakHandle {
        WeakHandle(Arc::downgrade(&self.0))
    }

    /// Whether the engine has ended.
    pub(crate) fn is_closed(&self) -> bool {
        self.0.commands.is_closed()
    }
}

/// A handle that keeps no engine alive. The engine stores only these, and upgrades one to deliver a claim.
#[derive(Clone)]
pub(crate) struct WeakHandle(Weak<Channel>);

impl WeakHandle {
    /// As [`Handle::send`].
    pub(crate) fn send(&self, command: Command) -> bool {
        self.upgrade().is_some_and(|handle| handle.send(command))
    }

    /// `None` when no caller is left.
    pub(super) fn upgrade(&self) -> Option<Handle> {
        self.0.upgrade().map(Handle)
    }
}

/// A granted lock on its way to its holder, and then in the guard. Dropping it releases the lock.
#[must_use]
pub(crate) struct Claim {
    pub(crate) id: HoldId,
    pub(crate) token: FencingToken,
    pub(crate) hold: Arc<Hold>,
    pub(super) handle: Handle,
    /// Dropping it does nothing more: a command has said what becomes of the lease.
    pub(super) spent: bool,
    /// It was taken over with a ticket, and is still on its way: dropping it leaves the lease to
    /// whoever has the ticket.
    pub(super) leaves: bool,
}

impl Claim {
    /// Asks the engine for something about this hold. `false` when there is no engine any more.
    pub(crate) fn send(&self, command: Command) -> bool {
        self.handle.send(command)
    }

    /// It has come to its caller.
    pub(crate) fn arrived(&mut self) {
        self.leaves = false;
    }

    /// Makes the lock a part of a complete set, held as `spec` says and under the set's `token`. Comes to
    /// nothing where the lock is lost, or a quorum does not take the token; then it is released.
    pub(crate) fn join(self, spec: Spec, token: FencingToken) -> oneshot::Receiver<Claim> {
        let (reply, joined) = oneshot::channel();
        let join = Join {
            hold: self.id,
            spec,
            token,
            handle: self.handle.downgrade(),
            reply,
        };
        self.end(Command::Join(join));
        joined
    }

    /// For whoever only looks at the hold.
    pub(crate) fn look(&self) -> WeakClaim {
        WeakClaim {
            id: self.id,
            hold: Arc::clone(&self.hold),
            handle: self.handle.downgrade(),
        }
    }

    /// Ends the claim by `command`, which says how. `false` when there is no engine any more.
    pub(crate) fn end(mut self, command: Command) -> bool {
        self.spent = true;
        self.handle.send(command)
    }
}

/// A look at a hold, and a way to its engine. Keeps neither alive.
#[derive(Clone)]
pub(crate) struct WeakClaim {
    pub(crate) id: HoldId,
    pub(crate) hold: Arc<Hold>,
    pub(crate) handle: WeakHandle,
}

impl Drop for Claim {
    fn drop(&mut self) {
        // In a forked child the lease is the parent's.
        if self.spent || !self.handle.is_of_this_process() {
            return;
        }
        let (hold, reply) = (self.id, None);
        let (loss, command) = match self.leaves {
            true => (Loss::Detached, Command::Detach(hold)),
            false => (Loss::Released, Command::Release { hold, reply }),
        };
        self.hold.end(loss);
        self.handle.send(command);
    }
}
