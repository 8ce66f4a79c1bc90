//! Tells a holder from a contender when failed nodes hide its quorum (P34).
//!
//! Such a holder needs the remaining nodes for its next extension. Tries that took it for a contender would occupy them
//! in turn. But a contender's keys last only for one round, so a key that a client has seen for longer will not yield.

use std::collections::HashMap;

use super::contest::{ContenderId, Contest};
use super::round::Round;
use crate::clock::Instant;

/// A client forgets all sightings when it has this many. Learning a holder again takes one `node_timeout`.
const MAX_SIGHTINGS: usize = 4_096;

/// The rivals that have blocked a client's rounds, by the lock's register. It stays empty while all nodes answer.
#[derive(Debug, Default)]
pub(crate) struct Sightings(HashMap<(u16, ContenderId), Sighting>);

#[derive(Clone, Copy, Debug)]
struct Sighting {
    /// When the rival's round must have ended.
    settled: Instant,
    /// One TTL after it was last seen. All readers share an id, so a later key with that id may be another client's.
    expires: Instant,
}

impl Sightings {
    /// Notes the rivals that block `round`, and returns whether one of them has outlasted its own round.
    pub(crate) fn finds_holder(
        &mut self,
        register: u16,
        contest: &Contest,
        round: &Round,
        now: Instant,
    ) -> bool {
        if self.0.len() >= MAX_SIGHTINGS {
            self.0.clear();
        }
        let mut is_found = false;
        for rival in contest.blockers(round) {
            let settled = match self.0.get(&(register, rival)) {
                Some(earlier) if now < earlier.expires => earlier.settled,
                _ => now.after(round.timing().node_timeout()),
            };
            let expires = now.after(round.timing().ttl());
            self.0
                .insert((register, rival), Sighting { settled, expires });
            is_found |= settled <= round.started();
        }
        is_found
    }
}
