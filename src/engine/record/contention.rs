//! What a client knows about other clients that want the same lock, and how long it yields to them (P12).

use std::time::Duration;

use super::Membership;
use crate::clock::Instant;
use crate::proto::{ContenderId, Notification, RequestId};
use crate::quorum::backoff::fraction;
use crate::quorum::{Hint, Notifications, Quorum};

/// How long this knowledge, and the subscription, are kept after the last caller needed them. Clients that take
/// turns thus do not subscribe again for each turn.
const LINGER: Duration = Duration::from_millis(250);

pub(crate) struct Contention {
    membership: Membership,
    /// The notifications on the lock's own channel, for waiting without the queue or beside it (P33).
    notifications: Notifications,
    subscribed: bool,
    /// The number of other clients that wait, as the nodes last reported it.
    others: u32,
    /// The release whose replies reported that number.
    reported_by: RequestId,
    /// The name under which notifications refer to this client's last round.
    own_id: ContenderId,
    /// How long the lock was last left to other clients, and until when.
    gap: Duration,
    gap_end: Instant,
    /// How often another client has won since this one last held the lock.
    losses: u32,
    /// Whether this client has set a writer intent, which blocks new readers (P20).
    has_intent: bool,
    /// When a reader of this client was last granted the lock.
    reader_admitted: Instant,
    /// Since when no caller has needed this, or [`Instant::FAR`] while one does.
    idle_since: Instant,
}

impl Contention {
    pub(crate) fn new(quorum: Quorum, now: Instant) -> Box<Self> {
        let long_ago = Instant::from_nanos(0);
        Box::new(Contention {
            membership: Membership::new(now),
            notifications: Notifications::new(quorum),
            subscribed: false,
            others: 0,
            reported_by: 0,
            own_id: 0,
            gap: Duration::ZERO,
            gap_end: long_ago,
            losses: 0,
            has_intent: false,
            reader_admitted: long_ago,
            idle_since: long_ago,
        })
    }

    pub(crate) fn membership(&mut self) -> &mut Membership {
        &mut self.membership
    }

    pub(crate) fn has_place(&self) -> bool {
        self.membership.has_place()
    }

    /// A caller needs this, so it does not expire.
    pub(crate) fn keep(&mut self) {
        self.idle_since = Instant::FAR;
    }

    /// It is this client's turn on `node`. Returns how long it yields to the clients that listen outside the queue.
    pub(crate) fn on_turn(
        &mut self,
        node: usize,
        listeners: u32,
        rtt: Duration,
        jitter: u64,
    ) -> Duration {
        self.others = self.without_us(node, listeners);
        match self.has_rivals() {
            true => rtt + self.delay(rtt, jitter),
            false => Duration::ZERO,
        }
    }

    /// Returns whether there was a subscription, which the nodes must now be told to end.
    pub(crate) fn unsubscribe(&mut self, quorum: Quorum) -> bool {
        self.notifications = Notifications::new(quorum);
        std::mem::take(&mut self.subscribed)
    }

    /// Whether clients outside the queue are known to wait for the lock.
    pub(crate) fn has_rivals(&self) -> bool {
        self.others > 0
    }

    pub(crate) fn is_subscribed(&self) -> bool {
        self.subscribed
    }

    /// Whether a quorum of nodes delivers notifications.
    pub(crate) fn is_listening(&self) -> bool {
        self.notifications.is_live()
    }

    /// Whether a quorum has reported a release since the last round began.
    pub(crate) fn was_released(&self) -> bool {
        self.notifications.is_due()
    }

    pub(crate) fn has_intent(&self) -> bool {
        self.has_intent
    }

    pub(crate) fn admitted_reader_after(&self, time: Instant) -> bool {
        self.reader_admitted > time
    }

    /// A round starts, which uses up the notifications so far. Returns whether others may want the lock.
    pub(crate) fn on_round_start(&mut self, name: ContenderId) -> bool {
        self.notifications.begin();
        self.own_id = name;
        self.subscribed || self.has_rivals() || self.membership.is_on()
    }

    /// `node` has refused a round. That is newer than its notifications so far.
    pub(crate) fn on_refusal(&mut self, node: usize) {
        self.notifications.refused(node);
    }

    pub(crate) fn on_granted(&mut self, is_reader: bool, now: Instant) {
        self.losses = 0;
        if is_reader {
            self.reader_admitted = now;
        } else {
            // The other callers now wait for a local holder, and need no notifications for that.
            self.idle_since = now;
        }
    }

    /// Another client holds the lock, so the last gap was long enough.
    pub(crate) fn on_rival_holds(&mut self) {
        self.gap = Duration::ZERO;
    }

    /// Another client was faster, and a caller waits for its release.
    pub(crate) fn on_race_lost(&mut self) {
        self.losses = self.losses.saturating_add(1);
    }

    /// A caller needs notifications. Returns whether the nodes have yet to be asked for them.
    pub(crate) fn subscribe(&mut self) -> bool {
        self.idle_since = Instant::FAR;
        self.on_rival_holds();
        !std::mem::replace(&mut self.subscribed, true)
    }

    pub(crate) fn on_subscribed(&mut self, node: usize) -> Option<Hint> {
        self.notifications.confirmed(node)
    }

    pub(crate) fn on_disconnect(&mut self, node: usize) {
        self.notifications.cut(node);
    }

    /// Counts a notification, and returns a hint once a quorum of nodes has reported the same.
    pub(crate) fn on_notification(
        &mut self,
        node: usize,
        notification: Notification,
    ) -> Option<Hint> {
        match notification {
            Notification::Released => self.notifications.freed(node),
            Notification::Crowd { listeners } => {
                self.others = self.without_us(node, listeners);
                None
            }
            // Notifications of our own grant may arrive late, when it is another client's turn.
            Notification::Taken { contender, .. } if contender == self.own_id => None,
            Notification::Taken { contender, left } => {
                self.notifications.taken(node, contender, left)
            }
        }
    }

    /// `node` has carried out our release `id` while so many clients listened. Not every node knows all of
    /// them, so the largest number for one release counts.
    pub(crate) fn on_released(&mut self, id: RequestId, node: usize, listeners: u32, now: Instant) {
        let others = self.without_us(node, listeners);
        self.others = match std::mem::replace(&mut self.reported_by, id) == id {
            true => self.others.max(others),
            false => others,
        };
        self.refresh(now);
    }

    fn without_us(&self, node: usize, listeners: u32) -> u32 {
        listeners.saturating_sub(self.notifications.hears(node).into())
    }

    pub(crate) fn set_intent(&mut self) {
        self.has_intent = true;
        self.idle_since = Instant::FAR;
    }

    /// Returns whether there was a writer intent.
    pub(crate) fn clear_intent(&mut self) -> bool {
        std::mem::take(&mut self.has_intent)
    }

    /// A random delay before a try, which gives every contender the chance to be first.
    pub(crate) fn delay(&self, rtt: Duration, jitter: u64) -> Duration {
        fraction(contention_window(self.others, self.losses, rtt), jitter)
    }

    /// How long a caller leaves the free lock to other clients before it tries.
    ///
    /// They hear of a release later than the client that made it, and those further from the nodes would never
    /// be in time. So while no other client gets the lock, the gap doubles now and then, up to `longest`, and
    /// takes at most a fifth of the time.
    pub(crate) fn yield_for(
        &mut self,
        rtt: Duration,
        longest: Duration,
        jitter: u64,
        now: Instant,
    ) -> Duration {
        let usual = rtt + self.delay(rtt, jitter);
        let gap = (self.gap * 2).min(longest).max(usual);
        let already_free = now.since(std::mem::replace(&mut self.idle_since, Instant::FAR));
        if already_free >= gap || now.since(self.gap_end) < gap * 4 {
            return usual;
        }
        (self.gap, self.gap_end) = (gap, now.after(gap));
        usual.max(gap - already_free)
    }

    /// The last caller has left, so the time to expiry starts.
    pub(crate) fn on_queue_empty(&mut self, now: Instant) {
        if self.idle_since == Instant::FAR {
            self.idle_since = now;
        }
    }

    /// Restarts the time to expiry, if it is running.
    pub(crate) fn refresh(&mut self, now: Instant) {
        if self.idle_since < Instant::FAR {
            self.idle_since = now;
        }
    }

    pub(crate) fn expires(&self) -> Instant {
        self.idle_since.after(LINGER)
    }
}

/// The window over which contenders spread their tries: one round trip for each of them, and at least two. A
/// client that has lost often draws from a shorter window, so it is served eventually.
///
/// The number of contenders comes from the nodes. Subscribers that never ask would keep everybody else from a
/// free lock, so the window has an upper bound, which is above what real crowds need.
fn contention_window(others: u32, losses: u32, rtt: Duration) -> Duration {
    let all = others.saturating_add(1).max(2);
    let aged = u64::from(all) * u64::from(all) / (u64::from(all) + u64::from(losses));
    let window = rtt * u32::try_from(aged.max(1)).unwrap_or(u32::MAX);
    window.min(MAX_WINDOW.max(rtt * MAX_WINDOW_ROUNDS))
}

/// The bound is the time after which notifications are taken for lost, unless this many rounds take longer.
const MAX_WINDOW: Duration = Duration::from_secs(2);
const MAX_WINDOW_ROUNDS: u32 = 64;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn window_fits_all_contenders_and_shrinks_with_losses() {
        let rtt = Duration::from_millis(1);
        let turns = |others, losses| contention_window(others, losses, rtt).as_millis();
        assert_eq!((turns(0, 0), turns(1, 0), turns(7, 0)), (2, 2, 8));
        assert_eq!((turns(7, 8), turns(7, 24), turns(7, u32::MAX)), (4, 2, 1));
    }

    #[test]
    fn window_is_bounded_for_any_number_of_listeners() {
        let rtt = Duration::from_millis(1);
        assert_eq!(contention_window(u32::MAX, 0, rtt), Duration::from_secs(2));
        // With slow rounds a crowd still needs its turns.
        assert_eq!(contention_window(u32::MAX, 0, rtt * 200), rtt * 200 * 64);
        assert_eq!(contention_window(29, 0, rtt * 200), rtt * 200 * 30);
    }
}
