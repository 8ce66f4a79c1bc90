//! "Work that cannot be cancelled" in docs/recipes.md of 0.1.16. Users have copied this code, so it stays unchanged.

use quorumlock::{Held, Lock, ReleaseError, RunError};

pub async fn run_to_end<W>(lock: Lock, start: impl FnOnce(Held) -> W) -> anyhow::Result<W::Output>
where
    W: Future<Output: Send> + Send + 'static,
{
    let guard = lock.acquire().await?;
    let work = start(guard.held());
    match tokio::spawn(async { (work.await, guard.release().await) }).await? {
        (_, Err(ReleaseError::Lost(loss))) => Err(RunError::Lost(loss).into()),
        (output, _) => Ok(output),
    }
}
