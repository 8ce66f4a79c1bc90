//! All of several locks, as one (P15 to P17).
//!
//! ```text
//!   ask for all that are missing ─► all granted ─► join: one token, one hold
//!        ▲                     └──► one refused: keep those before it, give back those behind it
//!        └── wait in its line ◄─────┘
//! ```
//!
//! A call that waits holds only locks that come before the one it waits for. So nobody waits in a ring,
//! and each lock is as fair as it is alone.

use std::sync::Arc;

use super::call::{Limit, ask_all, unfinished};
use super::part::{Own, Part};
use crate::api::guard::Guard;
use crate::engine::{AcquireKind, Claim, Spec, Terms};
use crate::error::{AcquireError, ConfigError, Headline};
use crate::quorum::Wait;

/// How often a lock is taken anew that was lost when the set was complete, or whose nodes do not take the
/// token of the set.
const MOST_TRIES: u32 = 3;

/// One lock of the set.
struct Place<'a> {
    part: &'a Part,
    /// What it is asked for with: it extends itself until the set is complete, for as long as it takes.
    gathering: Spec,
    /// What it is held with.
    held: Spec,
    claim: Option<Claim>,
}

pub(super) async fn acquire(parts: &[Part], own: &Own, wait: Wait) -> Result<Guard, AcquireError> {
    let places = parts.iter().map(|part| Place::new(part, &part.own_or(own)));
    let mut places: Vec<Place<'_>> = places.collect::<Result<_, _>>()?;
    let limit = Limit::new(parts, wait);
    let set = AcquireKind::All(Arc::default());
    let (mut at_once, mut tries) = (true, 0);
    loop {
        at_once &= gather(&mut places, &limit, &set).await?;
        join(&mut places).await;
        let Some(lost) = places.iter().find(|place| !place.is_held()) else {
            break;
        };
        tries += 1;
        if tries == MOST_TRIES || limit.is_over() {
            return Err(unfinished(&lost.part.resource, Headline::NotJoined));
        }
        at_once = false;
    }
    let by_hand = |place: &Place<'_>| place.held.terms.extend_every.is_none();
    let by_hand = places.iter().any(by_hand);
    let held = places.into_iter();
    let mut held = held.filter_map(|place| Some(place.part.held(place.claim?)));
    let first = held.next().ok_or(AcquireError::Closed)?;
    let guard = Guard::new(first, held.collect());
    if by_hand && !at_once {
        // The first full TTL begins now. Without a quorum the present deadline stands.
        let _ = guard.extend().await;
    }
    Ok(guard)
}

/// Takes the locks that are missing. Whether all of them were free at once.
async fn gather(
    places: &mut [Place<'_>],
    limit: &Limit,
    set: &AcquireKind,
) -> Result<bool, AcquireError> {
    let mut at_once = true;
    loop {
        // When its time is up meanwhile, it asks once more: also for what it has left to others.
        let last = limit.is_over();
        let Some((refused, error)) = ask_for_missing(places, limit, set).await? else {
            return Ok(at_once);
        };
        if !error.is_retryable() || last {
            return Err(error);
        }
        at_once = false;
        let mut behind = places.iter_mut().skip(refused);
        let Some(place) = behind.next() else {
            return Err(error);
        };
        behind.for_each(|place| place.claim = None);
        let wanted = vec![(place.part, place.gathering.clone())];
        for call in ask_all(wanted, limit.left(), set)? {
            place.claim = Some(call.await?.claim);
        }
    }
}

/// Asks for all that are missing, each in one round. The first one that was refused, and why.
async fn ask_for_missing(
    places: &mut [Place<'_>],
    limit: &Limit,
    set: &AcquireKind,
) -> Result<Option<(usize, AcquireError)>, AcquireError> {
    let missing = places.iter_mut().enumerate();
    let missing: Vec<_> = missing.filter(|(_, place)| !place.is_held()).collect();
    let wanted = missing.iter();
    let wanted = wanted.map(|(_, place)| (place.part, place.gathering.clone()));
    let calls = ask_all(wanted.collect(), limit.once(), set)?;
    let mut refused = None;
    for ((at, place), call) in missing.into_iter().zip(calls) {
        match call.await {
            Ok(won) => place.claim = Some(won.claim),
            Err(error) => {
                place.claim = None;
                refused.get_or_insert((at, error));
            }
        }
    }
    Ok(refused)
}

/// Gives all locks the terms on which the set is held, and the largest of their fencing tokens.
async fn join(places: &mut [Place<'_>]) {
    let tokens = places.iter().flat_map(|place| &place.claim);
    let Some(token) = tokens.map(|claim| claim.token).max() else {
        return;
    };
    let mut joining = Vec::new();
    for place in places {
        let fits =
            |claim: &Claim| claim.token == token && claim.hold.spec().terms == place.held.terms;
        if let Some(claim) = place.claim.take_if(|claim| !fits(claim)) {
            let joined = claim.join(place.held.clone(), token);
            joining.push((place, joined));
        }
    }
    for (place, joined) in joining {
        place.claim = joined.await.ok();
    }
}

impl<'a> Place<'a> {
    fn new(part: &'a Part, own: &Own) -> Result<Self, ConfigError> {
        let held = part.spec(own)?;
        let gathering = match (held.terms.extend_every, held.terms.max_hold) {
            (Some(_), None) => held.clone(),
            (every, _) => {
                let timing = held.terms.timing;
                let room = timing.whole().saturating_sub(timing.node_timeout());
                let mut gathering = held.clone();
                gathering.terms = Arc::new(Terms {
                    extend_every: every.or(Some((timing.ttl() / 3).min(room / 2))),
                    max_hold: None,
                    ..(*held.terms).clone()
                });
                gathering
            }
        };
        Ok(Place {
            part,
            gathering,
            held,
            claim: None,
        })
    }

    fn is_held(&self) -> bool {
        let held = |claim: &Claim| claim.hold.valid_until().is_some();
        self.claim.as_ref().is_some_and(held)
    }
}
