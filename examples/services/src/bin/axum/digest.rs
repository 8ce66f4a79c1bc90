//! Every instance's timer fires at the full hour, and one of them sends the digest.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorumlock::{Client, FencingToken, JobOutcome};
use tokio::time::sleep;

const HOUR: Duration = Duration::from_hours(1);

/// Runs until it is dropped. `now` reads the wall clock, which tokio cannot pause for a test.
pub async fn hourly(client: &Client, now: impl Fn() -> SystemTime, send: impl Fn(FencingToken)) {
    // `max_hold` cancels a run that hangs at an `await`, which would stop all later ones. The other instances wait for
    // longer than that, so that one of them can take over.
    let lock = client.lock("digest").max_hold(HOUR / 3).wait(HOUR / 2);
    loop {
        // An interval would count from this instance's start, and so fire between the other instances' ticks.
        let time = now().duration_since(UNIX_EPOCH).unwrap_or_default();
        sleep(HOUR - Duration::from_secs(time.as_secs() % HOUR.as_secs())).await;
        let run = lock.once_per(HOUR).run_or_skip(async |held| {
            send(held.fencing_token());
            Ok::<_, !>(())
        });
        match run.await {
            Ok(Ok(JobOutcome::Skipped(skip))) if !skip.is_expected() => {
                println!("no digest: {skip}");
            }
            Ok(_) => {}
            Err(error) => println!("no digest: {error}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use quorumlock::testing::Cluster;
    use tokio::time::{Instant, timeout};

    use super::*;

    const MINUTE: Duration = Duration::from_mins(1);

    /// The second instance starts 20 minutes after the first, which stops half-way through the day.
    #[tokio::test(start_paused = true)]
    async fn digest_is_sent_at_each_full_hour() {
        let cluster = Cluster::with_tokio_clock(3);
        let (midnight, sent) = (Instant::now(), RefCell::new(Vec::new()));
        let instance = async |start, lifetime| {
            sleep(start).await;
            let now = || UNIX_EPOCH + midnight.elapsed();
            let send = |_token| sent.borrow_mut().push(midnight.elapsed().as_secs() / 60);
            _ = timeout(lifetime, hourly(&cluster.client(), now, send)).await;
        };
        tokio::join!(
            instance(MINUTE, 12 * HOUR),
            instance(21 * MINUTE, 24 * HOUR)
        );
        assert_eq!(sent.take(), Vec::from_iter((1..=24).map(|hour| 60 * hour)));
    }
}
