//! "Report readiness and shut down" in docs/recipes.md of 0.1.16. Users have copied this code, so it stays unchanged.

use quorumlock::{Held, Lock, RunError};

/// Returns `None` if SIGTERM comes before the lock.
pub async fn run_until_sigterm<W: Future>(
    lock: Lock,
    sigterm: impl Future<Output = ()>,
    work: impl FnOnce(Held) -> W,
) -> Result<Option<W::Output>, RunError> {
    tokio::select! {
        biased;
        () = sigterm => Ok(None),
        guard = lock.acquire() => guard?.run(work).await.map(Some),
    }
}
