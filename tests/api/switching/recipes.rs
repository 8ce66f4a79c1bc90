//! The code of docs/switching.md, and the calls that its text describes.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use quorumlock::{Client, Config, Guard, Lock, LockState, RenewTicketError};
use tokio::time::{Instant, sleep, timeout_at};

pub async fn try_lock(lock: Lock) -> Result<Option<Guard>> {
    match lock.try_acquire().await {
        Ok(guard) => Ok(Some(guard)),
        Err(error) if error.is_contended() => Ok(None),
        Err(error) => Err(error.into()),
    }
}

pub fn like_rslock(config: Config) -> Config {
    let delay = Duration::from_millis(200);
    config
        .retry_attempts(3)
        .retry_delay(delay)
        .retry_max_delay(delay)
}

pub async fn may_send_alert(client: &Client) -> Result<bool> {
    let cooldown = client.lock("alert").at_least(Duration::from_mins(5));
    Ok(try_lock(cooldown.long_leases(true)).await?.is_some())
}

pub async fn lock_for_token(lock: Lock) -> Result<Option<String>> {
    match try_lock(lock).await? {
        Some(guard) => Ok(Some(guard.detach().await?.reveal())),
        None => Ok(None),
    }
}

/// Gives the lease a whole TTL again. The token stays valid.
pub async fn renew_by_token(client: &Client, token: &str) -> Result<()> {
    client.renew_ticket(&token.parse()?).await?;
    Ok(())
}

/// Returns `false` if the lease had already ended.
pub async fn unlock_by_token(client: &Client, token: &str) -> Result<bool> {
    Ok(client.release_ticket(&token.parse()?).await?)
}

pub async fn with_heartbeat<W: Future>(client: &Client, token: &str, work: W) -> Result<W::Output> {
    let ticket = token.parse()?;
    let validity = client.renew_ticket(&ticket).await?;
    let mut end = Instant::now() + validity;
    let heartbeat = async {
        loop {
            sleep((end - Instant::now()) / 3).await;
            let renewal = timeout_at(end, client.renew_ticket(&ticket)).await;
            match renewal.context("lease expired")? {
                Err(RenewTicketError::Unavailable(_)) => {}
                validity => end = Instant::now() + validity?,
            }
        }
    };
    tokio::select! {
        biased;
        lost = heartbeat => lost,
        output = work => if Instant::now() < end { Ok(output) } else { bail!("lease expired") },
    }
}

pub async fn is_locked(client: &Client, name: &str) -> Result<bool> {
    let status = client.status(name).await?;
    match status.state {
        LockState::Free => Ok(false),
        state if state.is_held() => Ok(true),
        _ => bail!("cannot tell: {status}"),
    }
}
