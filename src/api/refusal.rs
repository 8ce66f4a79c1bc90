//! Logs calls that are refused for their settings. Many callers read every error as "the lock is held", and would
//! otherwise skip their work forever without a trace.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use crate::error::ConfigError;

/// The hashes of the causes that were logged. Zero marks a free slot, and a full table ends the logging.
///
/// The table is global: an invalid lock set has no client to keep it, and a program that creates a client for each call
/// would log each call. It uses atomics, because a child that is forked while a mutex is locked could never lock it.
static LOGGED: [AtomicU64; 64] = [const { AtomicU64::new(0) }; 64];

/// Logs `error`, unless its cause was logged before, and returns it.
pub(crate) fn refused(error: ConfigError) -> ConfigError {
    // The value and the problem may differ with each call.
    let hasher = BuildHasherDefault::<DefaultHasher>::new();
    let cause = hasher.hash_one((error.setting(), error.remedy())) | 1;
    for slot in &LOGGED {
        match slot.compare_exchange(0, cause, Relaxed, Relaxed) {
            Ok(_) => tracing::warn!(%error, "invalid settings (logged once)"),
            Err(other) if other != cause => continue,
            Err(_) => {}
        }
        break;
    }
    error
}
