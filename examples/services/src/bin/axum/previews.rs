//! A handler whose lock only saves work: it keeps two requests from rendering one preview at the same time.
//!
//! A second rendering does no harm, so the lock fails open, and previews are served while the nodes are down. A report
//! must have one writer, so `reports.rs` fails closed and answers 503 then.

use std::time::Duration;

use axum::extract::{Path, State};
use quorumlock::{Client, RunError};

use crate::reports::Refusal;

/// How long a request waits for the lock. This plus one rendering must stay below the HTTP client's timeout, or the lock
/// goes to requests that are about to be cancelled.
const WAIT: Duration = Duration::from_secs(2);

pub async fn show(
    State(client): State<Client>,
    Path(name): Path<String>,
) -> Result<String, Refusal> {
    let lock = client.lock(format!("preview/{name}")).wait(WAIT);
    let preview = lock.fail_open().run(|_held| load_or_render(&name)).await;
    Ok(preview.map_err(RunError::from)?)
}

/// Stands for work that returns the stored preview, or else renders and stores it. Without that check the lock would
/// save nothing, because every request gets the lock in turn.
async fn load_or_render(name: &str) -> String {
    tokio::time::sleep(Duration::from_millis(50)).await;
    format!("preview of {name}\n")
}
