//! A cancelled acquisition leaves no keys behind, at any point of cancellation: 60 runs, or 2,000 in the full tier.

use std::time::Duration;

use quorumlock::{Client, Lock};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use support::helpers::*;
use support::*;

const TTL: Duration = Duration::from_secs(30);
/// The simulated network delay: 20 ms in each direction.
const ROUND_TRIP: Duration = Duration::from_millis(40);
/// The deadline for cleaning up a cancelled acquisition: two node timeouts and three round trips.
const GONE: Duration = Duration::from_millis(1120);
/// The number of concurrent acquisitions.
const CONCURRENCY: u32 = 20;

struct Scene {
    cluster: Cluster,
    _proxies: Vec<Proxy>,
    client: Client,
    rival: Client,
}

/// Starts five nodes and two clients, and takes a first lock with each client. Newly started nodes cannot grant a lock
/// until the client has heard from enough of them, and that delay must not affect the test.
async fn scene() -> Scene {
    let cluster = Cluster::start(5);
    let proxies = Proxy::in_front_of_all(cluster.ports());
    proxies.iter().for_each(|proxy| proxy.delay(ROUND_TRIP / 2));
    let settings = settings(proxies.iter().map(Proxy::url), TTL);
    let scene = Scene {
        client: open(settings),
        rival: client(&cluster, TTL),
        cluster,
        _proxies: proxies,
    };
    for client in [&scene.client, &scene.rival] {
        let warm = take(client, "warm").await;
        warm.release().await.expect("released");
    }
    scene
}

impl Scene {
    /// Runs `drop_one` on many separate locks, and asserts that a rival gets each lock and that no key remains.
    async fn repeat<F>(&self, drop_one: fn(Lock, Duration) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let names = (0..pick(60, 2000)).map(|run| format!("dropped-{run}"));
        let names: Vec<String> = names.collect();
        let mut dice = Dice::new();
        let mut first_tries = 0;
        for names in names.chunks(CONCURRENCY as usize) {
            let mut tasks = JoinSet::new();
            for name in names {
                let lock = self.client.lock(name);
                let rival = self.rival.lock(name);
                let after = dice.span(120 * MS);
                tasks.spawn(async move {
                    drop_one(lock, after).await;
                    sleep(5 * ROUND_TRIP).await;
                    if let Ok(guard) = rival.try_acquire().await {
                        return (guard, true);
                    }
                    sleep(GONE - 5 * ROUND_TRIP).await;
                    let second = rival.try_acquire().await;
                    let second =
                        second.unwrap_or_else(|error| panic!("dropped after {after:?}: {error}"));
                    (second, false)
                });
            }
            while let Some(done) = tasks.join_next().await {
                let (guard, prompt) = done.expect("no panic");
                first_tries += usize::from(prompt);
                guard.release().await.expect("released");
            }
            let probe = self.cluster.probe();
            let gone = eventually_async(SLACK, || lock_keys(&probe).is_empty()).await;
            assert!(gone, "left behind: {:?}", lock_keys(&probe));
        }
        // The rival's first try should always succeed, but a pause of the machine can delay the cleanup.
        let tries = names.len();
        assert!(first_tries * 4 >= tries * 3, "{first_tries} of {tries}");
    }
}

#[tokio::test]
async fn cancelled_acquire_leaves_no_keys() {
    let scene = scene().await;
    scene
        .repeat(|lock, after| async move {
            // If the lock is granted before the timeout, the guard is dropped instead of the future.
            let _ = timeout(after, lock.acquire()).await;
        })
        .await;
}
