//! Releases a lock regardless of its holder.

use tracing::warn;

use super::status::{NodeKey, causes, faults};
use super::{KeyState, OwnerId};
use crate::api::broadcast::Broadcaster;
use crate::api::client::Client;
use crate::api::verdict;
use crate::engine::Command;
use crate::error::{ConfigError, Printable};
use crate::proto::key::lock_key;
use crate::proto::record::{Record, RecordWrite, leader_key};
use crate::proto::{AdminOp, OwnerToken};

/// What [`Client::force_release`](crate::Client::force_release) found and deleted.
///
/// With the feature `serde` it can be serialised.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[must_use = "it says whose lock was taken"]
#[non_exhaustive]
pub struct ForcedRelease {
    /// The resource, byte for byte.
    #[cfg_attr(
        feature = "serde",
        serde(flatten, serialize_with = "super::json::resource")
    )]
    pub resource: Vec<u8>,
    /// Whether the lock had a holder, who has now lost too many keys to keep it.
    pub was_held: bool,
    /// That holder's label.
    pub label: Option<String>,
    /// The number of nodes on which a key was deleted.
    pub deleted: usize,
    /// With `plain_keys`, the number of nodes on which another library still holds the lock. Its key is not deleted,
    /// because it cannot be told from the application's data.
    pub left_alone: usize,
    /// How many nodes make a quorum.
    pub needed: usize,
    /// The owners whose keys were deleted, each with its number of nodes, largest first.
    pub owners: Vec<(OwnerId, usize)>,
    /// What each node had under the key before, in the order of the configuration.
    pub nodes: Vec<NodeKey>,
}

/// Why a lock may not be free after a forced release.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ForceReleaseError {
    /// Too few nodes answered. A holder may still have its key on the unreachable nodes, and may keep its lock with
    /// them. The keys that were found are deleted. Repeat the call once the nodes answer.
    #[error("{}", .0.doubt())]
    Unconfirmed(Box<ForcedRelease>),
    /// The resource's name cannot be used. Nothing was sent.
    #[error(transparent)]
    Invalid(#[from] ConfigError),
}

/// The forced release, for operators.
impl Client {
    /// Frees the lock on `resource`, regardless of its holder. This is for an operator who knows that the holder is
    /// gone, or must be stopped.
    ///
    /// The lock's key is deleted on every node. Anything that is not a lock is left alone. On Redis and Valkey, every
    /// string of 40 lower-case hexadecimal digits counts as a lock here, even one without an expiry.
    ///
    /// **The holder may still be at work.** It learns of the loss
    /// ([`Loss::Deleted`](crate::Loss::Deleted)) at its next extension, within `extend_every` and a
    /// node timeout, and until then another client may get the lock. Only a resource that checks [fencing
    /// tokens](crate::FencingToken) is protected meanwhile. An exclusive holder in this client learns of the loss at once.
    ///
    /// A holder sends no extensions in the last TTL before its `max_hold`. After a forced release in that time, it works on
    /// until `max_hold`, and the alert `QuorumlockLost` does not fire.
    ///
    /// # Guarantee
    /// After `Ok`, the holder cannot restore its lock, unless all nodes on which its key was deleted fail or lose their
    /// data before it hears from one of them. For readers on Redis and Valkey, that needs the
    /// operator's permission `+zrange`.
    ///
    /// # Errors
    /// [`ForceReleaseError::Unconfirmed`] if too few nodes answered to be certain: call it again
    /// once they do. [`ForceReleaseError::Invalid`] as for [`Client::status`].
    ///
    /// # Cancel safety
    /// If the future is dropped, the key may have been deleted on any number of nodes. The call can be repeated.
    ///
    /// # Round trips
    /// One. With `plain_keys`, one more if a key is left alone.
    ///
    /// # Examples
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// # futures::executor::block_on(async {
    /// use quorumlock::{Client, Loss};
    /// use quorumlock::testing::Cluster;
    ///
    /// let cluster = Cluster::new(5);
    /// let config = cluster.config().ttl(std::time::Duration::from_secs(2));
    /// let holder = cluster.client_with(config)?;
    /// let guard = holder.lock("nightly").acquire().await?;
    /// let freed = cluster.client().force_release("nightly").await?;
    /// assert!(freed.was_held, "{freed}");
    /// assert_eq!(guard.lost().await, Loss::Deleted);
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// # }
    /// ```
    #[doc(alias("force_unlock", "break_lock"))]
    pub async fn force_release(
        &self,
        resource: impl AsRef<[u8]>,
    ) -> Result<ForcedRelease, ForceReleaseError> {
        let resource = resource.as_ref();
        let keys = self.keys(resource, AdminOp::ForceRelease).await?;
        self.notify_watchers(resource);
        let left_alone = self.count_other_holders(resource, &keys).await?;
        let quorum = self.broadcaster().quorum();
        let failed = keys.iter().filter(|key| matches!(key, KeyState::Failed(_)));
        let owners = verdict::owners(&keys);
        let most = owners.first().map_or(0, |(_, most)| *most);
        // The holder may be this client, whose other callers must not wait for its next extension.
        if let (Some(&(owner, _)), Some(engine)) = (owners.first(), self.core().running())
            && most > quorum.spare()
        {
            let key = lock_key(&self.core().settings().prefix, resource).into();
            engine.send(Command::Forced { key, owner });
        }
        let freed = ForcedRelease {
            resource: resource.to_vec(),
            was_held: most > quorum.spare() && most + failed.count() >= quorum.needed(),
            label: verdict::label(&keys),
            deleted: keys.iter().filter_map(KeyState::owner).count(),
            left_alone,
            needed: quorum.needed(),
            owners,
            nodes: self.named(keys),
        };
        let (name, deleted) = (Printable(resource), freed.deleted);
        warn!(resource = %name, deleted, owners = ?freed.owners, "released by force");
        match freed.is_certain() {
            true => Ok(freed),
            false => Err(ForceReleaseError::Unconfirmed(Box::new(freed))),
        }
    }

    /// Counts the keys in `found` that a forced release leaves alone, and that [`Client::status`] shows as locks.
    async fn count_other_holders(
        &self,
        resource: &[u8],
        found: &[KeyState],
    ) -> Result<usize, ConfigError> {
        if !self.core().settings().plain_keys || !found.contains(&KeyState::Foreign) {
            return Ok(0);
        }
        let read = self.keys(resource, |key| AdminOp::Read(vec![key])).await?;
        let pairs = found.iter().zip(&read);
        Ok(pairs
            .filter(|pair| matches!(pair, (KeyState::Foreign, KeyState::Lock { .. })))
            .count())
    }

    /// Makes the lock's watchers read the lock again, by sending a write of the leader record. No holder has the owner
    /// token used here, so the nodes store nothing and only send the notification.
    fn notify_watchers(&self, resource: &[u8]) {
        let lock = self.lock(resource).single("force_release");
        if let (Ok(lock), Ok(nodes)) = (lock, Broadcaster::start(self.core())) {
            let write = RecordWrite {
                key: leader_key(&lock.key),
                lock: lock.key,
                owner: OwnerToken::new([0xff; 20]),
                record: Record::default(),
                lasts: Some(nodes.node_timeout),
            };
            drop(nodes.write(&AdminOp::WriteRecord(write.into()), 0));
        }
    }
}

impl ForcedRelease {
    /// Whether the release is certain to have ended the lock. That is the case if the holder lost so many keys that it
    /// gives up at its next extension, or if no owner can have had a quorum. Otherwise a holder may have its remaining
    /// keys on the nodes that did not answer, and may never read a tombstone (P6).
    fn is_certain(&self) -> bool {
        let failed = faults(&self.nodes).count();
        let (owner, most) = self.owners.first().copied().unwrap_or((OwnerId::SHARED, 0));
        let lost = if owner == OwnerId::SHARED {
            // Assume the worst case for a shared holder: it has a key on every node that did not answer, and on only as
            // many of the others as it needs for a quorum.
            most.min(self.needed.saturating_sub(failed))
        } else {
            most
        };
        lost > self.nodes.len() - self.needed || most + failed < self.needed
    }

    fn doubt(&self) -> String {
        let (name, faults) = (Printable(&self.resource), causes(&self.nodes));
        match self.nodes.len() {
            1 => format!("lock {name} may still be held: {faults}"),
            all => format!(
                "lock {name} may still be held: deleted on {} of {all} nodes, and unknown on {faults}",
                self.deleted
            ),
        }
    }
}

impl ForceReleaseError {
    /// The keys that were found and deleted despite the error.
    #[must_use]
    pub fn partial(&self) -> Option<&ForcedRelease> {
        match self {
            ForceReleaseError::Unconfirmed(freed) => Some(freed),
            ForceReleaseError::Invalid(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::verdict::tests::keys;
    use crate::quorum::Quorum;

    #[test]
    fn forced_release_succeeds_only_if_no_holder_can_extend() {
        for (text, certain) in [
            ("11111", true),
            ("111xx", true),
            ("11000", true),
            ("00000", true),
            ("000xx", true),
            // The holder may have keys on both unreachable nodes, and needs no node that has a tombstone.
            ("110xx", false),
            ("11xxx", false),
            ("1100x", false),
            ("xxxxx", false),
            // With four nodes, two deleted keys leave the holder without its quorum of three.
            ("11xx", true),
            ("1xxx", false),
            ("x", false),
            // A shared holder may have keys on both unreachable nodes, and on only one of the other three. It would
            // then have lost only one key.
            ("sssxx", false),
            ("sssss", true),
        ] {
            let keys = keys(text);
            let node = |state| NodeKey {
                node: "n:1".into(),
                state,
            };
            let freed = ForcedRelease {
                resource: b"job".to_vec(),
                was_held: false,
                label: None,
                deleted: 0,
                left_alone: 0,
                needed: Quorum::of(keys.len()).needed(),
                owners: verdict::owners(&keys),
                nodes: keys.into_iter().map(node).collect(),
            };
            assert_eq!(freed.is_certain(), certain, "{text}");
        }
    }
}
