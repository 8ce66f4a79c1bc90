//! The code of examples/refresh.md.

/// Every instance calls this once a minute. One of them does the work, and in an outage all do.
pub async fn refresh(
    client: &quorumlock::Client,
    fetch_prices: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<()> {
    let time = std::time::Duration::from_secs(55);
    let lock = client.lock("prices").at_least(time).fail_open();
    let work = async |_held| tokio::time::timeout(time, fetch_prices).await?;
    lock.try_run(work).await?.transpose()?; // The second `?` returns the work's error.
    Ok(())
}
