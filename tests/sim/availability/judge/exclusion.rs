//! Judges second holders, and grants by nodes that must still wait. The manual lists the exceptions.

use std::time::Duration;

use quorumlock::RestartGuard;
use quorumlock::testing::world::ProcessId;

use super::nodes::Restart;
use super::obstacles::cause;
use super::{Judge, require};
use crate::availability::history::{Call, Comeback, Hold, Period};
use crate::availability::secs;

impl Judge<'_> {
    pub(super) fn exclusion(&self, second: &Hold) -> Result<(), String> {
        let Some(first) = second.beside.map(|index| &self.history.holds[index]) else {
            return Ok(());
        };
        let now = second.period.start;
        let is_excepted = |hold: &Hold| {
            self.looked_new(now) && self.missed_a_loss(hold.process, now)
                || self.stayed_on_old_server(hold.process, now)
        };
        require(is_excepted(first) || is_excepted(second), "two holders")
    }

    /// A second holder needs bad luck, so a grant that comes too early is wrong even without one.
    /// guarantees.md#is-redlock-safe: A node that may have forgotten a lock has no vote until that lock has expired
    pub(super) fn had_votes(&self, call: &Call) -> Result<(), String> {
        let now = call.period.end;
        // The round may be that of an earlier caller, which has handed the lock over, or be older than a pause.
        let mut asked = now.saturating_sub(secs(1));
        if cause(&self.pauses(call.process), &(asked..now)).is_some() {
            asked = asked.min(call.period.start);
        }
        let waits = |restart: &Restart| {
            let has_forgotten = match restart.comeback {
                Comeback::WithData => self.settings.guard != RestartGuard::TrustAof,
                Comeback::Empty | Comeback::Replaced => true,
            };
            has_forgotten
                && restart.down.start < asked
                && now < restart.down.start + self.settings.max_ttl
        };
        let is_voteless = |node| {
            self.restarts(node).any(waits)
                && self
                    .unnoticed_move(call.process, node, &(asked..now))
                    .is_none()
        };
        let can_grant =
            |node| !is_voteless(node) && !self.is_cut_off(call.process, node, &(asked..now));
        require(
            call.ticket.is_some() || self.on_majority(can_grant) || self.looked_new(now),
            "grant without votes",
        )
    }

    fn losses(&self, node: usize) -> impl Iterator<Item = &Restart> {
        self.restarts(node)
            .filter(|restart| restart.comeback != Comeback::WithData)
    }

    /// Whether a client may have taken the nodes for a new set or a new majority, so recently that they would otherwise
    /// have no vote `now`.
    /// guarantees.md#redis-and-valkey: All Redis nodes lose their data, and a new client comes
    fn looked_new(&self, now: Duration) -> bool {
        let (settings, nodes) = (self.settings, self.settings.nodes);
        let founds = |process: ProcessId| {
            let life = self.life(process);
            let recent =
                life.start.max(now.saturating_sub(settings.restart_delay()))..now.min(life.end);
            let is_new_for = |node, wait: Duration| {
                self.losses(node).any(|loss| {
                    let has_known_it =
                        self.reaches(process, node, Duration::ZERO) < loss.down.start;
                    loss.down.end + wait <= recent.end
                        && !has_known_it
                        && self.was_met_by_newcomer(loss, &recent)
                })
            };
            if recent.end < recent.start {
                return false;
            }
            let is_old = |node: &usize| !is_new_for(*node, Duration::ZERO);
            let old: Vec<_> = (0..nodes).filter(is_old).collect();
            let first_dial = life.start..life.start + settings.handshake();
            let was_missed =
                |node: &usize| cause(&self.dialling(process, *node), &first_dial).is_some();
            // internals/protocol.md#conditions-of-the-exceptions: one may be unreachable instead
            let is_new_set = old.len() <= usize::from(nodes >= 5);
            // guarantees.md#redis-and-valkey: all other nodes are down
            let wait = settings.short_wait().div_f64(1.0 + settings.clock_error());
            let round = now.saturating_sub(secs(1))..now;
            let is_down = |node: &usize| cause(&self.down(process, *node), &round).is_some();
            let is_new_majority =
                || old.iter().all(is_down) && self.on_majority(|node| is_new_for(node, wait));
            old.iter().all(was_missed) && (is_new_set || is_new_majority())
        };
        settings.guard != RestartGuard::Strict && self.processes().into_iter().any(founds)
    }

    /// Whether a majority has lost the key of `hold`, and a client that did not know those nodes can have come first.
    /// guarantees.md#when-a-call-fails-or-a-lock-is-lost: lost on nodes that a new client then used
    pub(super) fn was_exposed(&self, hold: &Hold) -> bool {
        self.on_majority(|node| {
            self.losses(node).any(|loss| {
                hold.period.contains(&loss.down.start)
                    && self.was_met_by_newcomer(loss, &hold.period)
            })
        })
    }

    /// Whether the first client on the empty server can have been one that did not know the node.
    fn was_met_by_newcomer(&self, loss: &Restart, recent: &Period) -> bool {
        let is_newcomer = |process| {
            let life = self.life(process);
            life.start <= loss.seen
                && loss.down.end <= life.end + self.recovery()
                && self.reaches(process, loss.node, Duration::ZERO) >= loss.down.start
        };
        recent.start <= loss.seen + self.settings.restart_delay()
            && self.processes().into_iter().any(is_newcomer)
    }

    /// Whether `process` has had no chance to restore its key on some node.
    fn missed_a_loss(&self, process: ProcessId, now: Duration) -> bool {
        let mut losses = (0..self.settings.nodes).flat_map(|node| self.losses(node));
        losses.any(|loss| {
            (self.life(process).start..now).contains(&loss.down.start)
                && now < self.reaches(process, loss.node, loss.down.end) + self.settings.lease()
        })
    }

    /// When the name of `node` has left a server that `process` may still use in `period`.
    fn unnoticed_move(&self, process: ProcessId, node: usize, period: &Period) -> Option<Duration> {
        let moves = self
            .restarts(node)
            .filter(|restart| restart.comeback == Comeback::Replaced);
        moves
            .map(|restart| restart.down.end)
            .filter(|&moved| {
                (self.life(process).start..period.end).contains(&moved)
                    && period.start < self.reaches(process, node, moved)
            })
            .max()
    }

    /// Whether `process` may hold a lease of a replaced server. Once the new server has a vote, only a fault that has
    /// stopped its probes explains that.
    /// guarantees.md#every-set-up: A replaced server keeps running
    fn stayed_on_old_server(&self, process: ProcessId, now: Duration) -> bool {
        let lease = now.saturating_sub(self.settings.lease())..now;
        (0..self.settings.nodes).any(|node| {
            let is_hindered = cause(&self.dialling(process, node), &lease).is_some();
            self.unnoticed_move(process, node, &lease)
                .is_some_and(|moved| is_hindered || now < moved + self.settings.restart_delay())
        })
    }
}
