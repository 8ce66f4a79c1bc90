//! Which server is the primary of a Sentinel service or a cluster slot, and when its replies count
//! (P28, P29).
//!
//! An old primary may go on accepting writes long after a failover, so a server's own claim to be the primary is not
//! trusted. Its replies count only while a majority of the witnesses (sentinels or cluster members) has reported it as
//! the primary within the last [`CONFIRMED_FOR`]. Any two majorities share a witness. So once a majority has reported a
//! new primary and that period has passed, no client counts the old primary any more.

use std::sync::Arc;
use std::time::Duration;

use crate::clock::Instant;
use crate::proto::topology::{CONFIRMED_FOR, SentinelReport};
use crate::proto::{
    Cause, Fault, FaultKind, HostPort, Locator, NodeIdentity, Source, WitnessReply, WitnessState,
};
use crate::quorum::eligibility::{Past, SentinelReports};

/// Witnesses that were replaced together with their primary still agree with each other. So a client that is in use
/// dials each again after this time, and up to half as much again.
pub(super) const REFRESH: Duration = Duration::from_secs(30);

/// An idle client dials none. If it has not for this long, its next lock waits for that, as for a probe (P31).
const STALE_AFTER: Duration = Duration::from_secs(47);

/// The latest reply of each witness of one node, and the server that the connection uses as a result.
#[derive(Clone, Debug)]
pub(super) struct Witnesses {
    witnesses: Vec<Witness>,
    /// The server of the present connection or attempt.
    chosen: Option<HostPort>,
    /// The sentinels' count of failovers when that server was chosen.
    chosen_after: u64,
    /// The length of the switchover: [`CONFIRMED_FOR`] plus the drift of clocks over that time.
    switchover: Duration,
    /// The marker of the last primary. The marker identifies a server's current data, so a new marker means a failover
    /// or a data loss.
    marker: Option<Arc<str>>,
    /// The end of the switchover. Until then another client may still count the previous primary.
    switchover_until: Instant,
    /// When the client last needed the node.
    pub(super) used_at: Instant,
    /// When the connections to the witnesses that confirm the primary become stale.
    stale_at: Instant,
}

#[derive(Clone, Debug)]
struct Witness {
    name: Arc<str>,
    /// The primary that this witness last reported, and when the request was sent.
    named: Option<(HostPort, Instant)>,
    /// The details that a sentinel reported about that primary.
    report: Option<SentinelReport>,
    /// Why the witness's last reply reported no primary. Its earlier reply in `named` still counts until it is too old.
    fault: Option<Fault>,
    /// When the client last tried to find out where the witness's address leads.
    dialled: Option<Instant>,
}

impl Witnesses {
    pub(super) fn new(names: &[Arc<str>], switchover: Duration) -> Self {
        let witness = |name: &Arc<str>| Witness {
            name: Arc::clone(name),
            named: None,
            report: None,
            fault: None,
            dialled: None,
        };
        Witnesses {
            witnesses: names.iter().map(witness).collect(),
            chosen: None,
            chosen_after: 0,
            switchover,
            marker: None,
            switchover_until: Instant::from_nanos(0),
            used_at: Instant::from_nanos(0),
            stale_at: Instant::FAR,
        }
    }

    pub(super) fn on_reply(&mut self, reply: WitnessReply) {
        let witness = &mut self.witnesses[reply.witness];
        match reply.primary {
            Ok(primary) => {
                (witness.named, witness.fault) = (Some((primary, reply.asked)), None);
                witness.report = reply.report;
            }
            Err(fault) => witness.fault = Some(fault),
        }
    }

    /// Records that the client needs the node. Returns `true` once if the connections to the witnesses are stale.
    pub(super) fn on_use(&mut self, now: Instant) -> bool {
        std::mem::replace(&mut self.used_at, now) < self.stale_at && self.stale_at <= now
    }

    /// Records when a witness was last dialled. Returns whether the connections were stale, and no longer are.
    pub(super) fn on_dialled(&mut self, witness: usize, dialled: Instant, now: Instant) -> bool {
        self.witnesses[witness].dialled = Some(dialled);
        let was_stale = self.stale_at <= now;
        let confirming = self
            .witnesses
            .iter()
            .filter(|witness| self.names_chosen(witness, now));
        let mut times: Vec<_> = confirming.filter_map(|witness| witness.dialled).collect();
        times.sort_unstable();
        if let Some(dialled) = times.iter().nth_back(self.majority() - 1) {
            self.stale_at = dialled.after(STALE_AFTER);
        }
        was_stale && now < self.stale_at
    }

    /// Whether `witness` has recently reported the chosen server as the primary.
    fn names_chosen(&self, witness: &Witness, now: Instant) -> bool {
        witness.named.as_ref().is_some_and(|(server, asked)| {
            Some(server) == self.chosen() && now < asked.after(CONFIRMED_FOR)
        })
    }

    /// The size of a majority. It is computed from the configured witnesses, never from the reachable ones.
    fn majority(&self) -> usize {
        self.witnesses.len() / 2 + 1
    }

    /// The primary that each witness has reported within the last `CONFIRMED_FOR`, one item per witness.
    fn recent(&self, now: Instant) -> impl Iterator<Item = &HostPort> + Clone {
        let named = self.witnesses.iter().filter_map(|it| it.named.as_ref());
        let recent = named.filter(move |(_, asked)| now < asked.after(CONFIRMED_FOR));
        recent.map(|(server, _)| server)
    }

    fn votes_for(&self, server: &HostPort, now: Instant) -> usize {
        self.recent(now).filter(|named| *named == server).count()
    }

    /// The server whose replies count at `now`.
    pub(super) fn primary(&self, now: Instant) -> Option<&HostPort> {
        (self.recent(now)).find(|server| self.votes_for(server, now) >= self.majority())
    }

    /// Chooses the server for the next connection. Returns whether there is one.
    pub(super) fn choose(&mut self, now: Instant) -> bool {
        self.chosen = self.primary(now).cloned();
        self.chosen_after = self.failovers();
        self.chosen.is_some()
    }

    pub(super) fn chosen(&self) -> Option<&HostPort> {
        self.chosen.as_ref()
    }

    /// The chosen server with a witness that names it, preferably not the server itself.
    pub(super) fn announcement(&self, locator: &Locator, now: Instant) -> Option<Source> {
        let address = self.chosen.clone()?;
        let naming = self
            .witnesses
            .iter()
            .filter(|witness| self.names_chosen(witness, now));
        let witness = naming.min_by_key(|witness| *witness.name == address.to_string())?;
        Some(Source::Primary {
            address,
            witness: Arc::clone(&witness.name),
            locator: locator.clone(),
        })
    }

    /// Combines the details from the sentinels that have recently reported the chosen server as the primary (P29).
    pub(super) fn sentinel_reports(&self, now: Instant) -> SentinelReports {
        let names_chosen = |witness: &&Witness| self.names_chosen(witness, now);
        let naming = self.witnesses.iter().filter(names_chosen);
        let mut reports: Vec<_> = naming.filter_map(|it| it.report.as_ref()).collect();
        reports.sort_by_key(|report| std::cmp::Reverse(report.tenure));
        let mut run_ids = reports.iter().filter_map(|it| it.run_id.as_ref());
        SentinelReports {
            majority_tenure: reports.get(self.majority() - 1).map(|it| it.tenure),
            longest_tenure: reports.first().map_or(Duration::ZERO, |it| it.tenure),
            failovers: reports.iter().map(|it| it.failovers).max(),
            run_id: (run_ids.next())
                .filter(|first| run_ids.all(|it| it == *first))
                .cloned(),
        }
    }

    /// The highest count of failovers among the sentinels that name the chosen server.
    fn failovers(&self) -> u64 {
        let count = |witness: &Witness| {
            let (server, _) = witness.named.as_ref()?;
            (Some(server) == self.chosen()).then_some(witness.report.as_ref()?.failovers)
        };
        self.witnesses.iter().filter_map(count).max().unwrap_or(0)
    }

    /// Whether a majority of the witnesses reports a primary other than the chosen server.
    pub(super) fn has_moved(&self, now: Instant) -> bool {
        (self.primary(now)).is_some_and(|primary| Some(primary) != self.chosen())
    }

    /// Checks that a reply which arrives from the chosen server at `now` counts.
    ///
    /// # Errors
    /// A majority of the witnesses reports another primary, or no majority agrees on a primary.
    pub(super) fn confirm(&self, now: Instant) -> Result<(), Fault> {
        match self.primary(now) {
            // A client that was paused may have missed a failover and the failback. It must identify the server again.
            Some(_) if self.failovers() > self.chosen_after => Err(Fault::new(
                FaultKind::NotServing,
                "the sentinels have counted a failover",
            )),
            Some(primary) if Some(primary) == self.chosen() => Ok(()),
            Some(primary) => {
                let detail = format!("the primary is now {primary}");
                Err(Fault::new(FaultKind::NotServing, detail))
            }
            None => Err(self.no_majority(now)),
        }
    }

    /// Whether so many witnesses have failed that the remaining witnesses cannot form a majority.
    pub(super) fn lack_majority(&self) -> bool {
        self.outnumbered_by(|_| true)
    }

    fn outnumbered_by(&self, counts: impl Fn(&Fault) -> bool) -> bool {
        let faults = self.witnesses.iter().filter_map(|it| it.fault.as_ref());
        faults.filter(|fault| counts(fault)).count() + self.majority() > self.witnesses.len()
    }

    /// Why no server is confirmed. The fault is permanent only if a majority is permanently out of reach.
    pub(super) fn no_majority(&self, now: Instant) -> Fault {
        let permanent = self.outnumbered_by(Fault::is_permanent);
        let failed = self
            .witnesses
            .iter()
            .filter_map(|it| Some((&it.name, it.fault.as_ref()?)));
        // Members that say that their cluster is down are healthy themselves, so a member that is gone tells more.
        let telling = failed.min_by_key(|(_, fault)| {
            (
                fault.is_permanent() != permanent,
                fault.kind() == FaultKind::NotServing,
            )
        });
        let votes = self.recent(now).map(|server| self.votes_for(server, now));
        let (votes, all) = (votes.max().unwrap_or(0), self.witnesses.len());
        let needed = self.majority();
        let tally = format!("{votes} of {all} witnesses name one primary, {needed} needed");
        let (kind, detail) = match telling {
            Some((name, fault)) if permanent => {
                let detail = fault.detail().unwrap_or_default();
                (fault.kind(), format!("witness {name}: {detail}"))
            }
            Some((name, fault)) => (FaultKind::NotServing, format!("{tally}; {name}: {fault}")),
            None => {
                let answers = self.witnesses.iter().map(|witness| match &witness.named {
                    Some((primary, asked)) if now < asked.after(CONFIRMED_FOR) => {
                        format!("; {} names {primary}", witness.name)
                    }
                    _ => format!("; {} is silent", witness.name),
                });
                (FaultKind::NotServing, tally + &answers.collect::<String>())
            }
        };
        let telling = telling.map(|(_, fault)| fault.clone());
        let mut why = Fault::from(kind).with_detail(detail);
        if telling.as_ref().is_some_and(Fault::is_slow_lookup) {
            why = why.caused_by(Cause::SlowLookup);
        }
        why.at(Source::Witnesses(telling))
    }

    /// Records the marker that the chosen server has reported. A changed marker means a new primary or a data loss,
    /// unless it has only replaced an evicted one. It starts the switchover, during which no extension counts.
    ///
    /// The first marker does not start a switchover. A client that never knew the previous primary holds no lease from
    /// it, so none of its extensions could count early (P7).
    pub(super) fn on_identity(&mut self, identity: &NodeIdentity, now: Instant) {
        let previous = self.marker.replace(Arc::clone(&identity.marker));
        if previous.is_some_and(|previous| previous != identity.marker)
            && identity.past != Past::Evicted
        {
            self.switchover_until = now.after(self.switchover);
        }
    }

    /// Checks that an extension sent at `now` may count (P29). It may not during the switchover, the first seconds on a
    /// new primary. In that time the previous primary may still let our key expire, and grant the lock to a client that
    /// still treats it as the primary.
    ///
    /// # Errors
    /// The switchover is not over.
    pub(super) fn admit_extension(&self, now: Instant) -> Result<(), Fault> {
        if now >= self.switchover_until {
            return Ok(());
        }
        let left = self.switchover_until.since(now);
        let detail = format!("a new primary, on which extensions count in {left:.1?}");
        Err(Fault::new(FaultKind::Restarting, detail))
    }

    /// The latest answer of each witness.
    pub(super) fn states(&self) -> Vec<WitnessState> {
        let state = |witness: &Witness| WitnessState {
            name: Arc::clone(&witness.name),
            down_after: witness.report.as_ref().and_then(|report| report.down_after),
            primary: match &witness.fault {
                Some(fault) => Some(Err(fault.clone())),
                None => witness.named.clone().map(|(primary, _)| Ok(primary)),
            },
        };
        self.witnesses.iter().map(state).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missed_failover_and_failback_end_the_connection() {
        let now = Instant::from_nanos(0);
        let reply = |failovers| WitnessReply {
            witness: 0,
            asked: now,
            primary: Ok(HostPort {
                host: "db".into(),
                port: 6379,
            }),
            report: Some(SentinelReport {
                tenure: Duration::ZERO,
                failovers,
                run_id: None,
                down_after: None,
            }),
        };
        let mut witnesses = Witnesses::new(&["sentinel".into()], CONFIRMED_FOR);
        witnesses.on_reply(reply(1));
        assert!(witnesses.choose(now) && witnesses.confirm(now).is_ok());
        witnesses.on_reply(reply(3));
        assert!(witnesses.confirm(now).is_err());
        assert!(witnesses.choose(now) && witnesses.confirm(now).is_ok());
    }
}
