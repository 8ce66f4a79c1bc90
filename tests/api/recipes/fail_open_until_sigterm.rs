//! "Report readiness and shut down" in docs/recipes.md of 0.1.16. Users have copied this code, so it stays unchanged.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use quorumlock::{AcquireError, FailOpen, Held};

pub async fn fail_open_until_sigterm<W: Future>(
    lock: FailOpen,
    sigterm: impl Future<Output = ()>,
    work: impl FnOnce(Option<Held>) -> W,
) -> Result<Option<W::Output>, AcquireError> {
    let has_started = AtomicBool::new(false);
    let mut call = std::pin::pin!(lock.run(|held| {
        has_started.store(true, Relaxed);
        work(held)
    }));
    tokio::select! {
        biased;
        () = sigterm => {}
        output = &mut call => return output.map(Some),
    }
    if has_started.load(Relaxed) {
        return call.await.map(Some);
    }
    Ok(None)
}
