//! "Report readiness and shut down" in docs/recipes.md of 0.1.16. Users have copied this code, so it stays unchanged.

/// `server` ends when its last request has finished, and so have the tasks that requests spawned.
pub async fn serve(
    client: &quorumlock::Client,
    server: tokio::task::JoinHandle<()>,
    sigterm: impl Future<Output = ()>,
) -> anyhow::Result<()> {
    let work = async |_leader| std::future::pending().await;
    let campaign = async {
        tokio::select! {
            result = client.lock("scheduler").lead("web-1", work) => anyhow::Ok(result?),
            () = sigterm => Ok(()), // Dropping the campaign resigns.
        }
    };
    // If the server panics, this drops the campaign too.
    tokio::try_join!(campaign, async { anyhow::Ok(server.await?) })?;
    if let Err(error) = client.close().await {
        eprintln!("{error}"); // An outage: the locks expire instead.
    }
    Ok(())
}
