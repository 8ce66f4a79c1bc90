//! Which locks can be one set.

use std::hash::{DefaultHasher, Hash, Hasher};

use super::any::Pool;
use super::part::Part;
use super::{Lock, What};
use crate::api::client::Client;
use crate::config::check_resource;
use crate::error::{ConfigError, Origin};
use crate::proto::key;

/// The most locks of one set.
const MOST: usize = 1_000;

impl Lock {
    /// All of several locks: whoever acquires it holds them all, or none. One [`Guard`](crate::Guard) holds
    /// them, and has one fencing token for all their resources.
    ///
    /// The locks may be of several clients. For resources of one client see [`Client::lock_all`]. What is
    /// set for the whole, such as [`Lock::ttl`], holds for each lock that has no such setting of its own;
    /// [`Lock::wait`] and [`Lock::wait_forever`] count for the whole only.
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// # futures::executor::block_on(async {
    /// use quorumlock::{Client, Lock};
    ///
    /// // On the way from one set of nodes to another, both exclude.
    /// let (old, new) = (Client::in_memory(3), Client::in_memory(5));
    /// let guard = Lock::all([old.lock("ledger"), new.lock("ledger")]).acquire().await?;
    /// assert!(old.lock("ledger").try_acquire().await.is_err());
    /// assert!(new.lock("ledger").try_acquire().await.is_err());
    /// # drop(guard);
    /// # Ok::<(), quorumlock::AcquireError>(()) }).unwrap();
    /// # }
    /// ```
    #[must_use]
    pub fn all(locks: impl IntoIterator<Item = Lock>) -> Lock {
        Lock::of(match parts(locks) {
            Ok((parts, _)) => What::All(parts.into()),
            Err(error) => What::Invalid(error),
        })
    }

    /// Any one of several locks: whoever acquires it holds the first that was free, and
    /// [`Guard::resource`](crate::Guard::resource) says which. For a number of equal permits see
    /// [`Client::semaphore`].
    ///
    /// Settings are as for [`Lock::all`].
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// # futures::executor::block_on(async {
    /// use quorumlock::{Client, Lock};
    ///
    /// let client = Client::in_memory(3);
    /// let gpu = Lock::any(["gpu/0", "gpu/1"].map(|name| client.lock(name)));
    /// let (one, other) = (gpu.acquire().await?, gpu.acquire().await?);
    /// assert_ne!(one.resource(), other.resource());
    /// assert!(gpu.try_acquire().await.is_err());
    /// # Ok::<(), quorumlock::AcquireError>(()) }).unwrap();
    /// # }
    /// ```
    #[must_use]
    pub fn any(locks: impl IntoIterator<Item = Lock>) -> Lock {
        Lock::of(match parts(locks) {
            Ok((parts, _)) if parts.iter().any(is_shared) => What::Invalid(shared_choice()),
            Ok((parts, id)) => What::Any(Pool::new(parts, id).into()),
            Err(error) => What::Invalid(error),
        })
    }
}

impl Client {
    /// The locks on all of `resources`, as one: whoever acquires it holds them all, or none. Does no I/O.
    ///
    /// The [`Guard`](crate::Guard) has one fencing token for all resources. It holds while each of the locks
    /// is held: when one is lost, the others are released at once. Two callers who name the same resources
    /// in different orders never block each other for good.
    ///
    /// While it waits for one resource, it holds those whose names come before, and others miss them. Where
    /// many callers want overlapping sets all the time, let them lock one common name instead.
    ///
    /// An empty list, or a resource that is named twice, is an error of [`Lock::acquire`].
    ///
    /// # Round trips
    /// One if all are free, now and then two. If one is not: those of that lock, and one or two for the rest.
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// # futures::executor::block_on(async {
    /// use quorumlock::Client;
    ///
    /// let client = Client::in_memory(5);
    /// let guard = client.lock_all(["account/1", "account/2"]).acquire().await?;
    /// assert_eq!(guard.resources(), [b"account/1", b"account/2"]);
    /// assert!(client.lock("account/2").try_acquire().await.is_err());
    /// guard.release().await?;
    /// assert!(client.lock("account/2").try_acquire().await.is_ok());
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// # }
    /// ```
    #[must_use]
    pub fn lock_all<R: AsRef<[u8]>>(&self, resources: impl IntoIterator<Item = R>) -> Lock {
        let locks = resources.into_iter().map(|resource| self.lock(resource));
        Lock::all(locks)
    }

    /// A semaphore: at most `permits` callers hold it at a time, in all processes together. Does no I/O.
    ///
    /// A permit is an ordinary lock. Those of `semaphore("uploads", 3)` are `uploads/0`, `uploads/1` and
    /// `uploads/2`, and [`Guard::resource`](crate::Guard::resource) says which one a guard holds. So
    /// [`Client::status`] and [`Client::list`] show them, and callers with different numbers of permits share
    /// those that both know.
    ///
    /// Fencing tokens grow from holder to holder of one permit. Those of two permits say nothing about each
    /// other.
    ///
    /// There are 1 to 1,000 permits; another number is an error of [`Lock::acquire`]. To limit how often
    /// something happens, rather than how many do it at a time, a rate limiter does better.
    ///
    /// # Round trips
    /// One or two while half of the permits are free, more when few are. While none is free, nothing is sent.
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// # futures::executor::block_on(async {
    /// use quorumlock::Client;
    ///
    /// let uploads = Client::in_memory(5).semaphore("uploads", 2);
    /// let (one, other) = (uploads.acquire().await?, uploads.acquire().await?);
    /// assert!(uploads.try_acquire().await.is_err());
    /// drop(one);
    /// assert!(uploads.acquire().await.is_ok());
    /// # drop(other);
    /// # Ok::<(), quorumlock::AcquireError>(()) }).unwrap();
    /// # }
    /// ```
    #[must_use]
    pub fn semaphore(&self, name: impl AsRef<[u8]>, permits: usize) -> Lock {
        if !(1..=MOST).contains(&permits) {
            let problem = "a semaphore has 1 to 1,000 permits";
            let remedy = "for more, limit the rate instead of the number";
            let error = ConfigError::new(problem, remedy);
            let error = error.of("permits", &permits.to_string(), &Origin::Code);
            return Lock::of(What::Invalid(error));
        }
        let permit = |number| [name.as_ref(), format!("/{number}").as_bytes()].concat();
        Lock::any((0..permits).map(|number| self.lock(permit(number))))
    }
}

fn is_shared(part: &Part) -> bool {
    part.own.as_ref().is_some_and(|own| own.shared)
}

/// Whoever shares a lock leaves it to all others.
pub(super) fn shared_choice() -> ConfigError {
    let problem = "a semaphore, or any of several locks, cannot be shared";
    let remedy = "share one lock, or all of several";
    ConfigError::new(problem, remedy).of("shared", "true", &Origin::Code)
}

/// The locks of a set in the order of their keys, which is the same for all clients, and a number that
/// tells the set from others.
fn parts(locks: impl IntoIterator<Item = Lock>) -> Result<(Vec<Part>, u64), ConfigError> {
    let wrong = |value: &str, problem, remedy| {
        Err(ConfigError::new(problem, remedy).of("locks", value, &Origin::Code))
    };
    let mut parts = Vec::new();
    for Lock { what, own } in locks {
        match what {
            What::One(part) => {
                check_resource(&part.resource)?;
                let key = key::lock_key(&part.core.settings().prefix, &part.resource);
                let set = part.core.source().set.clone();
                let own = Some(own.into());
                parts.push(((key, set), Part { own, ..part }));
            }
            What::Invalid(error) => return Err(error),
            What::All(_) | What::Any(_) => {
                let remedy = "name all locks in one set";
                return wrong("a set", "a set cannot hold another set", remedy);
            }
        }
    }
    if !(1..=MOST).contains(&parts.len()) {
        let (count, problem) = (parts.len().to_string(), "a set has 1 to 1,000 locks");
        return wrong(&count, problem, "name what is to be locked");
    }
    parts.sort_by(|(one, _), (other, _)| one.cmp(other));
    for pair in parts.windows(2) {
        if let [(one, part), (other, _)] = pair
            && one == other
        {
            let name = crate::error::Printable(&part.resource).to_string();
            return wrong(&name, "is in the set twice", "name each lock once");
        }
    }
    let alike = |what: fn(&Part) -> bool| parts.iter().all(|(_, it)| what(it) == what(&parts[0].1));
    if !alike(is_shared) {
        let remedy = "share all of them or none: they have one fencing token";
        return wrong(
            "a set",
            "some of its locks are shared, some are not",
            remedy,
        );
    }
    if !alike(|part| part.core.settings().fencing) {
        let remedy = "give all clients of a set the same setting";
        return wrong(
            "a set",
            "some of its clients have fencing, some have not",
            remedy,
        );
    }
    let mut hasher = DefaultHasher::new();
    parts.iter().for_each(|(id, _)| id.hash(&mut hasher));
    let parts: Vec<Part> = parts.into_iter().map(|(_, part)| part).collect();
    Ok((parts, hasher.finish()))
}
