//! Names the processes that hold a lock or wait for it, from their reports and default labels.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use futures::future::{join, join_all};

use super::scan::LISTING;
use super::{KeyState, Listed, Listing, LockState, Status, verdict};
use crate::api::client::Client;
use crate::proto::reports::{ClientReport, Identity, Stamp, StampRange, Topic};
use crate::proto::{AdminOp, AdminReply, key};
use crate::quorum::NodeSet;

/// The most keys of reports that are read at once, because extensions on the same connection wait behind them.
const BATCH: usize = 64;

/// A process that holds a lock or waits for it, in a [`Status`] or a [`Listing`].
///
/// Clients publish this by themselves, unless their [`client_name`](crate::Config::client_name) is `"off"`. It is not
/// authenticated. The names have at most 64 bytes, and no control characters.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct ClientInfo {
    /// The host name, which in Kubernetes is the name of the pod.
    pub host: String,
    /// The client's `client_name`, which by default is the file name of its executable.
    pub program: String,
    /// The process id.
    pub process: u32,
    /// How long it has held the lock, or waited for it, to about a second.
    #[cfg_attr(
        feature = "serde",
        serde(rename = "elapsed_ms", serialize_with = "super::json::elapsed")
    )]
    pub elapsed: Duration,
}

impl ClientInfo {
    fn new(identity: Identity, elapsed: Duration) -> Self {
        ClientInfo {
            host: identity.host,
            program: identity.program,
            process: identity.process,
            elapsed: Duration::from_secs(elapsed.as_secs()),
        }
    }

    /// The holder that the lock's default label names, unless the application has labelled the lock.
    pub(super) fn from_label(keys: &[KeyState]) -> Option<Self> {
        let named: Option<Vec<_>> = verdict::labels(keys).map(Identity::from_label).collect();
        // A node that has missed a write still names an earlier holder of the same ticket.
        let (identity, since) = named?.into_iter().max_by_key(|(_, since)| *since)?;
        let now = UNIX_EPOCH.elapsed().unwrap_or_default();
        Some(ClientInfo::new(identity, now.saturating_sub(since)))
    }

    /// The client whose report covers `stamp`, if there is exactly one.
    fn from_stamp(stamp: Stamp, reports: &[ClientReport]) -> Option<Self> {
        let mut found = reports.iter().filter_map(|report| {
            let age = StampRange::decode(&report.details)?.age_of(stamp, report.age)?;
            Some(ClientInfo::new(report.identity.clone(), age))
        });
        found.next().filter(|_| found.next().is_none())
    }
}

/// `billing (web-3, process 4711), for 12m 3s`
impl fmt::Display for ClientInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let identity = Identity::new(&self.host, &self.program, self.process);
        write!(
            f,
            "{identity}, for {}",
            humantime::format_duration(self.elapsed)
        )
    }
}

impl Client {
    /// The lines about `topic` on each of `nodes` that returns them.
    pub(super) async fn read_reports(
        &self,
        topic: Topic,
        nodes: NodeSet,
    ) -> Vec<Vec<ClientReport>> {
        if self.core().settings().is_store() {
            return Vec::new();
        }
        let op = AdminOp::Reports { topic, line: None };
        let replies = join_all(nodes.iter().map(|node| self.ask(node, op.clone()))).await;
        let lines = replies.into_iter().filter_map(|reply| match reply {
            Ok(AdminReply::Reports(lines)) => Some(lines),
            _ => None,
        });
        lines.collect()
    }

    async fn current_reports(&self, topic: Topic, nodes: NodeSet) -> Vec<ClientReport> {
        ClientReport::current(self.read_reports(topic, nodes).await)
    }

    /// Adds what the clients' reports say to the status of a held lock.
    pub(super) async fn name_clients(&self, mut status: Status) -> Status {
        if !status.state.is_held() {
            return status;
        }
        let has_answered = |node: &usize| !matches!(status.nodes[*node].state, KeyState::Failed(_));
        let nodes = self.quorum().all().iter().filter(has_answered).collect();
        let key: Arc<[u8]> = key::lock_key(&self.core().settings().prefix, &status.resource).into();
        let waiters = self.clients_beside(Topic::Waiters(Arc::clone(&key)), nodes);
        let holders = async {
            match status.state {
                LockState::Held { owner, .. }
                    if status.label.is_none() && status.holder.is_none() =>
                {
                    let reports = self
                        .current_reports(Topic::Holders(owner.stamp.bucket()), nodes)
                        .await;
                    status.holder = ClientInfo::from_stamp(owner.stamp, &reports);
                }
                LockState::Shared { .. } => {
                    status.readers = self.clients_beside(Topic::Readers(key), nodes).await
                }
                _ => {}
            }
        };
        (status.waiters, ()) = join(waiters, holders).await;
        status
    }

    /// The readers or the waiters of a lock, the earliest first.
    async fn clients_beside(&self, topic: Topic, nodes: NodeSet) -> Vec<ClientInfo> {
        let info = |report: ClientReport| {
            let elapsed = Duration::from_millis(report.details.first()?.parse().ok()?);
            Some(ClientInfo::new(report.identity, elapsed + report.age))
        };
        let reports = self.current_reports(topic, nodes).await;
        let mut clients: Vec<_> = reports.into_iter().filter_map(info).collect();
        clients.sort_by_key(|client| Reverse(client.elapsed));
        clients
    }

    /// Names the holders of the locks that have no label.
    pub(super) async fn name_holders(&self, mut listing: Listing) -> Listing {
        let has_answered = |node: &usize| !listing.faults.contains_key(&*self.names()[*node]);
        let nodes = self.quorum().all().iter().filter(has_answered).collect();
        let stamp_of = |lock: &Listed| {
            let is_unnamed = lock.label.is_none() && lock.holder.is_none();
            is_unnamed.then_some(lock.state.owner()?.stamp)
        };
        let buckets: BTreeSet<_> = listing
            .locks
            .iter()
            .filter_map(stamp_of)
            .map(Stamp::bucket)
            .collect();
        let (mut reports, until) = (BTreeMap::new(), self.now().after(LISTING.time));
        for batch in Vec::from_iter(buckets).chunks(BATCH) {
            let reads = batch
                .iter()
                .map(|bucket| self.current_reports(Topic::Holders(*bucket), nodes));
            let read = join_all(reads).await;
            reports.extend(batch.iter().copied().zip(read));
            if self.now() >= until {
                break;
            }
        }
        for lock in &mut listing.locks {
            if let Some(stamp) = stamp_of(lock)
                && let Some(reports) = reports.get(&stamp.bucket())
            {
                lock.holder = ClientInfo::from_stamp(stamp, reports);
            }
        }
        listing
    }
}
