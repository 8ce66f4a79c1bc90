//! The client's own pub/sub channel. For any lock that the client waits for, the nodes announce on this channel that
//! the client's turn has come (P32).

use std::sync::Arc;

use super::id::LockId;
use super::outbox::Outbox;
use crate::proto::queue::{ClientId, all_clients_channel, client_channel};
use crate::proto::{Op, OwnerToken};
use crate::quorum::{NodeSet, Quorum};

pub(crate) struct Inbox {
    quorum: Quorum,
    prefix: Arc<[u8]>,
    /// The client's id and channel name. They are created when the client first has to wait for a lock.
    address: Option<(ClientId, Arc<[u8]>)>,
    /// The nodes that have confirmed the subscription on their current connection.
    live: NodeSet,
    /// The nodes that have confirmed a subscription since `on_subscribed` last told the waiters to check their locks.
    renewed: NodeSet,
}

impl Inbox {
    pub(super) fn new(prefix: Arc<[u8]>, quorum: Quorum) -> Self {
        Inbox {
            quorum,
            prefix,
            address: None,
            live: NodeSet::EMPTY,
            renewed: NodeSet::EMPTY,
        }
    }

    /// Subscribes to the channel on first use, for the rest of the client's life. Returns `false` if no random bytes
    /// are available for the client's id.
    pub(super) fn open(
        &mut self,
        random: impl FnOnce() -> Option<OwnerToken>,
        outbox: &mut Outbox,
    ) -> bool {
        if self.address.is_none()
            && let Some(client) = random().map(|token| token.tail())
        {
            let own: Arc<[u8]> = client_channel(&self.prefix, client).into();
            for key in [Arc::clone(&own), all_clients_channel(&self.prefix).into()] {
                outbox.request(self.quorum.all(), LockId::NONE, &Op::Subscribe { key });
            }
            self.address = Some((client, own));
        }
        self.address.is_some()
    }

    pub(super) fn client(&self) -> Option<ClientId> {
        self.address.as_ref().map(|(client, _)| *client)
    }

    /// Whether a quorum of nodes delivers messages. Otherwise waiters have to poll.
    pub(super) fn is_live(&self) -> bool {
        self.quorum.reached_by(self.live)
    }

    /// Records that `node` has confirmed a subscription. Returns `true` if all waiters must check their locks again. A
    /// node removes a client from its queues while the client is not subscribed, so once a quorum has confirmed a new
    /// subscription, the client may have lost its places.
    pub(super) fn on_subscribed(&mut self, node: usize, channel: &[u8]) -> bool {
        if !matches!(&self.address, Some((_, own)) if **own == *channel) {
            return false;
        }
        self.live.insert(node);
        self.renewed.insert(node);
        let must_check = self.quorum.reached_by(self.renewed);
        if must_check {
            self.renewed = NodeSet::EMPTY;
        }
        must_check
    }

    pub(super) fn on_disconnect(&mut self, node: usize) {
        self.live.remove(node);
    }
}
