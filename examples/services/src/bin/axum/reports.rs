//! A handler that lets only one request at a time write a report, across all instances of the service.
//!
//! | answer | when |
//! |---|---|
//! | 200 | written, under the lock |
//! | 409 | another client writes it, and has not finished within the deadline |
//! | 503 | too few nodes answer, or the lock was lost: nobody knows who may write |
//! | 500 | this service is set up wrong, or the nodes refuse to serve it |
//!
//! When the HTTP client disconnects, axum drops the handler's future, which stops the work and
//! releases the lock.

use std::error::Error;
use std::fmt;
use std::time::Duration;

use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::http::header::RETRY_AFTER;
use axum::response::{IntoResponse, Response};
use quorumlock::{AcquireError, Client, Held, RunError};
use serde::Deserialize;

/// How long a request waits for the lock. Keep it below the HTTP client's timeout.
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
    let written = lock.run(async |held| report(&held, &name, effort).await);
    Ok(written.await??)
}

/// The work, which is cancelled at an `await` when the lock is lost. Its write carries the fencing token, so a store
/// that compares tokens can refuse a late write (`quorumlock::fence`).
async fn report(held: &Held, name: &str, effort: Effort) -> Result<String, StoreError> {
    tokio::time::sleep(Duration::from_millis(effort.ms)).await;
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

/// The reason why no report was written. It converts into an HTTP status.
pub enum Refusal {
    Lock(RunError),
    Store(StoreError),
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

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let error = match self {
            Refusal::Lock(error) => error,
            Refusal::Store(error) => return broken(&error),
        };
        match error {
            // The nodes are healthy, and another request holds the lock.
            RunError::Acquire(AcquireError::Contended(_)) => {
                let text = "this report is being written by another request\n";
                (StatusCode::CONFLICT, [(RETRY_AFTER, "1")], text).into_response()
            }
            // Whether the lock is held is unknown: the cause is with the nodes or the network.
            RunError::Acquire(error) if error.is_retryable() => unavailable(&error),
            RunError::Acquire(AcquireError::Closed) | RunError::Lost(_) => unavailable(&error),
            // Wrong credentials, permissions or settings: a retry would fail in the same way.
            error => broken(&error),
        }
    }
}

// Lock errors contain node names and addresses, so they are logged and never sent to the HTTP client.

fn broken(cause: &dyn Error) -> Response {
    println!("internal error: {cause}");
    (StatusCode::INTERNAL_SERVER_ERROR, "internal error\n").into_response()
}

fn unavailable(cause: &dyn Error) -> Response {
    println!("unavailable: {cause}");
    let status = StatusCode::SERVICE_UNAVAILABLE;
    (status, [(RETRY_AFTER, "5")], "try again later\n").into_response()
}
