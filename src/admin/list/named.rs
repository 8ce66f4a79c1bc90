//! Reads the locks whose names are known, without a search of the whole store.

use futures::stream::{self, StreamExt};

use super::{BATCH, Listed, discount_restarted, judge, key_states};
use crate::admin::scan::{SAMPLE, batches};
use crate::api::broadcast::{Broadcaster, ReplyWait};
use crate::api::client::Client;
use crate::config::check_resource;
use crate::proto::{AdminOp, AdminReply, KeyState, key};
use crate::store::{Address, StoreKind};

/// How many batches of known names are read at a time. This many hold all permits of the largest semaphore.
const NAMED_BATCHES: usize = 8;

impl Client {
    /// For the command, which looks for a semaphore's permits. Returns those of the locks `names` that are not free.
    /// All begin with `prefix`, and invalid ones are left out.
    #[doc(hidden)]
    pub async fn list_named(&self, prefix: &[u8], mut names: Vec<Vec<u8>>) -> Vec<Listed> {
        names.retain(|name| check_resource(name).is_ok());
        // These two stores need a request for each lock that is read, but only one for a search. A search on Redis
        // visits every application's keys, and one on PostgreSQL every row.
        let store = self.core().settings().store().map(Address::kind);
        if let Some(StoreKind::Etcd | StoreKind::Zookeeper) = store {
            let mut listing = self.list_within(prefix, SAMPLE).await;
            if listing.complete {
                listing.locks.retain(|lock| names.contains(&lock.resource));
                return listing.locks;
            }
        }
        let reads = Vec::from_iter(batches(&names, BATCH).map(|batch| self.read_named(batch)));
        stream::iter(reads).buffered(NAMED_BATCHES).concat().await
    }

    /// Returns those locks of one batch that are not free.
    async fn read_named(&self, names: &[Vec<u8>]) -> Vec<Listed> {
        let settings = self.core().settings();
        let keys = Vec::from_iter(
            names
                .iter()
                .map(|name| key::lock_key(&settings.prefix, name)),
        );
        if !settings.is_store() && self.are_absent(keys.clone()).await {
            return Vec::new();
        }
        let replies = self.read_promptly(AdminOp::Read(keys)).await.into_iter();
        let states = replies.map(|reply| {
            let failed = |fault| vec![KeyState::Failed(fault); names.len()];
            key_states(reply, names.len()).unwrap_or_else(failed)
        });
        let states =
            discount_restarted(states.collect(), &self.broadcaster().restart_faults().await);
        judge(names.to_vec(), states)
    }

    /// Whether a quorum of nodes has none of these keys. A restarted node may have lost one, and does not count.
    async fn are_absent(&self, keys: Vec<Vec<u8>>) -> bool {
        let Ok(nodes) = Broadcaster::start(self.core()) else {
            return false;
        };
        let mut replies = nodes.gather(&AdminOp::CountLocks(keys), ReplyWait::AfterQuorum);
        let mut empty_nodes = 0;
        while empty_nodes < nodes.quorum().needed()
            && let Some((node, reply)) = replies.next().await
        {
            let is_empty = reply == Ok(AdminReply::Count(0));
            empty_nodes += usize::from(is_empty && nodes.restart_faults().await[node].is_none());
        }
        empty_nodes >= nodes.quorum().needed()
    }
}
