//! Decides when to reconnect to a witness (a sentinel or cluster member) although its connection still works.
//!
//! An address may be a load balancer or a DNS name. The server behind an existing connection may have been removed from
//! its cluster or cut off from it, and still answer, while a new connection would reach a healthy server. No single
//! error identifies such a stale server. So an answer counts as useful only if it names the primary to which the node
//! is connected. A witness that gives any other answer is dialled again, at growing intervals.

use std::time::Duration;

use crate::clock::Instant;
use crate::proto::HostPort;

/// The pause before the first redial, just under the interval between two rounds of queries. One round of useless
/// answers is normal, since a node connects to its primary only after a witness has named it. Redialling after the
/// second round lets a new connection answer before the last useful answer expires.
const FIRST_PAUSE: Duration = Duration::from_millis(400);

/// The longest pause between redials. It limits the rate of new connections from all clients while a shard is down.
const MAX_PAUSE: Duration = Duration::from_secs(8);

#[derive(Debug, Default)]
pub(super) struct Redial {
    /// `None` while all answers are useful.
    streak: Option<Streak>,
}

/// Consecutive rounds with the same answers, of which at least one is useless.
#[derive(Debug)]
struct Streak {
    answers: Vec<Option<HostPort>>,
    /// The time of the streak's first round, or of the last redial less some jitter.
    since: Instant,
    pause: Duration,
}

impl Redial {
    /// Records one round of queries, and returns whether to redial. `answers` has the primary that the witness named
    /// for each node, and `useful` counts the answers that match the node's current connection. `draw` is a
    /// random number from 0 to 1.
    pub(super) fn is_due(
        &mut self,
        answers: &[Option<HostPort>],
        useful: usize,
        holds_a_lock: bool,
        draw: f64,
        now: Instant,
    ) -> bool {
        if useful == answers.len() {
            self.streak = None;
            return false;
        }
        self.streak.take_if(|streak| streak.answers != answers);
        let streak = self.streak.get_or_insert_with(|| Streak {
            answers: answers.to_vec(),
            since: now,
            pause: FIRST_PAUSE,
        });
        // A witness without any useful answer is effectively down. If the client holds a lock, whose extension may
        // depend on this witness, the redials back off less.
        let pause = match useful == 0 && holds_a_lock {
            true => FIRST_PAUSE.max(streak.pause / 4),
            false => streak.pause,
        };
        if now < streak.since.after(pause) {
            return false;
        }
        streak.since = now.before(pause.mul_f64(draw / 2.0));
        streak.pause = MAX_PAUSE.min(streak.pause * 2);
        true
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    fn named(port: u16) -> Option<HostPort> {
        let host = "db".into();
        Some(HostPort { host, port })
    }

    fn at(round: u32) -> Instant {
        Instant::from_nanos(0).after(Duration::from_millis(500) * round)
    }

    /// Feeds `redial` the same answers in each of `rounds`, half a second apart, and returns the rounds that cause a
    /// redial.
    fn redials(
        redial: &mut Redial,
        rounds: Range<u32>,
        answers: &[Option<HostPort>],
        useful: usize,
        holds_a_lock: bool,
    ) -> Vec<u32> {
        let is_due = |round: &u32| redial.is_due(answers, useful, holds_a_lock, 0.0, at(*round));
        rounds.filter(is_due).collect()
    }

    #[test]
    fn sentinel_naming_a_different_primary_once_causes_no_reconnect() {
        let redial = &mut Redial::default();
        assert_eq!(redials(redial, 0..1, &[named(1)], 0, true), [0; 0]);
        assert_eq!(redials(redial, 1..49, &[named(1)], 1, true), [0; 0]);
        assert_eq!(redials(redial, 49..50, &[named(1)], 0, true), [0; 0]);
    }

    #[test]
    fn reconnects_to_a_stale_cluster_member_back_off_until_its_answers_change() {
        let redial = &mut Redial::default();
        let one_shard_down = redials(redial, 0..60, &[named(1), named(2)], 1, true);
        assert_eq!(one_shard_down, [1, 3, 7, 14, 27, 43, 59]);
        assert_eq!(redials(redial, 60..64, &[None, None], 0, false), [61, 63]);
    }

    #[test]
    fn sentinel_naming_no_primary_is_redialled_sooner_while_lock_is_held() {
        let redial = &mut Redial::default();
        assert_eq!(
            redials(redial, 0..18, &[None], 0, true),
            [1, 2, 3, 5, 9, 13, 17]
        );
    }
}
