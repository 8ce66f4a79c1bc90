//! Decides when to check that a node's address still leads to the server of its connection, and what a check
//! shows (P31).
//!
//! A DNS name or a proxy may send new connections to a new server while existing ones stay on the old. The two servers
//! would then grant the same lock. The new one votes no earlier than `restart_delay` after the move, so a probe that
//! began at `t` and found the old server covers every lease that ends by `t + restart_delay`. A request for a longer
//! lease starts a probe, and its reply is held back for the result. A client in steady use probes ahead of need, and an
//! idle client not at all.

use std::collections::VecDeque;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use crate::clock::Instant;
use crate::proto::{Event, Fault, FaultKind, NodeIdentity, Op, Reply};
use crate::quorum::Drift;

/// The settings from which the intervals between checks follow.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CheckSettings {
    pub(crate) restart_delay: Duration,
    /// Whether a new server waits for `restart_delay`. If not, no interval is safe, and checks only end an overlap.
    pub(crate) is_guarded: bool,
    pub(crate) drift: Drift,
    /// The longest that a round for a lease with this TTL may take, if that is less than the client's node timeout.
    pub(crate) round_limit: fn(Duration) -> Duration,
}

/// The bounds of the interval between checks, while the client sends requests.
const MIN_INTERVAL: Duration = Duration::from_millis(250);
const MAX_INTERVAL: Duration = Duration::from_secs(15);

/// The longest interval after a check that has failed or hangs.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// The first interval between the checks of a duplicate node. It doubles up to `MAX_INTERVAL`.
const DUPLICATE_INTERVAL: Duration = Duration::from_secs(1);

/// On a server with replicas, which a failover can replace at any time, a probe covers the TTL divided by this number.
const PROBES_PER_TTL: u32 = 10;

/// The longest time for which a probe of such a server covers grants. A grant's own TTL is not a safe measure, because
/// the risk depends on the TTL of the previous holder, which may be far shorter.
const MAX_GRANT_COVER: Duration = Duration::from_secs(1);

/// How many probes in a row must find the same new server: as a rule, and if the address may lead to several. A
/// balancer that picks one of two servers at random passes the second test once in 65,000 times.
const CONFIRMATIONS: u32 = 3;
const CONFIRMATIONS_IF_AMBIGUOUS: u32 = 16;

/// After this many probes in a row have missed the connection's server, it is no longer among the address's servers.
const MAX_MISSES: u32 = 48;

/// How many of the node's former servers are remembered.
const MAX_FORMER: usize = 8;

/// What tells one server from another.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct ServerId {
    run_id: Option<Arc<str>>,
    marker: Option<Arc<str>>,
}

impl ServerId {
    pub(super) fn of(identity: &NodeIdentity) -> Self {
        ServerId {
            run_id: identity.run_id.clone(),
            marker: (!identity.is_provisional).then(|| Arc::clone(&identity.marker)),
        }
    }

    /// Where `INFO` is forbidden, the marker stands for the process.
    fn is_same_process(&self, other: &ServerId) -> bool {
        match (&self.run_id, &other.run_id) {
            (Some(ours), Some(theirs)) => ours == theirs,
            _ => self.marker == other.marker,
        }
    }
}

/// What a probe has shown.
pub(super) enum Finding {
    Same,
    /// It has reached another server, and a further probe must show whether the address still leads to the old one too.
    Unsure,
    Moved(Fault),
}

/// The checks of one node.
pub(super) struct AddressCheck {
    /// `None` if witnesses name the node's server.
    settings: Option<CheckSettings>,
    node_timeout: Duration,
    /// `None` while there is no connection.
    current: Option<Current>,
    former: VecDeque<ServerId>,
    /// Whether the address has been seen to lead to several servers, and whether that has been reported.
    is_ambiguous: bool,
    has_warned: bool,
    /// Until when successful extensions and grants wait for the probe.
    hold_until: Option<Instant>,
    held: VecDeque<Event>,
}

/// The state that ends with a connection.
struct Current {
    server: ServerId,
    /// Whether the server has replicas or was promoted from a replica.
    is_replicated: bool,
    /// When the latest check began. Making the connection counts as the first.
    started: Instant,
    status: Status,
    /// The TTL of a recent request, and the time before which such a request starts no check. It saves arithmetic.
    quiet: (Duration, Instant),
    /// Whether any probe has begun.
    has_probed: bool,
    /// The start of the latest check that has ended, or for which replies no longer wait.
    settled: Instant,
    /// The other server that the last probes have found, and how many of them in a row.
    stranger: Option<(ServerId, u32)>,
    misses: u32,
    /// For a duplicate node, which gets no requests that would start checks: the next check, and their interval.
    duplicate: Option<(Instant, Duration)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Status {
    Running,
    Passed,
    Failed { retry_at: Instant },
}

impl Current {
    /// Starts a check if the latest one began at least `interval` ago.
    fn start_after(&mut self, interval: Duration, now: Instant) -> bool {
        let due = match self.status {
            Status::Passed => self.started.after(interval),
            Status::Running => self.started.after(RETRY_INTERVAL),
            Status::Failed { retry_at } => {
                retry_at.max(self.started.after(interval.min(RETRY_INTERVAL)))
            }
        };
        if due <= now {
            (self.started, self.status, self.has_probed) = (now, Status::Running, true);
        }
        due <= now
    }
}

/// When to check. The methods that return `bool` say whether a probe must start.
impl AddressCheck {
    pub(super) fn new(settings: Option<CheckSettings>, node_timeout: Duration) -> Self {
        AddressCheck {
            settings,
            node_timeout,
            current: None,
            former: VecDeque::new(),
            is_ambiguous: false,
            has_warned: false,
            hold_until: None,
            held: VecDeque::new(),
        }
    }

    /// Records the identity of the server on a connection that was dialled at `dialled`.
    pub(super) fn on_identity(&mut self, identity: &NodeIdentity, dialled: Instant) {
        let current = self.current.get_or_insert_with(|| Current {
            server: ServerId::of(identity),
            is_replicated: false,
            started: dialled,
            status: Status::Passed,
            quiet: (Duration::ZERO, dialled),
            has_probed: false,
            settled: dialled,
            stranger: None,
            misses: 0,
            duplicate: None,
        });
        current.server = ServerId::of(identity);
        current.is_replicated |= identity.replicated;
    }

    pub(super) fn on_disconnected(&mut self, why: &Fault) {
        self.fail_held(why);
        (self.current, self.hold_until) = (None, None);
    }

    /// Called for each request that is sent. `handshake` is how long the last handshake took.
    pub(super) fn on_request(&mut self, op: &Op, handshake: Duration, now: Instant) -> bool {
        let (Some(settings), Some(current)) = (&self.settings, &mut self.current) else {
            return false;
        };
        let may_skip = current.status == Status::Passed && !current.is_replicated;
        if may_skip && now < current.started.after(MIN_INTERVAL) {
            return false;
        }
        let (ttl, is_grant) = match (op, op.grant_ttl_millis()) {
            (Op::Extend { ttl_millis, .. }, _) => (Duration::from_millis(*ttl_millis), false),
            (_, Some(ttl_millis)) => (Duration::from_millis(ttl_millis), true),
            _ => {
                return current.start_after(
                    settings.restart_delay.clamp(RETRY_INTERVAL, MAX_INTERVAL),
                    now,
                );
            }
        };
        if may_skip && ttl == current.quiet.0 && now < current.quiet.1 {
            return false;
        }
        let mut cover = settings.cover(ttl);
        let mut interval = (cover / 2).min(MAX_INTERVAL);
        current.quiet = (ttl, current.started.after(interval));
        if current.is_replicated {
            let longest = if is_grant {
                MAX_GRANT_COVER
            } else if current.has_probed {
                cover
            } else {
                // The handshake itself covers only grants.
                Duration::ZERO
            };
            cover = cover.min(longest).min(ttl / PROBES_PER_TTL);
            interval = interval.min(cover);
        }
        // A round must still succeed if the probe hangs, and so must the one that attaches a lease by extending it.
        // Half of its time is left for a second trip, unless a distant server's handshake needs more and fits.
        let round = (settings.round_limit)(ttl).min(self.node_timeout);
        let needed = Some(handshake + handshake / 8).filter(|needed| *needed < round - round / 8);
        let mut patience = needed.unwrap_or_default().max(round / 2);
        if current.is_replicated && !is_grant {
            patience = self.node_timeout;
        }
        if current.started.after(patience) <= now {
            current.settled = current.started;
        }
        let starts = current.start_after(interval, now);
        let until = current.started.after(patience);
        if let Some(hold_until) = &mut self.hold_until {
            *hold_until = now.after(patience).min(*hold_until);
        } else if current.status == Status::Running
            && now.since(current.settled) >= cover
            && now < until
        {
            self.hold_until = Some(until);
        }
        starts
    }

    /// Called when the server has reported its first replica. That report arrives just before the reply to an extension
    /// or a grant, which is held back for a probe.
    pub(super) fn on_first_replica(&mut self, now: Instant) -> bool {
        let (Some(_), Some(current)) = (&self.settings, &mut self.current) else {
            return false;
        };
        current.is_replicated = true;
        self.hold_until
            .get_or_insert(now.after(self.node_timeout / 2));
        current.start_after(Duration::ZERO, now)
    }

    pub(super) fn set_duplicate(&mut self, is_duplicate: bool, now: Instant) {
        if let (Some(_), Some(current)) = (&self.settings, &mut self.current) {
            let first = (now.after(DUPLICATE_INTERVAL), DUPLICATE_INTERVAL);
            current.duplicate = is_duplicate.then(|| current.duplicate.unwrap_or(first));
        }
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        let duplicate = self.current.as_ref()?.duplicate.map(|(due, _)| due);
        self.hold_until.into_iter().chain(duplicate).min()
    }

    pub(super) fn handle_timeout(&mut self, now: Instant) -> bool {
        if self.hold_until.is_some_and(|until| until <= now) {
            self.end_hold();
        }
        let Some(current) = &mut self.current else {
            return false;
        };
        let Some((_, interval)) = current.duplicate.filter(|(due, _)| *due <= now) else {
            return false;
        };
        let interval = (interval * 2).min(MAX_INTERVAL);
        current.duplicate = Some((now.after(interval), interval));
        current.start_after(Duration::ZERO, now)
    }

    pub(super) fn is_checking(&self) -> bool {
        self.current
            .as_ref()
            .is_some_and(|current| current.status == Status::Running)
    }
}

impl CheckSettings {
    /// For how long after its start a probe covers the requests for leases with this TTL.
    fn cover(&self, ttl: Duration) -> Duration {
        if !self.is_guarded {
            return self.restart_delay.max(2 * RETRY_INTERVAL);
        }
        let spare = self.restart_delay.saturating_sub(ttl);
        spare.saturating_sub(self.drift.allowance(spare))
    }
}

/// The results of probes.
impl AddressCheck {
    /// Judges a probe that began at `started`, and has reached the primary `found`.
    pub(super) fn judge(&mut self, found: ServerId, started: Instant, now: Instant) -> Finding {
        let Some(current) = &mut self.current else {
            return Finding::Same;
        };
        let previous = current.stranger.take();
        if current.server.is_same_process(&found) {
            self.is_ambiguous |= previous.is_some();
            current.misses = 0;
            self.settle(started, Status::Passed);
            return Finding::Same;
        }
        let streak = match previous {
            Some((stranger, streak)) if stranger.is_same_process(&found) => streak + 1,
            previous => {
                self.is_ambiguous |= previous.is_some();
                1
            }
        };
        // A failover is expected, and slow probes would leave the client on the old server for too long. If such a
        // switch was needless, the former server turns up again, and the client then stays where it is.
        let needed = if self.is_ambiguous || self.former.contains(&found) {
            CONFIRMATIONS_IF_AMBIGUOUS
        } else if current.is_replicated || now.since(started) > self.node_timeout / 8 {
            1
        } else {
            CONFIRMATIONS
        };
        current.misses += 1;
        if streak < needed && current.misses < MAX_MISSES {
            (current.stranger, current.status) = (Some((found, streak)), Status::Running);
            return Finding::Unsure;
        }
        self.is_ambiguous &= streak < needed;
        self.former.truncate(MAX_FORMER - 1);
        self.former.push_front(current.server.clone());
        Finding::Moved(moved())
    }

    /// Records that the probe which began at `started` has failed.
    pub(super) fn on_failure(&mut self, started: Instant, retry_at: Instant) {
        self.settle(started, Status::Failed { retry_at });
    }

    fn settle(&mut self, started: Instant, status: Status) {
        if let Some(current) = self
            .current
            .as_mut()
            .filter(|current| started >= current.started)
        {
            (current.started, current.settled, current.status) = (started, started, status);
            self.end_hold();
        }
    }

    pub(super) fn poll_ambiguity(&mut self) -> bool {
        self.is_ambiguous && !mem::replace(&mut self.has_warned, true)
    }
}

/// The replies that wait for a probe.
impl AddressCheck {
    /// Takes the next of `events` that need not wait. Replies whose wait has ended go first.
    pub(super) fn next_event(&mut self, events: &mut VecDeque<Event>) -> Option<Event> {
        if self.hold_until.is_none() {
            return self.held.pop_front().or_else(|| events.pop_front());
        }
        loop {
            let event = events.pop_front()?;
            if !is_success(&event) {
                if event == Event::Wiped {
                    // The held replies are from before the loss of data, so they must not count.
                    self.fail_held(&FaultKind::Restarting.into());
                }
                return Some(event);
            }
            self.held.push_back(event);
        }
    }

    /// Lets the replies pass, unless the last probe that succeeded has found a new server.
    fn end_hold(&mut self) {
        self.hold_until = None;
        if !self.is_ambiguous
            && self
                .current
                .as_ref()
                .is_some_and(|current| current.stranger.is_some())
        {
            self.fail_held(&moved());
        }
    }

    fn fail_held(&mut self, why: &Fault) {
        for event in &mut self.held {
            if let Event::Reply { reply, .. } = event {
                *reply = Reply::Failed(why.clone());
            }
        }
    }
}

fn is_success(event: &Event) -> bool {
    use Reply::{Granted, Renewed, Restored};
    matches!(
        event,
        Event::Reply {
            reply: Granted { .. } | Renewed | Restored,
            ..
        }
    )
}

/// The fault of a request to a server that has lost its address. As after an idle connection was dropped, a single try
/// is worth repeating.
fn moved() -> Fault {
    Fault::new(
        FaultKind::NotServing,
        "the address now leads to another server",
    )
    .after_idle()
}
