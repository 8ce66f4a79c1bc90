//! The result types of the administrative calls: [`Client::status`], [`Client::list`], [`Client::force_release`]
//! and [`Client::check`].

// ```text
//   status, list, force_release ─┐                      ┌─► api/verdict.rs: what the keys mean by quorum
//                                ├─ Command::Query × N ─┤
//   check ───────────────────────┘                      └─► check/findings.rs: what should be fixed
// ```
//
// All nodes are queried concurrently, over the client's own connections. A lock's state is derived from their replies.
// The engine only says which nodes have restarted, and so may have lost a key. The evaluation does no I/O. `table.rs`
// prints the results.

use std::sync::Arc;

use futures::future::join3;
use sha1_smol::Sha1;

use crate::api::broadcast::{Broadcaster, ReplyWait, key_state};
use crate::api::client::Client;
use crate::api::jobs::done_mark::{DoneMark, system_time};
use crate::api::jobs::last_run;
use crate::api::refusal::refused;
use crate::api::verdict;
use crate::config::check_resource;
use crate::error::ConfigError;
use crate::proto::record::done_key;
use crate::proto::reports::is_default_label;
use crate::proto::{AdminOp, AdminReply, Fault, FaultKind, key};

mod check;
#[cfg(feature = "_command")]
mod command;
mod force;
mod holders;
#[cfg(feature = "serde")]
mod json;
mod label;
mod list;
mod marks;
mod scan;
mod status;
mod table;
mod text;

pub use crate::api::guard::Label;
pub use check::{
    ClockReading, DriftReport, DriftVerdict, Finding, NodeDrift, NodeReport, Report, Severity,
};
pub use force::{ForceReleaseError, ForcedRelease};
pub use holders::ClientInfo;
pub use list::{Listed, Listing};
pub use marks::{ForgetError, Mark, Marks};
pub use status::{NodeKey, Status};

pub use crate::api::verdict::LockState;
pub use crate::proto::{KeyState, OwnerId};

/// The status of a lock, for operators.
impl Client {
    /// Reports who holds the lock on `resource` and for how long, both as a quorum sees it and for each node.
    ///
    /// This is a diagnostic. A program that wants the lock should try to acquire it
    /// ([`Lock::try_acquire`](crate::Lock::try_acquire)): the answer may be out of date when it
    /// arrives.
    ///
    /// The nodes are queried over the client's own connections. Every key that is found counts, even on a node whose
    /// grants do not count yet. Once a quorum has answered, the other nodes get one `node_timeout`,
    /// after their first connection. A node that does
    /// not answer by then is listed with its [`Fault`](crate::Fault), and so is a recently restarted node that has no
    /// key. If those nodes could change the result, the state is
    /// [`LockState::Unknown`](crate::LockState::Unknown), never `Free`.
    ///
    /// # Names of clients
    /// A holder publishes its `client_name`, host and process after about five seconds. On Redis, readers do so too,
    /// and so do clients that have waited for ten seconds. A name can be missing or out of date in these cases:
    ///
    /// - A lock lists at most eight readers and eight waiters. One client reports at most eight locks that it reads,
    ///   and eight that it waits for. A wait for a semaphore is shown only at permit 0.
    /// - A detached lease may still show the client that detached it.
    /// - For an attached lease, and for every lock on PostgreSQL, etcd and ZooKeeper, the name is stored in place of a
    ///   label. A client writes at most 320 such names a second. If the application has set a label of its own, those
    ///   three stores show no name, and Redis shows it within the limits for readers.
    ///
    /// # Errors
    /// The resource name is empty, or longer than 64 KiB.
    ///
    /// # Cancel safety
    /// Dropping the future has no effect.
    ///
    /// # Round trips
    /// One. On Redis, a second one names the clients of a held lock.
    ///
    /// # Examples
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// # futures::executor::block_on(async {
    /// use quorumlock::Client;
    ///
    /// let client = Client::in_memory(5);
    /// assert_eq!(client.status("nightly").await?.state, quorumlock::LockState::Free);
    /// let guard = client.lock("nightly").acquire().await?;
    /// let status = client.status("nightly").await?;
    /// assert!(status.state.is_held(), "{status}");
    /// # drop(guard);
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// # }
    /// ```
    pub async fn status(&self, resource: impl AsRef<[u8]>) -> Result<Status, ConfigError> {
        let resource = resource.as_ref();
        let mark = AdminOp::ReadRecord(done_key(&self.lock(resource).single("status")?.key));
        let read = AdminOp::Read(vec![key::lock_key(
            &self.core().settings().prefix,
            resource,
        )]);
        let (keys, marks) = (self.read_promptly(read), self.read_promptly(mark));
        let (keys, marks, waiting) = join3(keys, marks, self.waiting(resource)).await;
        let keys = keys.into_iter().map(key_state).collect();
        let keys = self.discount_restarted(keys).await;
        Ok(Status {
            last_run: last_run(&marks),
            unfinished: DoneMark::latest(&marks).and_then(|mark| mark.unfinished.map(system_time)),
            waiting,
            ..self.status_from(resource, keys).await
        })
    }

    /// The status that follows from a lock's keys, and from the clients' reports on the nodes that have answered.
    async fn status_from(&self, resource: &[u8], keys: Vec<KeyState>) -> Status {
        let (state, settings) = (verdict::judge(&keys), self.core().settings());
        let limit = settings.lease_limit(false);
        let exceeded_max_ttl = limit.filter(|limit| state.left() > Some(*limit));
        let status = Status {
            resource: resource.to_vec(),
            state,
            exceeded_max_ttl,
            label: verdict::label(&keys),
            holder: ClientInfo::from_label(&keys),
            readers: Vec::new(),
            waiters: Vec::new(),
            last_run: None,
            unfinished: None,
            waiting: None,
            needed: self.broadcaster().quorum().needed(),
            fingerprint: self.fingerprint(),
            settings_fingerprint: self.core().settings().fingerprint(),
            nodes: self.named(keys),
        };
        self.name_clients(status).await
    }

    /// Returns the number of clients in the lock's queue. Each client normally queues on a quorum of nodes, so the
    /// result is the largest queue length that at least a quorum of nodes has.
    async fn waiting(&self, resource: &[u8]) -> Option<usize> {
        let settings = self.core().settings();
        if !settings.has_queue() {
            return None;
        }
        let count = AdminOp::CountWaiters(key::lock_key(&settings.prefix, resource));
        let replies = self.read_promptly(count).await;
        let count = |reply| match reply {
            Ok(AdminReply::Count(count)) => Some(count),
            _ => None,
        };
        let mut counts: Vec<_> = replies.into_iter().filter_map(count).collect();
        counts.sort_unstable();
        counts
            .into_iter()
            .nth_back(self.broadcaster().quorum().needed() - 1)
    }

    /// Returns every node's reply to `admin_op` about the key of `resource`.
    ///
    /// # Errors
    /// The resource name is invalid.
    async fn keys(
        &self,
        resource: &[u8],
        admin_op: fn(Vec<u8>) -> AdminOp,
    ) -> Result<Vec<KeyState>, ConfigError> {
        check_resource(resource).map_err(refused)?;
        let nodes = &self.broadcaster();
        let admin_op = admin_op(key::lock_key(&self.core().settings().prefix, resource));
        let answers = nodes
            .on_each(|node| nodes.send(node, admin_op.clone()))
            .await;
        let keys = answers.into_iter().map(key_state).collect();
        Ok(self.discount_restarted(keys).await)
    }

    async fn discount_restarted(&self, keys: Vec<KeyState>) -> Vec<KeyState> {
        let faults = self.broadcaster().restart_faults().await;
        let keys = keys.into_iter().zip(faults);
        keys.map(|(key, why)| verdict::discount_restarted(key, why))
            .collect()
    }

    /// Returns every node's reply to `read`. Once a quorum has answered, the other nodes get one node timeout.
    async fn read_promptly(&self, read: AdminOp) -> Vec<Result<AdminReply, Fault>> {
        let nodes = self.broadcaster();
        let replies = nodes.gather(&read, ReplyWait::AfterQuorumConnected);
        let late = || {
            let millis = nodes.node_timeout.as_millis();
            let detail = format!("no answer within {millis} ms after a quorum");
            Err(Fault::new(FaultKind::Timeout, detail))
        };
        let replies = replies.until(|_| false).await.into_iter();
        replies.map(|reply| reply.unwrap_or_else(late)).collect()
    }

    /// The handle by which these calls reach the nodes. If the client cannot start, each node reports that as its fault.
    fn broadcaster(&self) -> Broadcaster {
        Broadcaster::start_or_refuse(self.core())
    }

    fn named(&self, mut keys: Vec<KeyState>) -> Vec<NodeKey> {
        for key in &mut keys {
            if let KeyState::Lock { label, .. } = key {
                label.take_if(|label| is_default_label(label));
            }
        }
        let node = |(name, state): (&Arc<str>, KeyState)| NodeKey {
            node: name.to_string(),
            state,
        };
        self.core()
            .source()
            .names
            .iter()
            .zip(keys)
            .map(node)
            .collect()
    }

    /// See [`Status::fingerprint`].
    fn fingerprint(&self) -> String {
        // The name of a node that is a cluster lists all its members, separated by commas. Split it, so that their
        // order does not matter.
        let names = self
            .core()
            .source()
            .names
            .iter()
            .flat_map(|name| name.split(','));
        let namespace = self.core().settings().store().and_then(|it| it.namespace());
        let mut names: Vec<_> = names.map(str::to_owned).chain(namespace).collect();
        names.sort_unstable();
        let digest = Sha1::from(names.join("\n") + "\n").digest();
        digest.to_string().chars().take(8).collect()
    }
}
