//! An in-memory fence, for a resource that one process owns.

use std::fmt;
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::Stale;
use crate::quorum::FencingToken;

/// The highest token that one resource of this process has seen.
///
/// Use it for a resource that one process owns: a file, a device, or a connection to a service without token support.
/// The token is lost when the process exits. If the resource outlives the process, store the token with it, and restore
/// it with [`Highest::starting_at`], as `examples/shared_file.rs` does. A holder that reads before it writes must have
/// its token checked and stored before the read.
///
/// ```
/// use quorumlock::{FencingToken, fence::Highest};
///
/// let (old, new) = (FencingToken::from_u64(33), FencingToken::from_u64(34));
/// let highest = Highest::new();
/// let mut file = Vec::new();
/// assert!(highest.write(old, || file.push("a")).is_ok());
/// assert!(highest.write(new, || file.push("b")).is_ok());
/// assert!(highest.write(old, || file.push("c")).is_err());
/// assert!(highest.write(new, || file.push("d")).is_ok());
/// assert_eq!(file, ["a", "b", "d"]);
/// ```
///
/// ```
/// use quorumlock::{FencingToken, fence::Highest};
///
/// // Restore the token that was stored beside the file.
/// let highest = Highest::starting_at(FencingToken::from_u64(34));
/// assert!(highest.check(FencingToken::from_u64(33)).is_err());
/// assert!(highest.check(FencingToken::from_u64(35)).is_ok());
/// assert_eq!(highest.highest(), Some(FencingToken::from_u64(35)));
/// ```
pub struct Highest(Mutex<Seen>);

/// The highest tokens of exclusive and of shared holders.
struct Seen {
    exclusive: FencingToken,
    shared: FencingToken,
}

impl Default for Highest {
    fn default() -> Self {
        Highest::new()
    }
}

impl Highest {
    /// Creates a fence for a resource that has seen no token yet, so that any granted token is accepted.
    #[must_use]
    pub const fn new() -> Self {
        Highest::starting_at(FencingToken::NONE)
    }

    /// Creates a fence for a resource that has already seen `token`, such as a token restored from storage. `token`
    /// counts as exclusive even if it is [shared](FencingToken::is_shared), so shared holders with a smaller token are
    /// refused too.
    #[must_use]
    pub const fn starting_at(token: FencingToken) -> Self {
        Highest(Mutex::new(Seen {
            exclusive: token,
            shared: FencingToken::NONE,
        }))
    }

    /// Checks `token`, and records it if it is accepted, so that lower tokens are refused from then on.
    ///
    /// Use this to register a token before there is anything to write. A newer holder may write between this check and
    /// a later write, so use [`Highest::write`] for writes.
    ///
    /// # Errors
    /// [`Stale`] if the resource has seen a higher token. Nothing has changed.
    pub fn check(&self, token: FencingToken) -> Result<(), Stale> {
        self.write(token, || ())
    }

    /// Checks `token` and runs `write`, both under one mutex.
    ///
    /// `write` blocks all other users of this resource until it returns, so it should not wait for anything but the
    /// resource. The token counts as seen even if `write` fails or panics, since it may have written something by then.
    /// Using this value from inside `write` deadlocks.
    ///
    /// # Errors
    /// [`Stale`] if the resource has seen a higher token. `write` has not run.
    ///
    /// # Guarantee
    /// Of the writes that go through this `Highest`, none runs after a write with a higher token.
    pub fn write<T>(&self, token: FencingToken, write: impl FnOnce() -> T) -> Result<T, Stale> {
        if token.is_none() {
            return Err(Stale::NO_TOKEN);
        }
        let mut seen = self.lock();
        let (highest, own) = match token.is_shared() {
            true => (seen.exclusive, &mut seen.shared),
            false => (seen.exclusive.max(seen.shared), &mut seen.exclusive),
        };
        if token < highest {
            return Err(Stale {
                offered: token,
                highest,
            });
        }
        *own = token.max(*own);
        Ok(write())
    }

    /// The highest token seen so far.
    #[must_use]
    pub fn highest(&self) -> Option<FencingToken> {
        let seen = self.lock();
        let highest = seen.exclusive.max(seen.shared);
        (!highest.is_none()).then_some(highest)
    }

    /// Ignores poisoning, because the token is recorded before `write` runs and so stays correct after a panic.
    fn lock(&self) -> MutexGuard<'_, Seen> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for Highest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Highest").field(&self.highest()).finish()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;
    use std::sync::Arc;

    use super::*;
    use proptest::prelude::*;

    fn token(number: u64) -> FencingToken {
        FencingToken::from_u64(number)
    }

    #[test]
    fn fence_refuses_lower_token_and_accepts_equal_or_higher() {
        let highest = Highest::new();
        assert_eq!(highest.highest(), None);
        assert_eq!(highest.check(token(1)), Ok(()));
        assert_eq!(highest.check(token(5)), Ok(()));
        assert_eq!(highest.check(token(5)), Ok(()));
        let stale = Stale {
            offered: token(4),
            highest: token(5),
        };
        assert_eq!(highest.check(token(4)), Err(stale));
        assert_eq!(highest.check(token(u64::MAX)), Ok(()));
        assert_eq!(highest.highest(), Some(token(u64::MAX)));
    }

    /// Tries every order of writes by four holders, each shared or exclusive. A write must be refused exactly if a
    /// later holder has already written, unless both holders are shared.
    #[test]
    fn fence_refuses_write_only_after_later_conflicting_holder() {
        let order =
            |mut code: usize| std::iter::from_fn(move || Some((code % 4, code /= 4).0)).take(6);
        for modes in 0..16_usize {
            let shares = |holder: usize| modes >> holder & 1 == 1;
            // Two concurrent shared holders may get their tokens in either order.
            let number = |holder: usize| match holder {
                1 if shares(0) && shares(1) => 0,
                0 if shares(0) && shares(1) => 1,
                other => other as u64,
            };
            let token_of = |holder: usize| match shares(holder) {
                true => token((number(holder) + 1) * 128),
                false => token(number(holder) * 128 + 1),
            };
            let excluded = |one: usize, other: usize| !(shares(one) && shares(other));
            for code in 0..4_usize.pow(6) {
                let highest = Highest::new();
                let mut written: Vec<usize> = Vec::new();
                for holder in order(code) {
                    let stale = written
                        .iter()
                        .any(|&it| it > holder && excluded(it, holder));
                    let verdict = highest.check(token_of(holder));
                    assert_eq!(
                        verdict.is_err(),
                        stale,
                        "{holder} after {written:?}, {modes:b}"
                    );
                    if !stale {
                        written.push(holder);
                    }
                }
            }
        }
    }

    #[test]
    fn none_token_is_always_refused() {
        let highest = Highest::new();
        let refused = highest.check(FencingToken::NONE).unwrap_err();
        assert!(refused.to_string().contains("fencing off"));
        assert_eq!(highest.highest(), None);
    }

    #[test]
    fn restored_token_refuses_lower_ones() {
        let highest = Highest::starting_at(token(9));
        assert!(highest.check(token(8)).is_err());
        assert!(highest.check(token(9)).is_ok());
    }

    #[test]
    fn token_counts_as_seen_when_its_write_panics() {
        let highest = Arc::new(Highest::new());
        let inside = Arc::clone(&highest);
        let died = std::thread::spawn(move || inside.write(token(2), || panic!("half written")));
        assert!(died.join().is_err());
        assert!(highest.check(token(1)).is_err());
        assert!(highest.check(token(2)).is_ok());
    }

    #[test]
    fn concurrent_fenced_writes_stay_in_token_order() {
        const THREADS: u64 = 20;
        let seen: [Highest; 2] = Default::default();
        let written: [Mutex<Vec<u64>>; 2] = Default::default();
        std::thread::scope(|scope| {
            for first in 0..THREADS {
                let (seen, written) = (&seen, &written);
                scope.spawn(move || {
                    let numbers = (first + 1..2_000).step_by(THREADS as usize);
                    for number in numbers.filter(|number| !token(*number).is_shared()) {
                        let at = usize::from(number % 3 == 0);
                        let push = || written[at].lock().unwrap().push(number);
                        let _ = seen[at].write(token(number), push);
                    }
                });
            }
        });
        for (at, written) in written.iter().enumerate() {
            let written = written.lock().unwrap();
            assert!(written.is_sorted(), "{written:?}");
            let last = written.last().copied().map(token);
            assert_eq!(seen[at].highest(), last);
        }
    }

    proptest! {
        #[test]
        fn each_resource_keeps_its_highest_accepted_token(
            offers in prop::collection::vec((0_u8..3, 1..=u64::MAX, any::<bool>()), 0..60)
        ) {
            let seen: [Highest; 3] = Default::default();
            let mut accepted: HashMap<u8, Vec<FencingToken>> = HashMap::new();
            for (resource, number, shared) in offers {
                let offered = token(if shared { (number / 128).max(1) * 128 } else { number });
                let accepted = accepted.entry(resource).or_default();
                // A shared token is not compared with other shared tokens.
                let excluded = |it: &&FencingToken| !(it.is_shared() && offered.is_shared());
                let highest = accepted.iter().filter(excluded).max().copied();
                let seen = &seen[usize::from(resource)];
                let verdict = seen.check(offered);
                match highest.filter(|highest| offered < *highest) {
                    Some(highest) => prop_assert_eq!(verdict, Err(Stale { offered, highest })),
                    None => {
                        prop_assert_eq!(verdict, Ok(()));
                        accepted.push(offered);
                    }
                }
                prop_assert_eq!(seen.highest(), accepted.iter().max().copied());
            }
        }
    }
}
