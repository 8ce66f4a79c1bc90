//! Answers whether one node may be restarted now, which is the step between two restarts of a rolling restart.
//!
//! ```text
//!   all nodes vote ─► for SETTLE ─► no lease is on a bare quorum ─► yes
//!         ▲               │ a node fails or restarts   │
//!         └───────────────┴────────────────────────────┘
//! ```

use std::collections::HashSet;
use std::time::Duration;

use super::report::{Finding, Report};
use super::restarts::are_independent;
use crate::api::admin::{LockState, OwnerId};
use crate::api::broadcast::Broadcaster;
use crate::api::client::Client;
use crate::config::show;
use crate::engine::Command;
use crate::error::{AcquireError, ConfigError, Printable};

/// The time for other clients to reconnect to a node that has returned, and to restore their keys on it.
const SETTLE: Duration = Duration::from_secs(5);

/// The pause between two checks.
const PAUSE: Duration = Duration::from_secs(1);

/// Leases, each as its resource and its exclusive owner.
type Leases = HashSet<(Vec<u8>, Option<OwnerId>)>;

impl Client {
    /// Waits up to `wait` until any one node can be restarted or replaced without a failed call or a lost lock. The
    /// answer is [`Report::may_restart`], and the findings say what stands in the way.
    ///
    /// The answer is yes once all nodes have served locks for five seconds, and no lease depends on every node that has
    /// its key. Those seconds are spent even if `wait` is shorter. Unlike [`Client::check`], the call begins the restart
    /// delay of a node that has come back empty.
    ///
    /// # Errors
    /// [`AcquireError::Invalid`] unless there are three or more independent Redis or Valkey nodes.
    /// [`AcquireError::Closed`] or [`AcquireError::Thread`] if the client cannot run.
    ///
    /// # Cancel safety
    /// Dropping the future ends the wait.
    ///
    /// # Round trips
    /// Those of [`Client::check`] once a second, and after the five seconds also those of [`Client::list`].
    ///
    /// ```no_run
    /// # async fn example(client: quorumlock::Client) -> Result<(), quorumlock::AcquireError> {
    /// let report = client.check_restart(std::time::Duration::from_secs(300)).await?;
    /// assert_eq!(report.may_restart, Some(true), "{report}");
    /// # Ok(())
    /// # }
    /// ```
    pub async fn check_restart(&self, wait: Duration) -> Result<Report, AcquireError> {
        if !are_independent(self.core().settings()) || self.quorum().spare() == 0 {
            let problem =
                "a restart can be checked only for three or more independent Redis or Valkey nodes";
            return Err(ConfigError::new(problem, "use the plain check").into());
        }
        let nodes = Broadcaster::start(self.core())?;
        nodes.handle.send(Command::Prepare);
        let (started, mut steady_since) = (self.now(), self.now());
        let (mut processes, mut exposed) = (Vec::new(), None);
        loop {
            let mut report = self.check().await;
            let serving = report.nodes.iter().filter(|_| report.all_serve);
            let serving: Vec<_> = serving.map(|node| node.run_id.clone()).collect();
            // A short wait is exceeded until a node fails, or until the second listing. The first one also shows locks
            // in the middle of their acquisition or release.
            let mut is_final = exposed.is_some() || !report.all_serve;
            if serving != processes {
                is_final |= !processes.is_empty();
                (processes, steady_since, exposed) = (serving, self.now(), None);
            }
            let steady = self.now().since(steady_since);
            is_final |= steady >= 2 * SETTLE;
            let obstacle = if report.all_serve && steady >= SETTLE {
                self.obstacle(&report, steady, &mut exposed).await
            } else {
                let measured = format!("not all nodes have served locks for {}", show(SETTLE));
                Some(Finding::warning(
                    measured,
                    "wait, or fix the nodes named here",
                ))
            };
            if obstacle.is_none() || is_final && self.now().since(started) >= wait {
                report.may_restart = Some(obstacle.is_none());
                report.add(obstacle);
                return Ok(report);
            }
            nodes.sleep(PAUSE).await?;
        }
    }

    /// Why no node may be restarted, although all have served locks for the time `steady`.
    ///
    /// `exposed` has the leases that were on a bare quorum in every listing so far. Later leases are left out, since
    /// all nodes were asked for them, and contention would otherwise keep the answer at no.
    async fn obstacle(
        &self,
        report: &Report,
        steady: Duration,
        exposed: &mut Option<Leases>,
    ) -> Option<Finding> {
        let listing = self.list("").await;
        // A lease may be missing only because a node has failed since the check, and would never be looked for again.
        if !listing.complete && listing.faults.values().any(|why| !why.is_permanent()) {
            return Some(Finding::warning("the locks could not be listed", "wait"));
        }
        let mut bare = Leases::new();
        for lock in listing.locks {
            if let LockState::Held { nodes, .. } | LockState::Shared { nodes, .. } = lock.state
                && nodes == report.quorum
            {
                bare.insert((lock.resource, lock.state.owner()));
            }
        }
        let exposed = exposed.get_or_insert_with(|| bare.clone());
        exposed.retain(|lease| bare.contains(lease));
        if let Some(name) = exposed.iter().map(|(name, _)| name).min() {
            let measured = format!("lock {} needs every node that has its key", Printable(name));
            let remedy = "wait until it is extended or ends. If it stays so, its holder does not reach all \
                          nodes, or still uses a replaced server: stop that server";
            return Some(Finding::warning(measured, remedy));
        }

        // Leases that were not listed, and the waits of clients with other settings, end with their restart delay.
        let ours = self.core().settings().shared(self.names())?;
        let views = self.all(|node| self.view_of(node, report)).await;
        let entries = views.iter().flat_map(|view| view.entries.iter().flatten());
        let delays = entries.filter_map(|entry| entry.wait_beyond(&ours));
        let delay = delays
            .chain((!listing.complete).then_some(ours.restart_delay))
            .max()?;
        let is_young = views
            .iter()
            .any(|view| view.data_age.max(steady) < delay.saturating_add(SETTLE));
        let cause = if listing.complete {
            "another client has a different restart_guard or restart_delay"
        } else {
            "the locks are too many to list, or +scan is missing"
        };
        let measured = format!("{cause}, so each node must be up for over {}", show(delay));
        is_young.then(|| Finding::warning(measured, "wait"))
    }
}

#[cfg(all(test, feature = "test-util"))]
mod tests {
    use super::*;
    use crate::testing::Cluster;

    /// The nodes pass the check, and one of them fails before the listing that follows it.
    #[tokio::test]
    async fn failed_listing_clears_no_lease() {
        let cluster = Cluster::new(3);
        let client = cluster.client();
        client.ready().await.unwrap();
        let report = client.check().await;
        cluster.node(0).kill();
        let guard = client.lock("job").acquire().await.unwrap();
        let (steady, mut exposed) = (Duration::from_secs(600), None);
        let first = client.obstacle(&report, steady, &mut exposed).await;
        assert!(first.is_some());
        cluster.node(1).kill();
        for (mut exposed, kept) in [(exposed, Some(1)), (None, None)] {
            let obstacle = client.obstacle(&report, steady, &mut exposed).await;
            assert!(obstacle.is_some());
            assert_eq!(exposed.map(|leases| leases.len()), kept);
        }
        drop(guard);
    }
}
