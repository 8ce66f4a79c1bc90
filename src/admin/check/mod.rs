//! The health check: measures nodes, network and clocks, and checks the settings against them.
//!
//! ```text
//!   measure.rs: server information, round trips, clock ─┐
//!   the engine: whose vote counts, and why not ─────────┼─► findings.rs (pure) ─► Report
//!   settings ───────────────────────────────────────────┘
//! ```

use std::time::Duration;

use futures::future::join;

use crate::api::client::Client;

pub use drift::{DriftReport, DriftVerdict, NodeDrift};
pub use report::{ClockReading, Finding, NodeReport, Report, Severity};

mod clients;
mod drift;
mod exposure;
mod failover;
mod findings;
mod gate;
mod marks;
mod measure;
mod missing_nodes;
mod remedies;
pub(super) mod report;
mod restarts;
mod topology;
mod versions;

/// The health check, for operators.
impl Client {
    /// Measures every node, and reports whether this client's settings fit the measurements. Use it before a cluster
    /// goes into service, and to diagnose problems.
    ///
    /// The call does not write the marker key by which clients detect a node's restart. So it never starts a node's
    /// restart delay, the period in which the node's grants do not count. Values that this user may not read are
    /// unknown in the report. The call never fails: all problems are in the report.
    ///
    /// # Cancel safety
    /// Dropping the future ends the measurement.
    ///
    /// # Round trips
    /// 101 to each node, which are stopped after one second, and up to 20 more within 0.4 s, to notice clock drift.
    /// A sentinel or cluster member that does not answer adds up to 20 within one second. Reading other clients'
    /// settings, and sampling leases and the done marks of jobs, takes up to another second.
    ///
    /// # Examples
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// # futures::executor::block_on(async {
    /// use quorumlock::Client;
    ///
    /// let report = Client::in_memory(5).check().await;
    /// assert_eq!((report.quorum, report.votes, report.may_fail), (3, 5, 2));
    /// assert!(report.good, "{report}");
    /// # });
    /// # }
    /// ```
    #[doc(alias("health"))]
    pub async fn check(&self) -> Report {
        self.check_with_grace(Duration::ZERO).await
    }

    /// Like [`Client::check`], for work that needs `grace` to stop before its lock expires, as under `quorumlock run`.
    /// The report then also says how long an outage of a primary may last without stopping that work.
    ///
    /// # Cancel safety
    /// Dropping the future ends the measurement.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), quorumlock::ConfigError> {
    /// use std::time::Duration;
    ///
    /// let client = quorumlock::Client::open(["redis+sentinel://s1,s2,s3/main"])?;
    /// println!("{}", client.check_with_grace(Duration::from_secs(2)).await);
    /// # Ok(())
    /// # }
    /// ```
    pub async fn check_with_grace(&self, grace: Duration) -> Report {
        self.check_by_rule(|_| grace).await
    }

    /// Like [`Client::check_with_grace`], but `rule` computes the grace from a lock's [notice](crate::Lock::notice).
    pub(super) async fn check_by_rule(&self, rule: impl Fn(Duration) -> Duration) -> Report {
        let nodes = &self.broadcaster();
        let grace = rule(
            self.lock("check")
                .auto_extend(true)
                .notice()
                .unwrap_or_default(),
        );
        let mut measurements = nodes.on_each(|node| self.measure(nodes, node)).await;
        // Read the nodes' states only after the measurements, when each node has either answered or failed.
        for (measurement, status) in measurements.iter_mut().zip(self.nodes().await) {
            measurement.report.no_vote = status.no_vote;
            measurement.report.record_state(status.state);
        }
        let mut report = findings::judge(self.core().settings(), measurements, grace);
        report.add(failover::crash_finding(
            self.core().settings(),
            &report.nodes,
            rule,
        ));
        let (clients, marks) = join(self.other_clients(&report), self.check_marks(&report)).await;
        report.add(clients.into_iter().chain(marks));
        report
    }
}
