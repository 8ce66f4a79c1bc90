//! Fast hash maps for keys that callers cannot choose.

use std::collections::{HashMap, HashSet};

// The seed is fixed so that the order of iteration repeats, and with it a simulation.
use foldhash::fast::FixedState;

/// A map keyed by internal counters, which are sequential, or by owner tokens, which are random. An attacker cannot
/// make either kind of key collide, so the hash only needs to be fast. **Do not use this map for resource names**,
/// which callers choose.
pub(crate) type FastMap<K, V> = HashMap<K, V, FixedState>;

/// A set with the same hasher as `FastMap`, and the same restriction on its keys.
pub(crate) type FastSet<K> = HashSet<K, FixedState>;
