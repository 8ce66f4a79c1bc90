//! Keeps the locks of a guard taken until a given time, after the guard has gone.

use std::time::Duration;

use futures::future::{Either, FutureExt};
use tokio::sync::watch;

use super::group::{Await, Group, fewest};
use super::relay::Relay;
use crate::api::core::Core;
use crate::proto::Expiry;
use crate::store::SessionLimit;

/// Sets the time at which the detached locks of one guard expire. It keeps neither the locks nor their clients alive.
pub(super) struct Keeper(Vec<(Group, Option<Sessions>)>);

/// What a group on ZooKeeper needs to stay taken for longer than one session.
struct Sessions {
    limit: SessionLimit,
    /// The client's [`Core::relays`].
    relays: watch::Sender<()>,
}

impl Keeper {
    pub(super) fn new(groups: &[(&Core, Group)]) -> Self {
        let groups = groups.iter().map(|(core, group)| {
            let sessions = core.session_limit().map(|limit| Sessions {
                limit: limit.clone(),
                relays: core.relays.clone(),
            });
            (group.clone(), sessions)
        });
        Keeper(groups.collect())
    }

    /// Whether ZooKeeper is known to refuse an extension to `span`. Only a [`Relay`] keeps a lock for that long.
    pub(super) fn needs_relay(&self, span: Duration) -> bool {
        let mut sessions = self.0.iter().flat_map(|(_, sessions)| sessions);
        sessions.any(|sessions| sessions.limit.below(span).is_some())
    }

    /// Makes the keys expire after `left`, with `label`. The operations are sent immediately, and the future counts the
    /// nodes that confirm them. The log names the locks by `resource`.
    pub(super) fn expire_after(
        &self,
        left: Duration,
        expiry: Expiry,
        label: &str,
        resource: &[u8],
        wait: Await,
    ) -> impl Future<Output = usize> + use<> {
        let writes = self.0.iter().map(|(group, sessions)| match sessions {
            Some(sessions) if let Some(limit) = sessions.limit.below(left) => {
                let relay = Relay {
                    group: group.clone(),
                    resource: resource.to_vec(),
                    label: label.to_owned(),
                    limit,
                    _running: sessions.relays.subscribe(),
                };
                Either::Left(relay.start(left).map(usize::from))
            }
            _ => Either::Right(group.write(&group.label_op(label, left, expiry), wait)),
        });
        fewest(writes.collect())
    }
}
