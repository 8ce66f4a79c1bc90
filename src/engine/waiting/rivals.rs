//! The clients that wait for a lock outside the nodes' queue, and how long this client yields to them (P12).

use std::time::Duration;

use crate::clock::Instant;
use crate::proto::RequestId;
use crate::quorum::backoff::fraction;

#[derive(Default)]
#[cfg_attr(test, derive(Clone, Hash))]
pub(super) struct Rivals {
    /// The number of rivals, as the nodes last reported it.
    count: u32,
    /// The id of the release whose replies reported `count`.
    reported_by: RequestId,
    /// The length of the last gap, a longer delay in which this client left the lock to its rivals. `gap_end` is when
    /// that gap ended.
    gap: Duration,
    gap_end: Instant,
    /// How often another client has won the lock since this client last held it.
    losses: u32,
}

impl Rivals {
    pub(super) fn exist(&self) -> bool {
        self.count > 0
    }

    pub(super) fn set(&mut self, count: u32) {
        self.count = count;
    }

    /// Records the number of rivals from a node's reply to this client's `release`. A node may not know of every rival,
    /// so the largest number among the replies to one release is kept.
    pub(super) fn report(&mut self, release: RequestId, count: u32) {
        self.count = match std::mem::replace(&mut self.reported_by, release) == release {
            true => self.count.max(count),
            false => count,
        };
    }

    /// Resets the gap. Another client has taken the lock, so this client has yielded for long enough.
    pub(super) fn on_rival_holds(&mut self) {
        self.gap = Duration::ZERO;
    }

    pub(super) fn on_race_lost(&mut self) {
        self.losses = self.losses.saturating_add(1);
    }

    pub(super) fn on_race_won(&mut self) {
        self.losses = 0;
    }

    /// A random delay before a try, which gives every contender the chance to be first.
    pub(super) fn delay(&self, rtt: Duration, jitter: u64) -> Duration {
        fraction(contention_window(self.count, self.losses, rtt), jitter)
    }

    /// How long a caller yields to the rivals before it tries a lock that has been free for `free_for`. The rivals
    /// have had that time already.
    ///
    /// Rivals learn of a release later than the client that released, so a distant rival would always lose the race.
    /// This client therefore periodically waits for a longer gap. The gap doubles each time, up to `longest`, until
    /// another client gets the lock. Gaps take at most a fifth of the time.
    pub(super) fn yield_for(
        &mut self,
        free_for: Duration,
        rtt: Duration,
        longest: Duration,
        jitter: u64,
        now: Instant,
    ) -> Duration {
        let usual = rtt + self.delay(rtt, jitter);
        let gap = (self.gap * 2).min(longest).max(usual);
        if free_for >= gap || now.since(self.gap_end) < gap * 4 {
            return usual.saturating_sub(free_for);
        }
        (self.gap, self.gap_end) = (gap, now.after(gap));
        usual.max(gap - free_for)
    }
}

/// The window over which contenders spread their tries: one round trip for each of them, and at least two. A
/// client that has lost often draws from a shorter window, so it is served eventually.
///
/// The nodes report the number of subscribers, which may include connections that never try to acquire the lock. Many
/// such subscribers would make real contenders leave a free lock unused for a long time. So the window has an upper
/// bound, which is higher than real contention needs.
fn contention_window(others: u32, losses: u32, rtt: Duration) -> Duration {
    let all = others.saturating_add(1).max(2);
    let aged = u64::from(all) * u64::from(all) / (u64::from(all) + u64::from(losses));
    let window = rtt * u32::try_from(aged.max(1)).unwrap_or(u32::MAX);
    window.min(MAX_WINDOW.max(rtt * MAX_WINDOW_ROUNDS))
}

/// The upper bound of the window, which equals the time after which a notification is assumed lost. If
/// `MAX_WINDOW_ROUNDS` rounds take longer than this, their duration is the bound instead.
const MAX_WINDOW: Duration = Duration::from_secs(2);
const MAX_WINDOW_ROUNDS: u32 = 64;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_window_grows_with_waiting_clients_and_shrinks_with_lost_races() {
        let rtt = Duration::from_millis(1);
        let turns = |others, losses| contention_window(others, losses, rtt).as_millis();
        assert_eq!((turns(0, 0), turns(1, 0), turns(7, 0)), (2, 2, 8));
        assert_eq!((turns(7, 8), turns(7, 24), turns(7, u32::MAX)), (4, 2, 1));
    }

    #[test]
    fn backoff_window_is_bounded_for_any_number_of_waiting_clients() {
        let rtt = Duration::from_millis(1);
        assert_eq!(contention_window(u32::MAX, 0, rtt), Duration::from_secs(2));
        // With slow rounds the bound grows, so that many contenders still get a slot each.
        assert_eq!(contention_window(u32::MAX, 0, rtt * 200), rtt * 200 * 64);
        assert_eq!(contention_window(29, 0, rtt * 200), rtt * 200 * 30);
    }
}
