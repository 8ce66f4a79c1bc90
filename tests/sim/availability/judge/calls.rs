//! Judges `acquire` and `attach`: the result, its time, and what a failure leaves on the nodes.

use std::time::Duration;

use quorumlock::RestartGuard;

use super::obstacles::{Obstacle, Obstacles, cause};
use super::{Cause, Judge, Verdict, require};
use crate::availability::history::{
    Call, Comeback, Effect, End, NEVER, Outcome, Period, Ticket, overlap,
};
use crate::availability::secs;
use crate::common::ms;

/// The default of `retry.max_delay`.
const MAX_DELAY: Duration = ms(500);

impl Judge<'_> {
    pub(super) fn call(&self, call: &Call) -> Verdict {
        require(call.period.end <= self.latest_return(call), "late return")?;
        // Most calls succeed at once, and need no search for an excuse.
        if call.period.end > call.period.start + self.settings.round_trip * 8 {
            self.promptness(call)?;
        }
        match call.outcome {
            Outcome::Unanswered => Ok(None),
            Outcome::Granted => self.had_votes(call).map(|()| None),
            _ => self.failure(call).map(Some),
        }
    }

    /// The time in which a caller that waits must notice a change: a round that times out, a backoff, and a new round.
    pub(super) fn reaction(&self) -> Duration {
        self.settings.node_timeout() + MAX_DELAY + self.settings.round_trip * 4
    }

    fn latest_return(&self, call: &Call) -> Duration {
        let (settings, began) = (self.settings, call.period.start);
        let is_sound = |&node: &usize| self.is_sound(call.process, node, &call.period);
        // settings.md#waiting-for-a-lock: `acquire` returns within `wait` plus one `node_timeout`
        let mut last_round = settings.node_timeout() + ms(1);
        if call.wait.is_zero() && call.period.end > began + last_round || call.ticket.is_some() {
            // internals/protocol.md#how-long-a-call-takes: a single try or a very short wait may take some seconds
            let unsound = settings.nodes - (0..settings.nodes).filter(is_sound).count();
            last_round += secs(2) * unsound as u32;
        }
        self.has_run(call.process, began + call.wait, last_round)
    }

    /// A call must not go on waiting for a lock that it could have.
    fn promptness(&self, call: &Call) -> Result<(), String> {
        let (process, began) = (call.process, call.period.start);
        let mut obstacles = self.obstacles(call);
        for (node, obstacles) in obstacles.0.iter_mut().enumerate() {
            if !self.is_connected(process, node, began) {
                // stores/redis.md#server-settings: delays the next call
                obstacles.push((
                    began..self.has_run(process, began, self.recovery()),
                    Cause::Unreachable,
                ));
            }
        }
        if let Some(at) = obstacles.first_chance(&call.period, self.reaction()) {
            return Err(format!(
                "needless wait, since a quorum was usable at {at:?}"
            ));
        }
        // guarantees.md#when-a-call-fails-or-a-lock-is-lost: A minority of nodes that are down or slow delays no uncontended `acquire` on a connected client
        let is_healthy = |node: usize| {
            let probes = self.dialling(process, node);
            cause(&obstacles.0[node], &call.period)
                .or(cause(&probes, &call.period))
                .is_none()
        };
        require(!self.on_majority(is_healthy), "delay by a minority")
    }

    fn failure(&self, call: &Call) -> Result<Cause, String> {
        let Period { start, end } = call.period;
        let mut last_round = end.saturating_sub(self.lag(call)).max(start)..end;
        // internals/protocol.md#p12-waiters-are-woken-by-the-release: a round that ends during the call
        if cause(&self.pauses(call.process), &last_round).is_some() {
            last_round.start = start;
        }
        let excuse = self
            .obstacles(call)
            .during(&last_round)
            .ok_or("needless failure")?;
        require(self.fits(call, &last_round), "wrong error")?;
        self.gives_up_on_time(call)?;
        // internals/protocol.md#p2-requests-about-one-lock-keep-their-order: A release whose outcome is unknown stays **pending**
        for &(node, at) in &call.leftovers {
            let has_broken = self
                .breaks(call.process, node)
                .any(|broken| overlap(broken, &(start..at)));
            require(has_broken, "no rollback")?;
        }
        Ok(excuse)
    }

    /// How old the knowledge may be on which `call` fails. Without faults, that is a few round trips.
    fn lag(&self, call: &Call) -> Duration {
        let lately = call.period.end.saturating_sub(self.reaction())..call.period.end;
        let has_outage = |node| cause(&self.outages(call, node), &lately).is_some();
        let blocks_queue = |other: &Call| {
            other.lock == call.lock && other.period.start <= lately.end && self.may_miss_turn(other)
        };
        if (0..self.settings.nodes).any(has_outage) || self.history.calls.iter().any(blocks_queue) {
            self.reaction()
        } else {
            self.settings.round_trip * 4
        }
    }

    /// Whether the error names what was in the way during `period`.
    fn fits(&self, call: &Call, period: &Period) -> bool {
        let is_held = |node| cause(&self.rivals(call, node), period).is_some();
        match (call.outcome, &call.ticket) {
            // guarantees.md#when-a-call-fails-or-a-lock-is-lost: waits, and then fails with `Contended`
            (Outcome::Contended, None) => (0..self.settings.nodes).any(is_held),
            // guarantees.md#when-a-call-fails-or-a-lock-is-lost: and then fails with `Unavailable`
            (Outcome::Unavailable, None) => self
                .each_node(|node| self.outages(call, node))
                .during(period)
                .is_some(),
            // Where some nodes lack the key, a single outage can leave it open whether a majority has it.
            (Outcome::Unavailable, Some(_)) => (0..self.settings.nodes)
                .any(|node| cause(&self.outages(call, node), period).is_some()),
            // guarantees.md#when-a-call-fails-or-a-lock-is-lost: may fail with `TooSlow` or `Unavailable`
            (Outcome::TooSlow, _) => cause(&self.pauses(call.process), period).is_some(),
            (Outcome::TicketLost, Some(ticket)) => {
                self.on_majority(|node| self.key_ends(call, ticket, node) <= period.end)
            }
            _ => false,
        }
    }

    /// guide.md#retry: A call ends when either its tries or its `wait` run out
    fn gives_up_on_time(&self, call: &Call) -> Result<(), String> {
        let (settings, took) = (self.settings, call.period.end - call.period.start);
        // `Client::attach` tries "for at most the ticket's TTL", after which the lease is over.
        let wait = match call.ticket {
            Some(_) => call.wait.min(settings.ttl),
            None => call.wait,
        };
        let Some(attempts) = call.attempts else {
            return require(
                took >= wait || call.outcome == Outcome::TicketLost,
                "early failure",
            );
        };
        let delays = |default| settings.retry_delay.unwrap_or(default) * (attempts - 1);
        require(took >= wait.min(delays(ms(0))), "early failure")?;
        let is_undisturbed =
            |node| cause(&self.dialling(call.process, node), &call.period).is_none();
        let round = if (0..settings.nodes).all(is_undisturbed) {
            settings.node_timeout()
        } else {
            self.recovery()
        };
        let is_sound = |node| self.is_sound(call.process, node, &call.period);
        let connecting = if (0..settings.nodes).all(is_sound) {
            ms(0)
        } else {
            self.recovery()
        };
        let limit = delays(MAX_DELAY) + round * attempts + connecting;
        require(
            call.period.end <= self.has_run(call.process, call.period.start, limit),
            "too many attempts",
        )
    }

    /// All that can keep each node from granting `call`.
    fn obstacles(&self, call: &Call) -> Obstacles {
        let Some(ticket) = &call.ticket else {
            return self
                .each_node(|node| [self.outages(call, node), self.rivals(call, node)].concat());
        };
        // restarts.md#while-nodes-wait: can be attached if its key is on a majority with votes
        // restarts.md#while-nodes-wait: it is also enough that all nodes answer and have its key
        let has_own_key = |node| {
            cause(&self.dialling(call.process, node), &call.period).is_none()
                && self.key_ends(call, ticket, node) > call.period.end
                && self
                    .restarts(node)
                    .all(|restart| restart.comeback == Comeback::WithData)
        };
        if self.settings.guard != RestartGuard::Strict && (0..self.settings.nodes).all(has_own_key)
        {
            return self.each_node(|_| Vec::new());
        }
        self.each_node(|node| {
            let mut obstacles = self.outages(call, node);
            obstacles.push((self.key_ends(call, ticket, node)..NEVER, Cause::Held));
            obstacles
        })
    }

    fn outages(&self, call: &Call, node: usize) -> Vec<Obstacle> {
        let mut outages = self.link_for_calls(call.process, node);
        outages.extend(self.without_vote(call.process, node));
        // A waiter finds a dead connection only with its next request.
        // internals/protocol.md#p12-waiters-are-woken-by-the-release: In case notifications are lost
        if self.meets_rival(call) {
            let unnoticed = self.settings.extend_every().max(secs(2)) + self.recovery();
            let cuts = self.faults(node).filter(|fault| {
                fault.effect == Effect::Cut(call.process) && overlap(&fault.period, &call.period)
            });
            outages.extend(cuts.map(|cut| {
                (
                    cut.period.start..cut.period.end + unnoticed,
                    Cause::Unreachable,
                )
            }));
        }
        outages
    }

    /// From when `node` may lack the key of the ticket that `call` attaches.
    fn key_ends(&self, call: &Call, ticket: &Ticket, node: usize) -> Duration {
        let hold = &self.history.holds[ticket.hold];
        let End::Detached { valid_until } = hold.end else {
            unreachable!("a ticket comes from a detached hold");
        };
        // stores/redis.md#server-settings: emptied nodes lose tickets
        let emptied = |node, since| {
            let losses = self
                .restarts(node)
                .filter(|restart| restart.comeback != Comeback::WithData);
            losses
                .filter(|loss| loss.down.end >= since)
                .map(|loss| loss.down.start)
                .fold(valid_until, Duration::min)
        };
        // A grant may miss a minority, but only a loss of data can take the key from a majority.
        let was_on = |node| {
            ticket.keys.contains(&node)
                || emptied(node, self.life(hold.process).start) <= call.period.start
        };
        if ticket.keys.contains(&node) || !self.on_majority(was_on) {
            emptied(node, call.period.start)
        } else {
            ms(0)
        }
    }
}
