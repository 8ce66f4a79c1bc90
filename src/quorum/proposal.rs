//! Chooses the number to propose as the next fencing token (P9), which is the time on the nodes' clocks.
//!
//! The client's wall clock only breaks a tie between them. A bad estimate of the nodes' time costs round trips but never
//! breaks the order of tokens, because the nodes refuse a proposal that is too low.

use std::time::Duration;

use super::fence::{BLOCK, LARGEST, SECOND};
use super::node_clocks::{NodeClocks, WallClock};
use crate::clock::Instant;

/// The number of fencing registers on a node: one for each slot of a Redis Cluster.
pub(crate) const REGISTERS: usize = 16_384;

/// Chooses the fencing tokens that one client proposes, from its estimates of the nodes' clocks.
#[derive(Debug)]
pub(crate) struct Proposals {
    pub(crate) clocks: NodeClocks,
    wall_clock: WallClock,
    /// How far a proposal may be ahead of the clock of the node that it is sent to.
    max_ahead: Duration,
    /// The largest value known for each register.
    known: Vec<u64>,
    /// The largest number that any register was seen to store.
    seen: u64,
}

impl Proposals {
    pub(crate) fn new(nodes: usize, max_ttl: Duration, wall_clock: WallClock) -> Self {
        Proposals {
            clocks: NodeClocks::new(nodes),
            wall_clock,
            max_ahead: max_ttl / 2,
            known: vec![0; REGISTERS],
            seen: 0,
        }
    }

    fn time(&self, now: Instant) -> Option<i64> {
        self.clocks.reference(now, self.max_ahead, self.wall_clock)
    }

    /// How far the clock of `node` is behind the proposals, if that is too far for it to be sent any.
    pub(crate) fn lag(&self, node: usize, now: Instant) -> Option<Duration> {
        let lag = self
            .time(now)?
            .saturating_sub(self.clocks.time_of(node, now)?);
        Some(Duration::from_nanos(lag.try_into().ok()?)).filter(|lag| *lag > self.max_ahead)
    }

    /// The next proposal for a register. Returns zero, meaning no proposal, before any node has reported its time.
    pub(crate) fn next(&mut self, register: u16, now: Instant) -> u64 {
        let Some(time) = self.time(now).map(number) else {
            return 0;
        };
        let known = &mut self.known[usize::from(register) % REGISTERS];
        let next = time.max(known.saturating_add(BLOCK));
        if next >= LARGEST {
            return 0;
        }
        *known = next;
        next
    }

    /// Whether the nodes whose clocks are still unknown could move the median by more than `max_ahead`. If so, the
    /// current median may come from a minority of wrong clocks.
    pub(crate) fn is_disputed(&self) -> bool {
        self.clocks.is_disputed(self.max_ahead)
    }

    /// Records that some node has reported the value `number` for a register.
    pub(crate) fn saw(&mut self, register: u16, number: u64) {
        let known = &mut self.known[usize::from(register) % REGISTERS];
        *known = number.min(LARGEST).max(*known);
        if number < LARGEST {
            self.seen = self.seen.max(number);
        }
    }

    /// Whether some register is known to store at least `number`. If so, storing `number` in another register does not
    /// push tokens further ahead than they already are.
    pub(crate) fn has_seen(&self, number: u64) -> bool {
        number <= self.seen
    }

    /// Whether `proposal` may be sent to `node`. When a node loses its registers, tokens keep growing only because the
    /// node's clock has passed all earlier tokens by the time it votes again. So a proposal must not be far ahead of
    /// that clock.
    pub(crate) fn may_send(&self, node: usize, proposal: u64, now: Instant) -> bool {
        let limit = self.limit(node, now);
        limit.is_some_and(|limit| proposal <= limit)
    }

    /// The largest number that `node` may store; `None` while its clock is unknown.
    pub(crate) fn limit(&self, node: usize, now: Instant) -> Option<u64> {
        self.clocks
            .time_of(node, now.after(self.max_ahead))
            .map(number)
    }
}

/// Converts a time since 1970 to a token value, rounded down to a whole block.
fn number(nanos: i64) -> u64 {
    let nanos = u128::from(u64::try_from(nanos).unwrap_or(0));
    // The result is below 2^63 × 2^20 ÷ 10^9, so it fits in a `u64`.
    let number = (nanos * u128::from(SECOND) / 1_000_000_000) as u64;
    number / BLOCK * BLOCK
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::quorum::tests::ms;

    fn at(micros: u64) -> Instant {
        Instant::from_nanos(micros * 1_000)
    }

    fn proposals() -> Proposals {
        Proposals::new(3, ms(60_000), |_| Duration::ZERO)
    }

    #[test]
    fn no_fencing_token_is_proposed_before_a_node_clock_is_read() {
        assert_eq!(proposals().next(0, at(5)), 0);
    }

    #[test]
    fn proposed_fencing_token_is_the_rounded_median_of_node_clocks() {
        let mut proposals = proposals();
        for (node, seconds) in [1_000, 5_000, 2_000].into_iter().enumerate() {
            proposals
                .clocks
                .read(node, Duration::from_secs(seconds), at(0), at(0));
        }
        let proposal = proposals.next(0, at(1_000_000));
        assert_eq!(proposal % BLOCK, 0);
        assert!(2_001 * SECOND - proposal <= BLOCK, "{proposal}");
    }

    #[test]
    fn proposed_fencing_token_exceeds_the_last_known_counter_value() {
        let mut proposals = proposals();
        proposals
            .clocks
            .read(0, Duration::from_secs(1_000), at(0), at(0));
        let first = proposals.next(7, at(10));
        assert_eq!(proposals.next(7, at(10)), first + BLOCK);
        assert_eq!(proposals.next(8, at(10)), first, "of another register");
        proposals.saw(7, 2_000 * SECOND);
        assert_eq!(proposals.next(7, at(10)), 2_000 * SECOND + BLOCK);
    }

    #[test]
    fn no_fencing_token_is_proposed_when_the_counter_is_at_its_maximum() {
        let mut proposals = proposals();
        proposals
            .clocks
            .read(0, Duration::from_secs(1_000), at(0), at(0));
        proposals.saw(7, u64::MAX);
        assert_eq!(proposals.next(7, at(10)), 0);
    }

    #[test]
    fn fencing_token_far_ahead_of_a_nodes_clock_is_not_sent_to_that_node() {
        let mut proposals = proposals();
        proposals
            .clocks
            .read(0, Duration::from_secs(1_000), at(0), at(0));
        assert!(proposals.may_send(0, 1_029 * SECOND, at(0)));
        assert!(!proposals.may_send(0, 1_031 * SECOND, at(0)));
        assert!(
            !proposals.may_send(1, SECOND, at(0)),
            "its clock is unknown"
        );
    }
}
