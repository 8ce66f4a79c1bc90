//! The calls around which a service is built, written in the most obvious way and with default settings: a job's timer,
//! a campaign, and the drain.

mod blocking;
mod campaign;
mod drain;
mod fleet;
mod log;
mod timer;

use std::time::Duration;

use quorumlock::{Client, CloseError};
use tokio::task::JoinHandle;

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_mins(1);
const HOUR: Duration = Duration::from_hours(1);
const DAY: Duration = Duration::from_hours(24);

/// The limit of most drains.
const LIMIT: Duration = Duration::from_secs(20);

/// Starts a drain in a task of its own.
fn drain(client: &Client, limit: Duration) -> JoinHandle<Result<(), CloseError>> {
    let client = client.clone();
    tokio::spawn(async move { client.drain(limit).await })
}

/// The locks whose work a drain has cut. Panics if it has cut none.
fn cut(outcome: Result<(), CloseError>) -> Vec<String> {
    let error = outcome.unwrap_err();
    let names = error.unfinished().into_iter();
    names.map(|name| name.escape_ascii().to_string()).collect()
}
