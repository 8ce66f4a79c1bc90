//! Logs calls that are refused for their settings. Many callers read every error as "the lock is held", and would
//! otherwise skip their work forever without a trace.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use crate::error::ConfigError;

/// The hashes of the causes that were logged; zero is a free slot. They belong to the process, because an invalid set
/// has no client, and some programs make a client for each call. A forked child could inherit a mutex locked.
static LOGGED: [AtomicU64; 64] = [const { AtomicU64::new(0) }; 64];

/// Logs `error`, unless its cause was logged before, and returns it.
pub(super) fn refused(error: ConfigError) -> ConfigError {
    // The value and the problem may differ with each call.
    let hasher = BuildHasherDefault::<DefaultHasher>::new();
    let cause = hasher.hash_one((error.setting(), error.remedy())) | 1;
    for slot in &LOGGED {
        match slot.compare_exchange(0, cause, Relaxed, Relaxed) {
            Ok(_) => tracing::warn!(%error, "refused for its settings; repeats are not logged"),
            Err(other) if other != cause => continue,
            Err(_) => {}
        }
        break;
    }
    error
}
