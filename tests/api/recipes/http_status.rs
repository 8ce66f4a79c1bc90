//! "Answer with 409 or 503" in docs/recipes.md.

use quorumlock::{AcquireError, RunError};

pub fn http_status(error: &anyhow::Error) -> u16 {
    let acquire = error.downcast_ref::<AcquireError>().cloned();
    let run = error.downcast_ref::<RunError>().cloned();
    match run.or(acquire.map(RunError::from)) {
        Some(error) if error.is_contended() => 409,
        Some(error) if error.is_retryable() => 503,
        _ => 500,
    }
}
