//! A handler that lets only one request at a time write a report, across all instances of the service.
//!
//! | answer | when |
//! |---|---|
//! | 200 | written, under the lock |
//! | 409 | another client writes it, and has not finished within the deadline |
//! | 503 | too few nodes answer, or the lock was lost: nobody knows who may write |
//! | 500 | this service is set up wrong, or the nodes refuse to serve it |
//!
//! When the HTTP client disconnects, axum drops the handler's future, but the thread that writes the report goes on.
//! So a task of its own holds the guard, and a retry gets 409 until the report is written. A drain waits for that task.

use std::error::Error;
use std::fmt;
use std::time::Duration;

use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::http::header::RETRY_AFTER;
use axum::response::{IntoResponse, Response};
use quorumlock::{Client, Held, RunError};
use serde::Deserialize;
use tokio::task::{JoinError, spawn_blocking};

/// How long a request waits for the lock. This plus the writing must stay below the HTTP client's timeout.
const DEADLINE: Duration = Duration::from_millis(500);

/// The simulated time that writing the report takes.
#[derive(Deserialize)]
pub struct Effort {
    #[serde(default)]
    ms: u64,
}

pub async fn write(
    State(client): State<Client>,
    Path(name): Path<String>,
    Query(effort): Query<Effort>,
) -> Result<String, Refusal> {
    let lock = client.lock(format!("report/{name}")).wait(DEADLINE);
    let guard = lock.acquire().await.map_err(RunError::from)?;
    let work = move |held| spawn_blocking(move || report(&held, &name, effort));
    let thread = tokio::spawn(guard.run(work)).await??;
    Ok(thread??)
}

/// The work, which blocks and so cannot be cancelled. Its write carries the fencing token, so a store that compares
/// tokens can refuse a late write (`quorumlock::fence`).
fn report(held: &Held, name: &str, effort: Effort) -> Result<String, StoreError> {
    std::thread::sleep(Duration::from_millis(effort.ms));
    match held.is_held() {
        true => Ok(format!("{name} written, token {}\n", held.fencing_token())),
        false => Err(StoreError),
    }
}

/// The store did not accept the report.
#[derive(Debug)]
pub struct StoreError;

impl fmt::Display for StoreError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("not stored")
    }
}

impl Error for StoreError {}

/// The reason why a request was not served. It converts into an HTTP status.
pub enum Refusal {
    Lock(RunError),
    Store(StoreError),
    Panic(JoinError),
}

impl From<RunError> for Refusal {
    fn from(error: RunError) -> Self {
        Refusal::Lock(error)
    }
}

impl From<StoreError> for Refusal {
    fn from(error: StoreError) -> Self {
        Refusal::Store(error)
    }
}

impl From<JoinError> for Refusal {
    fn from(error: JoinError) -> Self {
        Refusal::Panic(error)
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        match self {
            // The nodes are healthy, and another request holds the lock.
            Refusal::Lock(error) if error.is_contended() => {
                let text = "another request is working on this\n";
                (StatusCode::CONFLICT, [(RETRY_AFTER, "1")], text).into_response()
            }
            // Whether the lock is held is unknown: the cause is with the nodes or the network.
            Refusal::Lock(error) if error.is_retryable() => unavailable(&error),
            // Wrong credentials, permissions or settings: a retry would fail in the same way.
            Refusal::Lock(error) => broken(&error),
            Refusal::Store(error) => broken(&error),
            Refusal::Panic(error) => broken(&error),
        }
    }
}

// Lock errors contain node names and addresses, so they are logged and never sent to the HTTP client.

fn broken(cause: &dyn Error) -> Response {
    println!("internal error: {cause}");
    (StatusCode::INTERNAL_SERVER_ERROR, "internal error\n").into_response()
}

fn unavailable(cause: &RunError) -> Response {
    println!("unavailable: {cause}");
    let status = StatusCode::SERVICE_UNAVAILABLE;
    let seconds = cause.retry_after().map_or(5, |left| left.as_secs() + 1);
    (status, [(RETRY_AFTER, seconds)], "try again later\n").into_response()
}
