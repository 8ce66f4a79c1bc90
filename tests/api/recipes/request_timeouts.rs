//! The guide's advice for request handlers: `wait` must leave time for the work within the request's timeout.

use std::cell::Cell;
use std::future::pending;
use std::time::Duration;

use futures::future::join_all;
use quorumlock::Lock;
use quorumlock::testing::Cluster;
use tokio::time::{sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);
const REQUESTS: u32 = 200;

#[derive(Clone, Copy, Debug)]
enum Fails {
    Open,
    Closed,
}

/// Sends ten requests a second with a timeout of 5 s to three clients, and returns whether each succeeded. They all want
/// one thumbnail, which takes 500 ms to render and is then stored. The first rendering hangs.
async fn serve(fails: Fails, configure: fn(Lock) -> Lock) -> Vec<bool> {
    let cluster = Cluster::with_tokio_clock(3);
    let locks = [(); 3].map(|()| configure(cluster.client().lock("thumbnail:7")));
    let (is_first, is_stored) = (Cell::new(true), Cell::new(false));
    let render = async || {
        if is_first.replace(false) {
            pending::<()>().await;
        }
        if !is_stored.get() {
            sleep(SECOND / 2).await;
            is_stored.set(true);
        }
    };
    let handle = async |lock: &Lock| match fails {
        Fails::Open => lock.fail_open().run(|_held| render()).await.is_ok(),
        Fails::Closed => lock.run(|_held| render()).await.is_ok(),
    };
    let request = async |number: u32| {
        sleep(number * SECOND / 10).await;
        let lock = &locks[number as usize % locks.len()];
        timeout(5 * SECOND, handle(lock)).await == Ok(true)
    };
    join_all((0..REQUESTS).map(request)).await
}

#[tokio::test(start_paused = true)]
async fn short_wait_recovers_from_hung_work() {
    for fails in [Fails::Open, Fails::Closed] {
        let served = serve(fails, |lock| lock.wait(2 * SECOND)).await;
        // The thumbnail exists after 5.5 s, so only requests of the first 3.5 s should give up.
        assert!(!served[40..].contains(&false), "{fails:?}: {served:?}");
    }
}

/// This is the reason for the advice: each turn goes to the caller that is about to be cancelled.
#[tokio::test(start_paused = true)]
async fn wait_above_the_timeout_starves_the_work() {
    for fails in [Fails::Open, Fails::Closed] {
        let served = serve(fails, |lock| lock).await;
        assert!(!served.contains(&true), "{fails:?}: {served:?}");
    }
}
