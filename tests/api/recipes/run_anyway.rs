//! "Run a job during an outage" in docs/recipes.md.

use quorumlock::AcquireError::{TooSlow, Unavailable};
use quorumlock::{Job, JobError};

pub async fn run_anyway<W>(job: Job, work: impl Fn() -> W) -> anyhow::Result<()>
where
    W: Future<Output = anyhow::Result<()>>,
{
    match job.run(|_held| work()).await {
        Err(JobError::Acquire(Unavailable(_) | TooSlow(_)) | JobError::Unavailable) => work().await,
        outcome => outcome?.map(drop),
    }
}
