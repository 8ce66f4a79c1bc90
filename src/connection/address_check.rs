//! Checks that a node's address still leads to the process at the other end of its connection (P31).
//!
//! After a failover, a proxy or a DNS name sends new connections to the new primary, but existing connections may stay
//! on the old primary. A holder would then extend its lease on a server that no new connection reaches. And once the
//! holder has moved to the new primary, a waiter could be granted the lock on the old one. So if the server has
//! replicas, an extension or a grant is accompanied by a probe, which asks over a fresh connection which server is at
//! the address. The reply to the extension or grant is held back until the probe's result arrives.

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use crate::clock::Instant;
use crate::proto::{Event, Fault, FaultKind, NodeIdentity, Reply};
use crate::store::redis::witness::probed_server;

/// The probes of one connection.
#[derive(Default)]
pub(super) struct AddressCheck {
    /// The `run_id` of the process behind the connection. If it is `None`, no probes are sent.
    run_id: Option<Arc<str>>,
    /// Whether the server has replicas or was promoted from a replica. Otherwise no other server can take its place,
    /// and no probes are needed.
    replicated: bool,
    /// When the last probe was requested.
    last_probe: Option<Instant>,
    /// When the connection was made. A new connection shows where the address leads, so the first grants need no probe.
    connected_at: Option<Instant>,
    /// Whether a probe was requested that the transport has not started yet.
    requested: bool,
    /// Until when successful extensions and grants wait for the probe.
    hold_until: Option<Instant>,
    held: Vec<Event>,
}

/// One probe is valid for the TTL divided by this number. Extensions within that time need no new probe, so that many
/// leases share one probe.
const PROBES_PER_TTL: u64 = 10;

/// The longest time after a probe in which grants need no new probe. A grant's own TTL is not a safe measure, because
/// the risk depends on the TTL of the previous holder, which may be far shorter.
const MAX_GRANT_COVER: Duration = Duration::from_secs(1);

impl AddressCheck {
    /// Records the identity that a server at a fixed address has reported.
    pub(super) fn on_identity(&mut self, identity: &NodeIdentity, now: Instant) {
        self.connected_at.get_or_insert(now);
        self.run_id.clone_from(&identity.run_id);
        self.replicated |= identity.replicated;
    }

    /// Starts a probe, because the server has reported its first replica. That report arrives just before the reply to
    /// an extension or a grant, so the reply is held back for this probe.
    pub(super) fn on_first_replica(&mut self, node_timeout: Duration, now: Instant) {
        self.replicated = true;
        self.start_probe(node_timeout / 2, now);
    }

    /// Starts a probe for an extension that is being sent, unless none is needed. The extension's reply then waits for
    /// the probe for up to `patience`.
    pub(super) fn on_extension(&mut self, ttl_millis: u64, patience: Duration, now: Instant) {
        let covered = Duration::from_millis(ttl_millis / PROBES_PER_TTL);
        let due = self
            .last_probe
            .is_none_or(|last| now.since(last) >= covered);
        if self.replicated && self.run_id.is_some() && due {
            self.start_probe(patience, now);
        }
    }

    /// Starts a probe for a grant that is being sent, unless none is needed. The grant's round fails after
    /// `node_timeout`, so the reply waits for the probe for only half of that time.
    pub(super) fn on_grant(&mut self, ttl_millis: u64, node_timeout: Duration, now: Instant) {
        let covered = Duration::from_millis(ttl_millis / PROBES_PER_TTL).min(MAX_GRANT_COVER);
        let is_due = || {
            (self.last_probe.max(self.connected_at)).is_none_or(|last| now.since(last) >= covered)
        };
        if self.replicated && self.run_id.is_some() && is_due() {
            self.start_probe(node_timeout / 2, now);
        }
    }

    fn start_probe(&mut self, patience: Duration, now: Instant) {
        (self.last_probe, self.requested) = (Some(now), true);
        self.hold_until.get_or_insert(now.after(patience));
    }

    /// Whether the transport should start a probe.
    pub(super) fn take_request(&mut self) -> bool {
        mem::take(&mut self.requested)
    }

    /// Returns the event, unless it is a successful extension or grant that has to wait for the probe.
    pub(super) fn filter(&mut self, event: Event) -> Option<Event> {
        match &event {
            _ if self.hold_until.is_none() => {}
            Event::Reply {
                reply: Reply::Renewed | Reply::Restored | Reply::Granted { .. },
                ..
            } => {
                self.held.push(event);
                return None;
            }
            // The held replies are from before the loss of data, so they must not count.
            Event::Wiped => self.fail_held(&FaultKind::Restarting.into()),
            _ => {}
        }
        Some(event)
    }

    /// Checks the `INFO` reply of a probe against the server of this connection. `info` is `None` if the probe failed.
    ///
    /// A failed probe is not an error, because it proves nothing. Otherwise a server that has reached its connection
    /// limit would make holders lose their locks.
    ///
    /// # Errors
    /// The address now leads to another primary, or this connection's server has become a replica.
    pub(super) fn judge(&self, info: Option<&str>) -> Result<(), Fault> {
        match (self.run_id.as_deref(), info.and_then(probed_server)) {
            (Some(ours), Some((theirs, true))) if ours == theirs => {
                Err(Fault::new(FaultKind::ReadOnly, "its role is replica"))
            }
            // Another process is an error only if it is a primary. A probe may also reach a replica, if the address
            // balances connections over the primary and its replicas.
            (Some(ours), Some((theirs, false))) if ours != theirs => {
                let detail = "the address now leads to another server";
                Err(Fault::new(FaultKind::NotServing, detail))
            }
            _ => Ok(()),
        }
    }

    /// When the replies stop waiting for a slow probe.
    pub(super) fn next_timeout(&self) -> Option<Instant> {
        self.hold_until
    }

    /// Turns the replies that are held into failures.
    pub(super) fn fail_held(&mut self, why: &Fault) {
        for event in &mut self.held {
            if let Event::Reply { reply, .. } = event {
                *reply = Reply::Failed(why.clone());
            }
        }
    }

    /// Ends the wait, and returns the replies that were held.
    pub(super) fn release_held(&mut self) -> Vec<Event> {
        self.hold_until = None;
        mem::take(&mut self.held)
    }
}
