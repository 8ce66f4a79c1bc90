//! Names the processes that hold a lock or wait for it, from their reports and default labels.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use futures::future::{join, join_all};

use super::scan::LISTING;
use super::{KeyState, Listing, LockState, OwnerId, Status, verdict};
use crate::api::client::Client;
use crate::api::guard::KEPT;
use crate::proto::reports::{Access, ClientReport, Identity, Stamp, StampRange, Topic};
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

    /// The client of a report beside a lock.
    fn from_report(report: &ClientReport) -> Option<Self> {
        let elapsed = Duration::from_millis(report.details.first()?.parse().ok()?);
        Some(ClientInfo::new(
            report.identity.clone(),
            elapsed + report.age,
        ))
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

/// An exclusive lock without a default label.
struct Unnamed<'a> {
    resource: &'a [u8],
    owner: OwnerId,
    label: Option<&'a str>,
    holder: &'a mut Option<ClientInfo>,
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
        let broadcaster = &self.broadcaster();
        let op = AdminOp::Reports {
            topic,
            access: Access::Read,
        };
        let replies = join_all(nodes.iter().map(|node| broadcaster.send(node, op.clone()))).await;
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
        let nodes = self
            .broadcaster()
            .quorum()
            .all()
            .iter()
            .filter(has_answered)
            .collect();
        let key: Arc<[u8]> = key::lock_key(&self.core().settings().prefix, &status.resource).into();
        let waiters = self.clients_beside(Topic::Waiters(Arc::clone(&key)), nodes);
        let holders = async {
            match status.state {
                LockState::Held { owner, .. } if status.holder.is_none() => {
                    let lock = Unnamed {
                        resource: &status.resource,
                        owner,
                        label: status.label.as_deref(),
                        holder: &mut status.holder,
                    };
                    self.find_holders(vec![lock], nodes).await;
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
        let reports = self.current_reports(topic, nodes).await;
        let mut clients: Vec<_> = reports.iter().filter_map(ClientInfo::from_report).collect();
        clients.sort_by_key(|client| Reverse(client.elapsed));
        clients
    }

    /// Names the holders of the locks that have no default label.
    pub(super) async fn name_holders(&self, mut listing: Listing) -> Listing {
        let broadcaster = &self.broadcaster();
        let has_answered = |node: &usize| !listing.faults.contains_key(&*broadcaster.names[*node]);
        let nodes = broadcaster
            .quorum()
            .all()
            .iter()
            .filter(has_answered)
            .collect();
        let locks = listing
            .locks
            .iter_mut()
            .filter(|lock| lock.holder.is_none());
        let locks = locks.filter_map(|lock| {
            Some(Unnamed {
                resource: &lock.resource,
                owner: lock.state.owner()?,
                label: lock.label.as_deref(),
                holder: &mut lock.holder,
            })
        });
        let locks = locks.collect();
        self.find_holders(locks, nodes).await;
        listing
    }

    /// A lock's holder is the client that has attached it, or else the one that its stamp leads to.
    async fn find_holders(&self, mut locks: Vec<Unnamed<'_>>, nodes: NodeSet) {
        let broadcaster = &self.broadcaster();
        // The holder of a kept lock has finished.
        locks.retain(|lock| lock.label != Some(KEPT));
        let (mut reports, until) = (BTreeMap::new(), broadcaster.now().after(LISTING.time));
        for batch in locks.chunks_mut(BATCH) {
            let mut buckets =
                BTreeSet::from_iter(batch.iter().map(|lock| lock.owner.stamp.bucket()));
            buckets.retain(|bucket| !reports.contains_key(bucket));
            let read = join_all(
                buckets
                    .iter()
                    .map(|bucket| self.current_reports(Topic::Holders(*bucket), nodes)),
            )
            .await;
            reports.extend(buckets.into_iter().zip(read));
            let attached = join_all(batch.iter().map(|lock| self.attached_by(lock, nodes))).await;
            for (lock, attached) in batch.iter_mut().zip(attached) {
                let stamp = lock.owner.stamp;
                *lock.holder = attached
                    .or_else(|| ClientInfo::from_stamp(stamp, reports.get(&stamp.bucket())?));
            }
            if broadcaster.now() >= until {
                break;
            }
        }
    }

    /// The client that has last attached a labelled lock. On any other lock, it would have written a default label.
    async fn attached_by(&self, lock: &Unnamed<'_>, nodes: NodeSet) -> Option<ClientInfo> {
        lock.label?;
        let key = key::lock_key(&self.core().settings().prefix, lock.resource);
        let mut reports = self
            .current_reports(Topic::Readers(key.into()), nodes)
            .await;
        reports.retain(|report| report.details.get(1) == Some(&lock.owner.to_string()));
        reports
            .iter()
            .filter_map(ClientInfo::from_report)
            .min_by_key(|client| client.elapsed)
    }
}
