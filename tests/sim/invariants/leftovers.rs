//! No key is left one TTL after the last activity. The exception is a detached lease that nobody attached: its keys may
//! last for as long as it was manually extended. A long TTL must leave no key for longer than `max_ttl`.
//!
//! A fault can also swallow a release, and the client may exit before it reaches that node again. So a minority may keep
//! a key for as long as a manual extension during the faults can last. The other nodes are a quorum.

use std::time::Duration;

use super::Seen;
use crate::common::ms;
use crate::swarm::NAMES;

/// Lets a TTL pass, and checks that no key is left. The faults have ended at `healed`.
///
/// # Errors
///
/// If a key is left, or another invariant is violated.
pub fn check(seen: &Seen, healed: Duration) -> Result<(), String> {
    let ttl = match seen.abandoned.get() || seen.plan.long_ttls {
        true => seen.longest,
        false => seen.ttl,
    };
    // A slow node can still have a backlog for a few seconds after its repair. No client can recall those requests, and
    // the TTL of a key that they set begins only when the node executes them.
    if seen.plan.slow_node {
        seen.world.run_for(ms(3_000))?;
    }
    let with_slack = |ttl: Duration| ttl.mul_f64(1.02) + ms(300);
    seen.world.run_for(with_slack(ttl))?;
    at_most(seen, (seen.world.nodes() - 1) / 2)?;
    let last_expiry = healed + with_slack(seen.longest);
    (seen.world).run_for(last_expiry.saturating_sub(seen.world.elapsed()))?;
    at_most(seen, 0)
}

fn at_most(seen: &Seen, keys: usize) -> Result<(), String> {
    for name in NAMES {
        let left = seen.world.cluster().holders(name);
        if left.iter().sum::<usize>() > keys {
            return Err(format!("keys of {name} are left: {left:?}"));
        }
    }
    Ok(())
}
