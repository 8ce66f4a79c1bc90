//! Fencing tokens for the stores that, like Redis, keep the last token in a *register*, a key separate from the lock
//! (P9).

use std::time::{Duration, SystemTime};

use crate::proto::register_key;
use crate::quorum::{BLOCK, SECOND};

/// The key of a lock's fencing register. The configured prefix is the part of `key` before the first brace.
pub(super) fn register(key: &[u8]) -> Vec<u8> {
    let prefix = key.split(|&byte| byte == b'{').next();
    register_key(prefix.unwrap_or_default(), key)
}

/// The lowest fencing token that a grant may store. Without a nonzero proposal, it is derived from this machine's clock
/// (P26).
pub(super) fn proposed(proposal: Option<u64>) -> u64 {
    if let Some(token @ 1..) = proposal {
        return token;
    }
    let time = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    let blocks = time.unwrap_or(Duration::ZERO).as_secs_f64() * (SECOND / BLOCK) as f64;
    blocks as u64 * BLOCK
}
