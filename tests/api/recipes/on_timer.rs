//! "Run a job once per period" in docs/recipes.md of 0.1.16. Users have copied this code, so it stays unchanged.
use super::stderr::eprintln;

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorumlock::{Client, Held, JobOutcome};

const HOUR: Duration = Duration::from_hours(1);

pub async fn on_timer<W>(client: &Client, report: impl FnOnce(Held) -> W) -> anyhow::Result<()>
where
    W: Future<Output = anyhow::Result<()>>,
{
    // A run that hangs is cancelled after 20 minutes, and a waiting host takes over.
    let lock = client.lock("report").max_hold(HOUR / 3).wait(HOUR / 2);
    match lock.once_per(HOUR).run_or_skip(report).await?? {
        JobOutcome::Skipped(skip) if !skip.is_expected() => eprintln!("no report: {skip}"),
        _ => {}
    }
    Ok(())
}

pub async fn hourly<W>(client: &Client, now: impl Fn() -> SystemTime, report: impl Fn(Held) -> W)
where
    W: Future<Output = anyhow::Result<()>>,
{
    loop {
        let time = now().duration_since(UNIX_EPOCH).unwrap_or_default();
        tokio::time::sleep(HOUR - Duration::from_secs(time.as_secs() % HOUR.as_secs())).await;
        if let Err(error) = on_timer(client, &report).await {
            eprintln!("no report: {error:#}");
        }
    }
}
