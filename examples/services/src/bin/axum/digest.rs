//! Every instance runs the job's timer, and one of them sends the digest at each full hour.

use std::time::Duration;

use quorumlock::{AcquireError, Client, FencingToken};

const HOUR: Duration = Duration::from_hours(1);

/// Runs until the client closes.
pub async fn run(client: Client, send: impl Fn(FencingToken)) -> Result<(), AcquireError> {
    // `max_hold` cancels a run that hangs at an `await`, which would stop all later ones.
    let job = client.lock("digest").max_hold(HOUR / 3).once_per(HOUR);
    job.run_forever(async |held| {
        send(held.fencing_token());
        Ok::<_, !>(())
    })
    .await
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use quorumlock::testing::Cluster;
    use tokio::time::{Instant, sleep, timeout};

    use super::*;

    const MINUTE: Duration = Duration::from_mins(1);

    /// The second instance starts 20 minutes after the first, which stops half-way through the day.
    #[tokio::test(start_paused = true)]
    async fn digest_is_sent_at_each_full_hour() {
        let cluster = Cluster::with_tokio_clock(3);
        let (midnight, sent) = (Instant::now(), RefCell::new(Vec::new()));
        let instance = async |start, lifetime| {
            sleep(start).await;
            let send = |_token| sent.borrow_mut().push(midnight.elapsed().as_secs() / 60);
            _ = timeout(lifetime, run(cluster.client(), send)).await;
        };
        tokio::join!(
            instance(MINUTE, 12 * HOUR),
            instance(21 * MINUTE, 24 * HOUR)
        );
        assert_eq!(sent.take(), Vec::from_iter((1..=24).map(|hour| 60 * hour)));
    }
}
