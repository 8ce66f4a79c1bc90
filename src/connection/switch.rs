//! Make before break: when to start a probe, and whether it replaces the main connection (P31).
//!
//! | the main connection | a probe starts | the probe takes over |
//! |---|---|---|
//! | is slow to open | repeatedly | if it completes its handshake first |
//! | has stalled | repeatedly | if it completes its handshake before the main connection answers |
//! | serves requests | when `address_check` asks | if the address leads to another server |
//!
//! Silence may mean a slow server, which needs one patient attempt, or a lost connection, which needs a new attempt
//! soon after the network is back. So the oldest attempt is kept, and the last lane is dialled again and again.
//!
//! A probe carries no request before the main connection is closed. So the order of requests is that of a
//! reconnect (P2).

use super::address_check::{Finding, ServerId};
use super::channel::Channel;
use super::probe::{Handshake, Limits, Probe};
use super::{Connection, State, is_refused_login};
use crate::clock::Instant;
use crate::proto::{Event, Fault, FaultKind, NodeIdentity};

impl Connection {
    pub(super) fn limits(&self) -> Limits {
        let usual = self.connect_timeout();
        let longest = self.backoff.longest_attempt(usual);
        Limits { usual, longest }
    }

    pub(super) fn start_probe(&mut self, now: Instant) {
        let has_patient_attempt = !self.is_connected() || self.probes[0].is_running();
        let (observer, limits) = (self.observer(now), self.limits());
        let probe = &mut self.probes[usize::from(has_patient_attempt)];
        probe.start(self.settings.keyspace.clone(), observer, limits, now);
    }

    pub(super) fn close_probes(&mut self) {
        self.redial_at = None;
        for probe in &mut self.probes {
            probe.close();
        }
    }

    /// When the next probe starts for a node that does not answer. A handshake that makes progress postpones it.
    fn redial_due(&self) -> Option<Instant> {
        let due = self.redial_at?;
        let main = Some(self.heard())
            .filter(|heard| !self.is_connected() && *heard > self.backoff.started());
        let progress = self
            .probes
            .iter()
            .filter_map(Probe::heard)
            .chain(main)
            .max();
        Some(progress.map_or(due, |heard| {
            due.max(heard.after(self.connect_timeout() / 2))
        }))
    }

    /// When [`Connection::poll_probes`] must be called.
    pub(super) fn probes_due(&self) -> Option<Instant> {
        let probes = self
            .probes
            .iter()
            .filter_map(|probe| probe.next_timeout(self.stall.is_some()));
        probes
            .chain(self.redial_due())
            .chain(self.address_check.next_timeout())
            .min()
    }

    /// Acts on the probes that have ended, and starts those that are due. This runs after all sockets have been read,
    /// so a server that resumes and answers on every connection keeps its main one.
    pub(super) fn poll_probes(&mut self, now: Instant) {
        for index in (0..self.probes.len()).rev() {
            match self.probes[index].finish(self.stall.is_some(), now) {
                Some((probe, Ok(identity))) => self.on_probe_ready(index, *probe, identity, now),
                Some((probe, Err(why))) => self.on_probe_failed(&probe, why, now),
                None => {}
            }
        }
        if self.address_check.handle_timeout(now) {
            self.start_probe(now);
        }
        if self.redial_due().is_some_and(|due| due <= now) {
            self.start_probe(now);
            self.redial_at = Some(now.after(self.backoff.next_redial(self.connect_timeout())));
        }
    }

    fn on_probe_ready(
        &mut self,
        index: usize,
        probe: Handshake,
        identity: NodeIdentity,
        now: Instant,
    ) {
        self.backoff.on_ready(now.since(probe.started));
        if !self.is_connected() {
            return self.adopt(index, probe, identity, self.last_fault.clone(), now);
        }
        // An older probe could only tell where the address led earlier.
        for older in self
            .probes
            .iter_mut()
            .filter(|other| other.started() < Some(probe.started))
        {
            older.close();
        }
        let is_given_up = self.stall.is_some_and(|stall| stall.replace_from <= now);
        match self
            .address_check
            .judge(ServerId::of(&identity), probe.started, now)
        {
            Finding::Same if is_given_up => {
                self.liveness.on_replaced();
                self.adopt(index, probe, identity, self.liveness.timed_out(), now);
            }
            Finding::Same => {}
            Finding::Unsure => self.start_probe(now),
            Finding::Moved(why) => self.adopt(index, probe, identity, why, now),
        }
    }

    /// A failed probe proves nothing about the main connection. Otherwise a server at its connection limit, or a name
    /// server that is down, would cost holders their locks.
    fn on_probe_failed(&mut self, probe: &Handshake, why: Fault, now: Instant) {
        if let Channel::Redis(redis) = &probe.channel
            && why.kind() == FaultKind::ReadOnly
            && redis.run_id().is_some_and(|id| self.run_id() == Some(id))
        {
            // The exception: the probe has reached the same process, which has become a replica.
            return self.abort(why, now);
        }
        if now.since(probe.started) >= self.limits().longest {
            self.backoff.on_timeout();
        }
        let retry_at = self.backoff.pause(is_refused_login(&why), now);
        self.address_check.on_failure(probe.started, retry_at);
        if !self.is_ready() && why.kind() != FaultKind::Timeout {
            self.redial_at = Some(retry_at);
            self.on_failed_attempt(why, now);
        }
    }

    /// Closes the main connection because of `why`, and continues on that of a probe.
    fn adopt(
        &mut self,
        index: usize,
        probe: Handshake,
        identity: NodeIdentity,
        why: Fault,
        now: Instant,
    ) {
        let was_ready = self.is_ready();
        self.close_channel(&why, now);
        if was_ready {
            self.events.push_back(Event::Disconnected(why));
        }
        (self.must_close, self.must_connect, self.adopted) = (false, false, Some(index));
        self.channel = probe.channel;
        self.state = State::Opening {
            until: now,
            is_overdue: false,
        };
        self.backoff.on_attempt(probe.started);
        self.liveness.on_connected(now);
        let must_mark = identity.is_provisional && self.takes_locks;
        self.on_identity(identity, now);
        self.events.extend(probe.events);
        self.events.extend(must_mark.then_some(Event::Identifying));
    }

    /// The id of the server process at the other end of the main connection, if it is known.
    pub(crate) fn run_id(&self) -> Option<&str> {
        self.identity.as_ref()?.0.run_id.as_deref()
    }

    /// Says whether another node is connected to the same server (P11). One of the two addresses may be out of date.
    pub(crate) fn set_duplicate(&mut self, is_duplicate: bool, now: Instant) {
        self.address_check.set_duplicate(is_duplicate, now);
    }

    /// Returns `true` once, when the node's address has been found to lead to several servers.
    pub(crate) fn poll_ambiguity(&mut self) -> bool {
        self.address_check.poll_ambiguity()
    }
}
