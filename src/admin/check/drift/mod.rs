//! Reads the nodes' clocks over some time, to compare their rates with this machine's.

use std::pin::pin;
use std::time::Duration;

use futures::future::select;

use crate::api::broadcast::Broadcaster;
use crate::api::client::Client;
use crate::config::show;
use crate::error::{AcquireError, ConfigError};
use crate::proto::{AdminOp, AdminReply, Fault, FaultKind};
use crate::quorum::clock_rate::{self, Bounds, Reading};
use crate::store::StoreKind;

pub(super) use findings::findings;
pub use report::{DriftReport, DriftVerdict, NodeDrift};

mod findings;
mod report;

/// The number of pauses between readings, however long the measurement is.
const PAUSES: u32 = 100;

/// In a shorter time, the error of the readings is about as large as the default allowance.
const MIN_SPAN: Duration = Duration::from_secs(1);

/// The plain check watches a clock for this long at most, with these pauses.
const GLANCE: Duration = Duration::from_millis(400);
const GLANCE_PAUSE: Duration = Duration::from_millis(20);

/// The measurement of clock drift, for operators.
impl Client {
    /// Measures for `span` how fast each node's clock runs against this machine's, and whether `drift.factor` and
    /// `drift.margin` cover that. If they do not, the report has the lines to put into the config.
    ///
    /// Ten seconds suit a local network. The error is about twice the sum of a round trip and a millisecond, divided by
    /// `span`. The result describes this machine and this moment: a time daemon may slew a clock faster tomorrow.
    ///
    /// # Errors
    /// [`AcquireError::Invalid`] if `span` is under a second, or the store is etcd or ZooKeeper, which do not tell their
    /// time. Otherwise the client is closed, or cannot start its thread. The faults of nodes are in the report.
    ///
    /// # Cancel safety
    /// Dropping the future ends the measurement.
    ///
    /// # Round trips
    /// About a hundred to each node.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(client: quorumlock::Client) -> Result<(), quorumlock::AcquireError> {
    /// let report = client.check_drift(std::time::Duration::from_secs(10)).await?;
    /// if !report.good {
    ///     eprintln!("{report}");
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub async fn check_drift(&self, span: Duration) -> Result<DriftReport, AcquireError> {
        let settings = self.core().settings();
        if span < MIN_SPAN {
            let problem = format!("drift cannot be measured in {}", show(span));
            return Err(ConfigError::new(problem, "measure for 1s or longer").into());
        }
        if let Some(store) = settings
            .store()
            .filter(|store| store.kind() != StoreKind::Postgres)
        {
            let problem = format!(
                "drift cannot be measured: {} does not tell its time",
                store.kind()
            );
            return Err(ConfigError::new(problem, "ask the time daemons of the hosts").into());
        }
        let nodes = Broadcaster::start(self.core())?;
        let series = nodes.on_each(|node| watch_clock(&nodes, node, span)).await;
        if self.core().is_closed() {
            return Err(AcquireError::Closed);
        }
        Ok(DriftReport::new(settings, span, &nodes.names, series))
    }

    /// Estimates a node's rate from the `readings` of the plain check. It takes more of them until the rate is certainly
    /// within the allowance, or they cover [`GLANCE`].
    pub(super) async fn glance_at_clock(
        &self,
        nodes: &Broadcaster,
        node: usize,
        mut readings: Vec<Reading>,
    ) -> Option<Bounds> {
        let covered = nodes.now().since(readings.first()?.sent);
        // A manual clock stands still, so a sleep would never end.
        if !covered.is_zero() && covered < GLANCE {
            let allowed = self.core().settings().allowed_rate();
            let read_on = async {
                while clock_rate::sustained(&readings).is_none_or(|rate| rate.at_most() > allowed)
                    && nodes.sleep(GLANCE_PAUSE).await.is_ok()
                {
                    readings.extend(read_clock(nodes, node).await);
                }
            };
            select(pin!(read_on), pin!(nodes.sleep(GLANCE - covered))).await;
        }
        clock_rate::sustained(&readings)
    }
}

/// Returns the readings of `span`, and the node's fault if it has not answered at the start or at the end.
async fn watch_clock(
    nodes: &Broadcaster,
    node: usize,
    span: Duration,
) -> (Vec<Reading>, Option<Fault>) {
    // The first request also waits for the connection, so its reading is of no use.
    if let Err(fault) = read_clock(nodes, node).await {
        return (Vec::new(), Some(fault));
    }
    let until = nodes.now().after(span);
    let mut readings = Vec::new();
    loop {
        let outcome = read_clock(nodes, node)
            .await
            .map(|reading| readings.push(reading));
        let pause = until.since(nodes.now()).min(span / PAUSES);
        if pause.is_zero() || nodes.sleep(pause).await.is_err() {
            return (readings, outcome.err());
        }
    }
}

async fn read_clock(nodes: &Broadcaster, node: usize) -> Result<Reading, Fault> {
    let sent = nodes.now();
    let AdminReply::Time(Some(time)) = nodes.send(node, AdminOp::Time).await? else {
        return Err(Fault::new(
            FaultKind::ServerError,
            "it does not tell its time",
        ));
    };
    let received = nodes.now();
    Ok(Reading {
        sent,
        received,
        time,
    })
}
