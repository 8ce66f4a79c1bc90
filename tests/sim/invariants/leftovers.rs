//! No key is left one TTL after the last activity. The exception is a detached lease that nobody attached: its keys may
//! last for as long as it was manually extended. A long TTL must leave no key for longer than `max_ttl`.

use super::Seen;
use crate::common::ms;
use crate::swarm::NAMES;

/// Lets a TTL pass, and checks that no key is left.
///
/// # Errors
///
/// If a key is left, or another invariant is violated.
pub fn check(seen: &Seen) -> Result<(), String> {
    let ttl = match seen.abandoned.get() || seen.plan.long_ttls {
        true => seen.longest,
        false => seen.ttl,
    };
    // A slow node can still have a backlog for a few seconds after its repair. No client can recall those requests, and
    // the TTL of a key that they set begins only when the node executes them.
    if seen.plan.slow_node {
        seen.world.run_for(ms(3_000))?;
    }
    seen.world.run_for(ttl.mul_f64(1.02) + ms(300))?;
    for name in NAMES {
        let left = seen.world.cluster().holders(name);
        if !left.is_empty() {
            return Err(format!("keys of {name} are left: {left:?}"));
        }
    }
    Ok(())
}
