//! One replica: a service with a job, a leader and a locked handler.

use std::time::Duration;

use quorumlock::Client;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::sleep;

use super::journal::Journal;

const STEP: Duration = Duration::from_millis(50);

pub async fn run(client: Client, period: Duration, journal: Journal) -> anyhow::Result<()> {
    let mut sigterm = signal(SignalKind::terminate())?;
    journal.note("up");

    let job = client.lock("digest").once_per(period);
    tokio::spawn(job.run_forever(move |_held| journal.digest(period)));

    let campaign = client.lock("scheduler").campaign("replica")?;
    tokio::spawn(async move {
        loop {
            if let Some(_leader) = campaign.leading() {
                journal.work("step", STEP).await;
            }
            sleep(STEP / 5).await;
        }
    });

    // Stands for a server whose requests are all cancelled as soon as their work has begun.
    let server = async {
        loop {
            if let Ok(guard) = client.lock("report").acquire().await {
                tokio::spawn(guard.run(move |_held| journal.work("report", 2 * STEP)));
            }
        }
    };
    tokio::select! {
        _ = sigterm.recv() => Ok(client.drain(Duration::from_secs(20)).await?),
        never = server => never,
    }
}
