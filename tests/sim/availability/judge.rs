//! Finds the cause of each failed call and each lost lock in a history, by the rules of the manual.

use std::time::Duration;

use quorumlock::testing::world::ProcessId;
use quorumlock::{Loss, RestartGuard};

use super::history::{Call, Comeback, Effect, Fault, History, Hold, Period, overlap};
use super::{Site, secs};
use crate::common::ms;

/// The only reasons for which a call may fail or a lock be lost. `docs/guarantees.md` has the same list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    Held,
    Unreachable,
    Slow,
    NoVote,
    Paused,
}

impl Cause {
    pub const ALL: [Cause; 5] = [
        Cause::Held,
        Cause::Unreachable,
        Cause::Slow,
        Cause::NoVote,
        Cause::Paused,
    ];

    pub fn title(self) -> &'static str {
        match self {
            Cause::Held => "The lock is held",
            Cause::Unreachable => "Nodes are unreachable",
            Cause::Slow => "Nodes are slow",
            Cause::NoVote => "Nodes have no vote",
            Cause::Paused => "The process is paused",
        }
    }
}

/// Later than the end of every run.
const NEVER: Duration = secs(1 << 30);

/// A restart, with the times that the manual derives from it.
struct Restart {
    node: usize,
    comeback: Comeback,
    /// Until a client that takes locks must have seen the new process.
    unseen: Period,
    without_vote: Period,
}

pub struct Judge<'a> {
    site: &'a Site,
    history: &'a History,
    restarts: Vec<Restart>,
    /// The time that a client may take to use a node again after a fault: its backoff, and a handshake.
    recovery: Duration,
}

impl<'a> Judge<'a> {
    pub fn new(site: &'a Site, history: &'a History) -> Self {
        let recovery = secs(2) + site.round_trip * 8;
        let mut judge = Judge {
            site,
            history,
            restarts: Vec::new(),
            recovery,
        };
        for fault in &history.faults {
            if let Effect::Restart(comeback) = fault.effect {
                judge.restarts.push(judge.restart(fault, comeback));
            }
        }
        judge
    }

    /// The cause of each failure.
    ///
    /// # Errors
    ///
    /// If a failure has none, a failed call left a key, or a lock had two holders.
    pub fn causes(&self) -> Result<Vec<Cause>, String> {
        let mut causes = Vec::new();
        for hold in &self.history.holds {
            self.exclusion(hold)?;
            if let Some(loss) = hold.loss {
                causes.push(self.lost_lock(hold, loss)?);
            }
        }
        for call in self
            .history
            .calls
            .iter()
            .filter(|call| call.error.is_some())
        {
            self.leftovers(call)?;
            causes.push(self.failed_call(call)?);
        }
        Ok(causes)
    }

    fn failed_call(&self, call: &Call) -> Result<Cause, String> {
        // A caller that waits may be in its backoff, or in a round that is about to time out.
        let needed = secs(1) + self.site.round_trip * 4;
        let (began, process) = (call.period.start, call.process);
        let chance = |from: Duration| {
            let period = from..(from + needed).min(call.period.end.max(began + call.wait));
            if self.is_taken(call, &period) {
                return Some(Cause::Held);
            }
            self.quorum(process, &period, |node| {
                let link = self.link(process, node, &period, ms(0));
                link.or(self.no_vote(process, node, &period))
            })
        };
        best_chance(began..began + call.wait.saturating_sub(needed), chance)
            .map_err(|at| format!("needless outage: a quorum was usable at {at:?} for {call:?}"))
    }

    fn lost_lock(&self, hold: &Hold, loss: Loss) -> Result<Cause, String> {
        let Hold {
            process,
            name,
            period,
            ..
        } = hold;
        let what = format!("needless loss: c{process} held {name} for {period:?}: {loss}");
        if self.looked_new(period) {
            return Ok(Cause::NoVote);
        }
        // A frozen holder learns of a loss when it resumes.
        if self.is_paused(*process, &(period.end - ms(1)..period.end)) {
            return Ok(Cause::Paused);
        }
        if loss != Loss::Expired {
            return Err(what);
        }
        // An extension is due in the last two thirds of the TTL. One that fails is retried after a pause.
        let (ttl, deadline) = (self.site.ttl, period.end);
        let needed = ttl / 5 + self.site.round_trip * 2;
        let due = deadline.saturating_sub(ttl * 3 / 5).max(period.start);
        let chance = |from: Duration| {
            // A slow reply may follow that of an earlier request.
            let causes = [needed, deadline - from].map(|span| {
                let period = from..from + span;
                self.quorum(*process, &period, |node| {
                    let link = self.link(
                        *process,
                        node,
                        &period,
                        (span / 2).saturating_sub(needed / 4),
                    );
                    link.or(self
                        .no_vote(*process, node, &period)
                        .filter(|_| !self.has_kept_key(node, hold)))
                })
            });
            causes[1].and(causes[0])
        };
        best_chance(due..deadline.saturating_sub(needed), chance)
            .map_err(|at| format!("{what}, although a quorum could answer at {at:?}"))
    }

    /// A key may stay only where the connection that carried its grant has broken.
    fn leftovers(&self, call: &Call) -> Result<(), String> {
        let Some((nodes, checked)) = &call.leftovers else {
            return Ok(());
        };
        let period = call.period.start..*checked;
        let broke = |&node: &usize| {
            self.faults(node, &period)
                .any(|fault| breaks(fault, call.process))
        };
        if nodes.iter().all(broke) {
            return Ok(());
        }
        Err(format!("no rollback: {call:?}"))
    }

    fn exclusion(&self, hold: &Hold) -> Result<(), String> {
        let now = hold.period.start;
        match hold.beside {
            Some(since) if !self.looked_new(&(since..now)) => {
                Err(format!("two holders of {} at {now:?}", hold.name))
            }
            _ => Ok(()),
        }
    }

    /// The documented exception: all nodes (of five, all but one) were empty before a client could see any of them.
    fn looked_new(&self, period: &Period) -> bool {
        let nodes = self.site.world.nodes();
        let losses = || {
            self.restarts
                .iter()
                .filter(|restart| restart.comeback != Comeback::WithData)
        };
        let all_empty = |at: Duration| {
            let empty =
                |&node: &usize| losses().any(|loss| loss.node == node && loss.unseen.contains(&at));
            (0..nodes).filter(empty).count() >= nodes.min(4)
        };
        self.site.guard != RestartGuard::Strict
            && losses().any(|loss| overlap(&loss.unseen, period) && all_empty(loss.unseen.start))
    }

    /// Why `process` had no quorum during `period`, given why each node was of no use.
    fn quorum(
        &self,
        process: ProcessId,
        period: &Period,
        unusable: impl Fn(usize) -> Option<Cause>,
    ) -> Option<Cause> {
        if self.is_paused(process, period) {
            return Some(Cause::Paused);
        }
        let nodes = self.site.world.nodes();
        let mut causes: Vec<Cause> = (0..nodes).filter_map(unusable).collect();
        causes.sort();
        causes.get(nodes / 2).copied()
    }

    /// Why `node` did not answer `process` within `patience` throughout `period`.
    fn link(
        &self,
        process: ProcessId,
        node: usize,
        period: &Period,
        patience: Duration,
    ) -> Option<Cause> {
        let connected = || self.is_connected(process, node, period.start);
        let cause = |fault: &Fault| match fault.effect {
            Effect::Busy(stall) => (stall > patience || !connected()).then_some(Cause::Slow),
            Effect::NoDial => (!connected()).then_some(Cause::Unreachable),
            _ => breaks(fault, process).then_some(Cause::Unreachable),
        };
        self.faults(node, &self.with_recovery(period))
            .filter_map(cause)
            .min()
    }

    fn no_vote(&self, process: ProcessId, node: usize, period: &Period) -> Option<Cause> {
        let mut restarts = self.restarts.iter().filter(|restart| restart.node == node);
        restarts
            .any(|restart| {
                overlap(&restart.without_vote, period)
                    || self
                        .own_wait(process, restart)
                        .is_some_and(|wait| overlap(&wait, period))
            })
            .then_some(Cause::NoVote)
    }

    /// A client that was idle during a replacement gets an answer from the old server at its next call. It has then seen
    /// both servers run side by side, and waits for the whole delay (P10).
    fn own_wait(&self, process: ProcessId, restart: &Restart) -> Option<Period> {
        let (moved, delay) = (restart.unseen.start, self.site.restart_delay());
        let calls = || {
            self.history
                .calls
                .iter()
                .filter(|call| call.process == process)
                .map(|call| call.period.start)
        };
        if restart.comeback != Comeback::Replaced || calls().all(|at| at > moved) {
            return None;
        }
        let next = calls().filter(|&at| at > moved && self.can_connect(process, restart.node, at));
        next.min()
            .map(|at| at..at + self.recovery + delay + secs(1))
    }

    /// Whether `node` took part in the grant, and has had the key since. It then needs no vote to extend it.
    fn has_kept_key(&self, node: usize, hold: &Hold) -> bool {
        let granted = hold.period.start.saturating_sub(self.recovery)
            ..hold.period.start + self.site.round_trip;
        let harmless = |fault: &Fault| {
            let outage = fault.period.end - fault.period.start + self.recovery;
            fault.effect == Effect::Restart(Comeback::WithData) && outage < self.site.ttl / 2
        };
        self.link(hold.process, node, &granted, ms(0)).is_none()
            && self.no_vote(hold.process, node, &granted).is_none()
            && self.faults(node, &hold.period).all(harmless)
    }

    fn restart(&self, fault: &Fault, comeback: Comeback) -> Restart {
        let (node, delay) = (fault.node, self.site.restart_delay());
        let (down, up) = (fault.period.start, fault.period.end);
        // A client that is connected to a replaced server has until the new one could vote.
        let moves = self
            .faults(node, &(ms(0)..up))
            .filter(|fault| fault.effect == Effect::Restart(Comeback::Replaced));
        let found = moves
            .map(|fault| fault.period.end + delay)
            .fold(up, Duration::max);
        let holders =
            self.history.holds.iter().filter(|hold| {
                hold.period.start < found && hold.period.end > found + self.recovery
            });
        let holders = holders
            .filter(|hold| self.is_connected(hold.process, node, down.saturating_sub(ms(1))));
        let callers = self
            .history
            .calls
            .iter()
            .map(|call| (call.process, call.period.start));
        let contacts = callers.chain(holders.map(|hold| (hold.process, found)));
        let contacts =
            contacts.filter(|&(process, at)| at >= found && self.can_connect(process, node, at));
        let seen = contacts
            .map(|(_, at)| at + self.recovery)
            .min()
            .unwrap_or(NEVER);
        // A node has data of its own only if a client has seen it since it last came back empty.
        let mut earlier = self.restarts.iter().filter(|restart| restart.node == node);
        let has_data = comeback == Comeback::WithData
            && earlier
                .all(|restart| restart.comeback == Comeback::WithData || restart.unseen.end < down);
        let vote = match self.site.guard {
            RestartGuard::TrustAof if has_data => up,
            // Uptime has whole seconds, and the node's clock drifts.
            RestartGuard::Auto if has_data => up + delay + secs(2),
            _ => seen + delay + secs(1),
        };
        Restart {
            node,
            comeback,
            unseen: down..seen,
            without_vote: down..vote,
        }
    }

    /// Whether `process` has used `node` undisturbed since their connection last broke.
    fn is_connected(&self, process: ProcessId, node: usize, at: Duration) -> bool {
        let broken = self
            .faults(node, &(ms(0)..at))
            .filter(|fault| breaks(fault, process));
        let since = broken
            .map(|fault| fault.period.end)
            .max()
            .unwrap_or_default();
        let calls = self
            .history
            .calls
            .iter()
            .filter(|call| call.process == process);
        calls
            .map(|call| call.period.start)
            .any(|began| (since..at).contains(&began) && self.can_connect(process, node, began))
    }

    fn can_connect(&self, process: ProcessId, node: usize, at: Duration) -> bool {
        let period = at + Duration::from_nanos(1)..at + self.recovery;
        let of_others =
            |fault: &Fault| matches!(fault.effect, Effect::Cut(other) if other != process);
        let handshake = at + self.site.round_trip * 6;
        let stays = self
            .history
            .exits
            .iter()
            .all(|&(job, exit)| job != process || exit > handshake);
        stays && !self.is_paused(process, &period) && self.faults(node, &period).all(of_others)
    }

    /// Whether another process held the lock or asked for it. If a fault hit its release, its keys last for a TTL.
    fn is_taken(&self, call: &Call, period: &Period) -> bool {
        let holds = self
            .history
            .holds
            .iter()
            .map(|hold| (hold.process, &hold.name, &hold.period));
        let calls = self
            .history
            .calls
            .iter()
            .map(|call| (call.process, &call.name, &call.period));
        let mut uses = holds
            .chain(calls)
            .filter(|(_, name, used)| **name == call.name && **used != call.period);
        uses.any(|(process, _, used)| {
            let end = used.end..used.end + self.recovery;
            let disturbed = self.is_paused(process, &end)
                || (0..self.site.world.nodes())
                    .any(|node| self.link(process, node, &end, ms(0)).is_some());
            let expiry = if disturbed { self.site.ttl } else { ms(0) };
            overlap(&(used.start..end.end + expiry), period)
        })
    }

    fn is_paused(&self, process: ProcessId, period: &Period) -> bool {
        let mut freezes = self.history.freezes.iter();
        freezes.any(|(frozen, during)| {
            *frozen == process && during.start < period.end && period.start < during.end
        })
    }

    fn with_recovery(&self, period: &Period) -> Period {
        period.start.saturating_sub(self.recovery)..period.end
    }

    fn faults(&self, node: usize, period: &Period) -> impl Iterator<Item = &'a Fault> + use<'a> {
        let period = period.clone();
        self.history
            .faults
            .iter()
            .filter(move |fault| fault.node == node && overlap(&fault.period, &period))
    }
}

/// Whether a fault may end the connection of `process`.
fn breaks(fault: &Fault, process: ProcessId) -> bool {
    matches!(fault.effect, Effect::Restart(_)) || fault.effect == Effect::Cut(process)
}

/// Asks for the obstacle at many moments of `period`. Returns the last one, or as the error a moment without any.
fn best_chance(
    period: Period,
    obstacle: impl Fn(Duration) -> Option<Cause>,
) -> Result<Cause, Duration> {
    const SAMPLES: u32 = 32;
    let step = period.end.saturating_sub(period.start) / SAMPLES;
    let sample = |index| {
        let at = period.start + step * index;
        obstacle(at).ok_or(at)
    };
    (1..=SAMPLES).try_fold(sample(0)?, |_, index| sample(index))
}
