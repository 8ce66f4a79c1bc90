//! Tells ensembles apart before their root exists.
//!
//! An ensemble's id comes from its root, which only a grant creates. Until then, the servers of two ensembles look alike,
//! and the engine must not take the root's appearance for a loss of data.

use std::sync::{Arc, Mutex};

use futures::future::join_all;
use tokio::time::{Instant, timeout};

use super::error::Error;
use super::locked;
use super::root::{Root, id_of};
use super::session::Session;
use crate::proto::Fault;
use crate::store::members::{WAIT_AFTER_SUCCESS, different_clusters};

/// The sessions on the other servers, which a client without a root keeps in order to compare them later.
pub(super) struct Peers(Vec<Arc<Session>>);

impl Peers {
    pub(super) fn new(mut sessions: Vec<Arc<Session>>, own: &Arc<Session>) -> Self {
        sessions.retain(|session| !Arc::ptr_eq(session, own));
        Peers(sessions)
    }

    /// Awaits the root's id from `lookup`, and checks that the other servers have that root too. Returns whether there
    /// is a root. As when connecting, a server that does not answer soon is no evidence.
    ///
    /// # Errors
    /// The lookup fails, or a server belongs to another ensemble, which could grant the same locks.
    pub(super) async fn confirm_root(
        &self,
        root: &Root,
        lookup: impl Future<Output = Result<Option<String>, Error>>,
    ) -> Result<bool, Fault> {
        let started = Instant::now();
        let Some(id) = lookup.await.map_err(|error| error.fault(&root.path))? else {
            return Ok(false);
        };
        let limit = started.elapsed() + WAIT_AFTER_SUCCESS;
        let differs = async |peer: &Arc<Session>| {
            let read = async { tokio::try_join!(peer.sync(), peer.get(&root.path)) };
            matches!(timeout(limit, read).await, Ok(Ok((_, node))) if node.as_ref().map(id_of).as_ref() != Some(&id))
        };
        if join_all(self.0.iter().map(differs)).await.contains(&true) {
            return Err(different_clusters());
        }
        Ok(true)
    }
}

/// The name under which the engine knows the ensemble. All of a client's connections share it.
#[derive(Clone, Debug, Default)]
pub(super) struct Names(Arc<Mutex<Option<Named>>>);

#[derive(Debug)]
struct Named {
    id: Option<String>,
    name: String,
}

impl Names {
    /// The name for a new connection that has found this `id`, or no root. It changes only if a root has vanished.
    pub(super) fn of(&self, id: Option<String>) -> String {
        let mut last = locked(&self.0);
        let name = match last.take() {
            Some(last) if last.id.is_none() || last.id == id => last.name,
            _ => id
                .clone()
                .unwrap_or_else(|| format!("{:x}", getrandom::u64().unwrap_or(0))),
        };
        last.insert(Named { id, name }).name.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_changes_only_when_a_root_vanishes() {
        let names = Names::default();
        let ids = [None, None, Some("a"), Some("a"), None, Some("b"), Some("c")];
        let given = ids.map(|id| names.of(id.map(str::to_owned)));
        let changes = Vec::from_iter(given.windows(2).map(|pair| pair[0] != pair[1]));
        assert_eq!(changes, [false, false, false, true, false, true]);
    }
}
