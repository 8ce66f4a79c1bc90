//! One worker, written as in a real service. This file shows how to use the library; the other files inject faults and
//! check the result.

use std::error::Error;
use std::time::{Duration, Instant};

use quorumlock::{AcquireError, Client, Config, Held, RunError};
use tokio::time::sleep;

use crate::reporter::Reporter;

/// The lease duration, which is how long a dead worker blocks the other workers.
pub const TTL: Duration = Duration::from_secs(2);

/// The longest TTL that any client uses on these nodes. A restarted node may have forgotten leases, so its grants do
/// not count until every such lease has expired, which takes 5 s here.
pub const MAX_TTL: Duration = Duration::from_secs(3);

/// The margin that is subtracted from the lease for clock drift. It is far more than clocks need, because it also gives
/// a worker on an overloaded machine time to stop before another client can get the lock.
pub const MARGIN: Duration = Duration::from_millis(150);

/// How long one acquire waits. After that the worker reports any outage and tries again.
pub const WAIT: Duration = Duration::from_secs(1);

/// The pause between two reports.
const NIGHT: Duration = Duration::from_secs(1);

/// Competes for the lock in a loop, and writes the nightly report each time that this worker gets it.
pub async fn serve(reporter: &Reporter) -> Result<(), Box<dyn Error>> {
    // The nodes are in QUORUMLOCK_NODES.
    let config = Config::from_env()?
        .ttl(TTL)
        .max_ttl(MAX_TTL)
        .drift_margin(MARGIN)
        .wait(WAIT);
    let report = Client::with_config(config)?.lock("nightly-report");
    loop {
        let asked = Instant::now();
        match report
            .run(async |held| write_pages(held, reporter).await)
            .await
        {
            Ok(()) => sleep(NIGHT).await,
            // Another worker holds the lock. Try again, because that worker may die before it finishes.
            Err(RunError::Acquire(AcquireError::Contended(_))) => {}
            // Too few nodes answer, so no worker can start. The error names each node's fault.
            Err(RunError::Acquire(AcquireError::Unavailable(attempt))) => {
                reporter.unavailable(asked.elapsed(), &attempt);
            }
            // The job was cancelled at an `await`, before another worker could start it.
            Err(RunError::Lost(loss)) => reporter.lost(loss),
            Err(error) => return Err(error.into()),
        }
    }
}

/// The job itself. It need not check the lock, because `Lock::run` cancels it when the lock is lost. Before an
/// irreversible step, a job should still call `held.is_held()`.
async fn write_pages(held: Held, reporter: &Reporter) {
    reporter.begin(held.remaining());
    while !reporter.is_complete() {
        sleep(Duration::from_millis(100)).await;
        reporter.page(held.remaining());
    }
    reporter.done();
}
