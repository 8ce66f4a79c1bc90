//! The code of examples/named_locks.md.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use quorumlock::{Client, Guard, ReleaseError};
use tokio::sync::Mutex;

#[derive(Default)]
pub struct NamedLocks(Mutex<HashMap<String, Arc<Guard>>>);

impl NamedLocks {
    pub async fn lock(&self, client: &Client, name: &str, ttl: Duration) -> Result<bool> {
        let lock = client.lock(name).ttl(ttl).long_leases(true);
        let guard = match lock.auto_extend(false).try_acquire().await {
            Err(error) if error.is_contended() => return Ok(false),
            outcome => outcome?,
        };
        let mut guards = self.0.lock().await;
        guards.retain(|_, guard| guard.is_held());
        guards.insert(name.to_owned(), Arc::new(guard));
        Ok(true)
    }

    pub async fn renew(&self, name: &str) -> Result<()> {
        let guard = self.0.lock().await.get(name).cloned();
        Ok(guard.context("not locked here")?.extend().await?)
    }

    pub async fn unlock(&self, name: &str) -> Result<()> {
        let guard = self.0.lock().await.remove(name);
        // If a renewal still has the guard, it releases the lock by dropping it.
        if let Some(guard) = Arc::into_inner(guard.context("not locked here")?)
            && let Err(lost @ ReleaseError::Lost(_)) = guard.release().await
        {
            return Err(lost.into());
        }
        Ok(())
    }
}
