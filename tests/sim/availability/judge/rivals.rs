//! When other callers may have had their keys on a node.

use std::time::Duration;

use super::obstacles::{Obstacle, cause};
use super::{Cause, Judge};
use crate::availability::history::{Call, End, Hold, NEVER, Outcome, Period, overlap};
use crate::availability::secs;
use crate::common::ms;

impl Judge<'_> {
    /// When `node` may have refused `call` because of another caller.
    pub(super) fn rivals(&self, call: &Call, node: usize) -> Vec<Obstacle> {
        let calls = self.history.calls.iter();
        let calls = calls.filter(|other| other.lock == call.lock && !std::ptr::eq(*other, call));
        let holds = self.history.holds.iter();
        let holds = holds.filter(|hold| hold.lock == call.lock && !call.has_begun(hold));
        let absent: Vec<_> = calls
            .clone()
            .filter(|other| self.may_miss_turn(other))
            .collect();
        let with_handover = |taken: Period| {
            let mut handover = self.settings.round_trip * 4;
            // settings.md#waiting-for-a-lock: A free lock is taken within 2 s, however many waiters are dead or paused
            if absent.iter().any(|waiter| waiter.period.start <= taken.end) {
                handover = (handover + secs(2)).saturating_sub(self.reaction());
            }
            (taken.start..taken.end + handover, Cause::Held)
        };
        self.keys(node, holds, calls)
            .into_iter()
            .map(with_handover)
            .collect()
    }

    pub(super) fn meets_rival(&self, call: &Call) -> bool {
        (0..self.settings.nodes).any(|node| cause(&self.rivals(call, node), &call.period).is_some())
    }

    /// Whether `call` may have had a place in the queue while its process was dead, paused or cut off.
    pub(super) fn may_miss_turn(&self, call: &Call) -> bool {
        let is_hindered =
            |node| cause(&self.link(call.process, node, ms(0)), &call.period).is_some();
        // The call of a killed process ends just before its freeze begins.
        let is_dead = call.outcome == Outcome::Unanswered;
        !call.wait.is_zero() && (is_dead || (0..self.settings.nodes).any(is_hindered))
    }

    /// On how many nodes these holds and calls may have had a key at the time `at`.
    pub(super) fn count_keys<'a>(
        &self,
        at: Duration,
        holds: impl Iterator<Item = &'a Hold> + Clone,
        calls: impl Iterator<Item = &'a Call> + Clone,
    ) -> usize {
        // A release or a rollback may still be on its way.
        let lately = at.saturating_sub(self.settings.round_trip * 2)..at;
        // internals/protocol.md#p32-clients-take-turns-in-a-queue-that-is-only-a-hint: reserves the lock for its *turn*
        let is_asking = calls.clone().any(|call| {
            overlap(&call.period, &lately) || call.period.start <= at && self.may_miss_turn(call)
        });
        let has_key = |&node: &usize| {
            is_asking
                || self
                    .keys(node, holds.clone(), calls.clone())
                    .iter()
                    .any(|key| overlap(key, &lately))
        };
        (0..self.settings.nodes).filter(has_key).count()
    }

    /// When `node` may have had a key of these holds and calls. A caller that only waits has none.
    fn keys<'a>(
        &self,
        node: usize,
        holds: impl Iterator<Item = &'a Hold>,
        calls: impl Iterator<Item = &'a Call>,
    ) -> Vec<Period> {
        let settings = self.settings;
        let expiry = settings.on_slowest_clock(settings.lease()) + settings.round_trip;
        // guarantees.md#when-a-call-fails-or-a-lock-is-lost: keys that a dead or disconnected holder left, for up to their `ttl`
        let left_behind = |process, used: Period| {
            let used = used.start..used.end + settings.round_trip;
            let link = self.link(process, node, ms(0));
            let met = link.iter().filter(|(outage, _)| overlap(outage, &used));
            // A request that is held up arrives when the outage ends, unless the process was the obstacle.
            let arrival = |(outage, cause): &Obstacle| {
                if *cause == Cause::Paused || outage.end >= NEVER {
                    used.end
                } else {
                    outage.end
                }
            };
            met.map(|obstacle| {
                obstacle
                    .0
                    .start
                    .max(used.start)
                    .saturating_sub(settings.node_timeout())
                    ..arrival(obstacle) + expiry
            })
            .collect::<Vec<_>>()
        };
        let mut taken = Vec::new();
        for hold in holds {
            let Period { start, end } = hold.period;
            let (last_request, lingers) = match hold.end {
                End::Released { began, .. } if self.is_connected(hold.process, node, began) => {
                    (began, ms(0))
                }
                _ => (end, expiry),
            };
            taken.push(start.saturating_sub(settings.node_timeout())..end + lingers);
            taken.extend(left_behind(hold.process, last_request..end));
        }
        for other in calls {
            taken.extend(left_behind(other.process, other.period.clone()));
            // An attachment renews the keys that it finds, even if they are too few.
            if other.ticket.is_some() && other.outcome != Outcome::Granted {
                taken.push(other.period.start..other.period.end + expiry);
            }
        }
        taken
    }
}
