//! A handler whose lock only saves work: it keeps two requests from rendering one preview at the same time.
//!
//! A second rendering does no harm, so the lock fails open, and previews are served while the nodes are down. A report
//! must have one writer, so `reports.rs` fails closed and answers 503 then.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use axum::extract::{Path, State};
use quorumlock::{Client, RunError};
use tokio_util::sync::CancellationToken;

use crate::reports::Refusal;

/// How long a request waits for the lock. This plus one rendering must stay below the HTTP client's timeout, or the lock
/// goes to requests that are about to be cancelled.
const WAIT: Duration = Duration::from_secs(2);

/// At shutdown, a request that still waits gets 503 at once, and one that has begun to render finishes.
pub async fn show(
    State((client, shutdown)): State<(Client, CancellationToken)>,
    Path(name): Path<String>,
) -> Result<String, Refusal> {
    let lock = client.lock(format!("preview/{name}")).wait(WAIT);
    let has_started = AtomicBool::new(false);
    let mut call = pin!(lock.fail_open().run(|_held| {
        has_started.store(true, Relaxed);
        load_or_render(&name)
    }));
    let preview = match shutdown.run_until_cancelled(&mut call).await {
        Some(preview) => preview,
        None if has_started.load(Relaxed) => call.await,
        None => return Err(Refusal::Shutdown),
    };
    Ok(preview.map_err(RunError::from)?)
}

/// Stands for work that returns the stored preview, or else renders and stores it. Without that check the lock would
/// save nothing, because every request gets the lock in turn.
async fn load_or_render(name: &str) -> String {
    tokio::time::sleep(Duration::from_millis(50)).await;
    format!("preview of {name}\n")
}
