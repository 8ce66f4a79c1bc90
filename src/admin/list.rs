//! Lists the locks on the nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use super::scan::{LISTING, Limits, Scan, batches};
use super::{ClientInfo, KeyState};
use crate::api::broadcast::NodeReply;
use crate::api::client::Client;
use crate::api::verdict::{self, LockState};
use crate::proto::{AdminOp, AdminReply, Fault, FaultKind, key};

#[cfg(feature = "_command")]
mod named;

/// The locks whose resource begins with a prefix. Comes from [`Client::list`](crate::Client::list).
///
/// With the feature `serde` it can be serialised.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[must_use = "a listing is to be looked at"]
#[non_exhaustive]
pub struct Listing {
    /// The requested prefix of the resource names.
    #[cfg_attr(
        feature = "serde",
        serde(flatten, serialize_with = "super::json::prefix")
    )]
    pub prefix: Vec<u8>,
    /// Whether the listing contains every lock that was held throughout the call, each with a known state. It can be
    /// `false` if nodes failed or a limit was reached.
    pub complete: bool,
    /// The limit that has made the listing incomplete.
    #[cfg_attr(feature = "serde", serde(skip))]
    pub(super) truncation: Option<Truncation>,
    /// How many nodes make a quorum.
    pub needed: usize,
    /// See [`Status::fingerprint`](crate::admin::Status::fingerprint).
    pub fingerprint: String,
    /// See [`Status::settings_fingerprint`](crate::admin::Status::settings_fingerprint).
    pub settings_fingerprint: String,
    /// The nodes that failed, with the reason.
    pub faults: BTreeMap<String, Fault>,
    /// The locks, sorted by the bytes of their names. Locks that are free on a quorum are left out.
    pub locks: Vec<Listed>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Truncation {
    /// Too many locks have the prefix.
    Locks,
    /// The time was too short for Redis's `SCAN`, which visits every key of the database, whatever the prefix.
    Keys,
}

/// One lock of a [`Listing`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct Listed {
    /// The resource, byte for byte.
    #[cfg_attr(
        feature = "serde",
        serde(flatten, serialize_with = "super::json::resource")
    )]
    pub resource: Vec<u8>,
    /// The state of the lock, as a quorum of nodes reports it.
    #[cfg_attr(feature = "serde", serde(flatten))]
    pub state: LockState,
    /// The holder's label.
    pub label: Option<String>,
    /// See [`Status::holder`](crate::admin::Status::holder).
    #[cfg_attr(feature = "serde", serde(skip_serializing_if = "Option::is_none"))]
    pub holder: Option<ClientInfo>,
    /// The number of nodes that have a key for this lock, of any owner.
    pub copies: usize,
    /// The largest number of those keys that have one owner.
    #[cfg_attr(feature = "serde", serde(skip))]
    pub(super) most_copies: usize,
    /// The time until the lock ends, or without a quorum until its first key expires.
    #[cfg_attr(feature = "serde", serde(skip))]
    pub(super) left: Option<Duration>,
}

/// The maximum number of locks that one request reads. Requests must be small, because extensions on the same
/// connection wait behind them.
const BATCH: usize = 128;

/// The listing of locks, for operators.
impl Client {
    /// Lists the locks whose resource begins with `prefix`, each with the state that a quorum reports. An empty prefix
    /// lists all locks.
    ///
    /// Names are looked for on all nodes (on Redis with `SCAN`), in small steps, for at most 10 s and 16 MiB of keys on
    /// each. The result has up to 10,000 locks; [`Listing::complete`] says whether there may be more. The user needs
    /// `+scan` in addition to the permissions for a lock. The call never fails: the faults of nodes are reported in the
    /// listing.
    ///
    /// # Cancel safety
    /// Dropping the future ends the search.
    ///
    /// # Round trips
    /// One per 128 locks. Redis adds one per 64 holders, and one per 5,000 keys of any kind on a node, or per 500 if
    /// over a tenth of them match.
    ///
    /// # Guarantee
    /// A complete listing has every lock that was held throughout the call. Locks that were acquired or released during
    /// the call may be missing.
    ///
    /// # Examples
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// # futures::executor::block_on(async {
    /// use quorumlock::Client;
    ///
    /// let client = Client::in_memory(5);
    /// let guard = client.lock("seat/12a").acquire().await?;
    /// let listing = client.list("seat/").await;
    /// assert_eq!(listing.locks[0].resource, b"seat/12a");
    /// assert!(listing.complete, "{listing}");
    /// # drop(guard);
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// # }
    /// ```
    pub async fn list(&self, prefix: impl AsRef<[u8]>) -> Listing {
        let listing = self.list_within(prefix.as_ref(), LISTING).await;
        self.name_holders(listing).await
    }

    pub(super) async fn list_within(&self, prefix: &[u8], limits: Limits) -> Listing {
        let nodes = &self.broadcaster();
        let until = nodes.now().after(limits.time);
        let (names, ends) = self.scan(Scan::Locks, prefix, limits).await;
        let few = names.len() <= limits.names;
        let limit = if few && nodes.now() >= until && !self.core().settings().is_store() {
            Truncation::Keys
        } else {
            Truncation::Locks
        };
        let names: Vec<_> = names.into_iter().take(limits.names).collect();
        let keys = nodes
            .on_each(|node| self.read_all(node, &names, limits))
            .await;
        let restart_faults = nodes.restart_faults().await;
        let keys = discount_restarted(keys, &restart_faults);
        let whole = ends.iter().zip(&restart_faults);
        let whole = whole
            .filter(|node| matches!(node, (Ok(true), None)))
            .count();
        // A held lock has keys on a quorum. If more nodes were scanned completely than a quorum can leave out, at least
        // one of them has the lock's key.
        let all_named = few && whole > nodes.quorum().spare();
        let mut faults = BTreeMap::new();
        for (node, restart) in restart_faults.into_iter().enumerate() {
            let unread = keys[node].iter().find_map(|key| match key {
                KeyState::Failed(fault) => Some(fault.clone()),
                _ => None,
            });
            let restart = restart.filter(|_| !all_named);
            if let Some(fault) = ends[node].clone().err().or(restart).or(unread) {
                faults.insert(nodes.names[node].to_string(), fault);
            }
        }
        let locks = judge(names, keys);
        // A node can fail between the scan and the read of its keys. The state of a lock may then be unknown, which
        // makes the listing incomplete.
        let all_read = locks.iter().all(|lock| lock.state != LockState::Unknown);
        Listing {
            prefix: prefix.to_vec(),
            complete: all_named && all_read,
            truncation: (!all_named && (ends.contains(&Ok(false)) || !few)).then_some(limit),
            needed: nodes.quorum().needed(),
            fingerprint: self.fingerprint(),
            settings_fingerprint: self.core().settings().fingerprint(),
            faults,
            locks,
        }
    }

    /// Reads the keys of `names` on one node. It sends no more requests after a failure.
    async fn read_all(&self, node: usize, names: &[Vec<u8>], limits: Limits) -> Vec<KeyState> {
        let nodes = &self.broadcaster();
        let until = nodes.now().after(limits.time);
        let mut states = Vec::with_capacity(names.len());
        for batch in batches(names, BATCH) {
            let key = |name: &Vec<u8>| key::lock_key(&self.core().settings().prefix, name);
            let admin_op = AdminOp::Read(batch.iter().map(key).collect());
            let answer = match nodes.now() < until {
                true => nodes.send(node, admin_op).await,
                false => Err(Fault::new(FaultKind::Timeout, "too slow for so many locks")),
            };
            match key_states(answer, batch.len()) {
                Ok(keys) => states.extend(keys),
                Err(fault) => {
                    states.resize(names.len(), KeyState::Failed(fault));
                    break;
                }
            }
        }
        states
    }
}

/// The states in the reply to a read of `count` locks.
fn key_states(reply: NodeReply, count: usize) -> Result<Vec<KeyState>, Fault> {
    match reply? {
        AdminReply::Keys(keys) if keys.len() == count => Ok(keys),
        _ => Err(FaultKind::Protocol.into()),
    }
}

/// Applies [`verdict::discount_restarted`] to the keys of each node.
fn discount_restarted(
    nodes: Vec<Vec<KeyState>>,
    restart_faults: &[Option<Fault>],
) -> Vec<Vec<KeyState>> {
    let nodes = nodes.into_iter().zip(restart_faults);
    nodes
        .map(|(keys, restart)| {
            let discount = |key| verdict::discount_restarted(key, restart.clone());
            keys.into_iter().map(discount).collect()
        })
        .collect()
}

/// Derives each lock's state from the keys on all nodes, and returns the locks that are not free.
fn judge(names: Vec<Vec<u8>>, nodes: Vec<Vec<KeyState>>) -> Vec<Listed> {
    let listed = |(place, resource): (usize, Vec<u8>)| {
        let keys: Vec<_> = nodes.iter().map(|keys| keys[place].clone()).collect();
        let owners = verdict::owners(&keys);
        let copies = owners.iter().map(|(_, count)| count).sum();
        let state = verdict::judge(&keys);
        // Omit a lock whose key has expired since the scan, or contains data that is not a lock.
        let gone = state == LockState::Free || (state == LockState::Split && copies == 0);
        (!gone).then(|| Listed {
            resource,
            label: verdict::label(&keys),
            holder: ClientInfo::from_label(&keys),
            left: state
                .left()
                .or_else(|| keys.iter().filter_map(|key| key.owner()?.1).min()),
            state,
            copies,
            most_copies: owners.first().map_or(0, |(_, most)| *most),
        })
    };
    names.into_iter().enumerate().filter_map(listed).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::verdict::tests::keys;

    #[cfg(feature = "test-util")]
    #[tokio::test]
    async fn longer_prefix_is_advised_only_where_it_helps() {
        let client = Client::in_memory(1);
        let _guard = client.lock_all(["a", "b"]).acquire().await.unwrap();
        let warning =
            async |prefix: &[u8], limits| client.list_within(prefix, limits).await.warning();
        let small = Limits {
            names: 1,
            ..LISTING
        };
        assert!(warning(b"", small).await.unwrap().contains("longer prefix"));
        assert_eq!(warning(b"a", small).await, None);
        let brief = Limits {
            time: Duration::ZERO,
            ..LISTING
        };
        assert!(
            warning(b"a", brief)
                .await
                .unwrap()
                .contains("too many keys")
        );
    }

    #[test]
    fn unreadable_lock_is_listed_as_unknown() {
        let names = ["a", "b", "c", "d"].map(|name| name.as_bytes().to_vec());
        // Each string is a node, and each character position is a lock.
        let nodes = ["x010", "x01f", "x00f"].map(keys);
        let locks = judge(names.into(), nodes.into());
        let shown: Vec<_> = locks
            .iter()
            .map(|lock| (&lock.resource[..], lock.copies))
            .collect();
        assert_eq!(shown, [(&b"a"[..], 0), (b"c", 2)]);
        assert_eq!(locks[0].state, LockState::Unknown);
        assert!(locks[1].state.is_held());
    }
}
