//! Load across a network: every node stands behind a proxy that delays its replies.

use std::error::Error;
use std::time::{Duration, Instant};

use quorumlock::{Client, Config};
use tokio::task::JoinSet;

use crate::proxy::Proxy;

const TASKS: usize = 500;
const HELD: usize = 20_000;
const SPAN: Duration = Duration::from_secs(8);

/// The round trip, `ttl` and `node_timeout` of each line, in milliseconds. The last line has the manual's settings for
/// five regions, and the others have the default timeout for their TTL.
const ROUTES: [[u64; 3]; 5] = [
    [20, 10_000, 500],
    [20, 1_000, 50],
    [60, 3_000, 150],
    [150, 10_000, 500],
    [180, 30_000, 750],
];

/// The round trips that follow each other while the locks are held. The second line includes the time to adapt.
const HELD_ROUTES: [u64; 4] = [150, 450, 450, 150];

#[derive(Clone)]
enum Library {
    Quorumlock(Client),
    /// rslock does not extend its locks, so it always gets a long TTL.
    Rslock(rslock::LockManager),
}

impl Library {
    /// Acquires and releases a lock, and returns the time that the acquisition took.
    async fn pair(&self, name: &str) -> Option<Duration> {
        let start = Instant::now();
        match self {
            Self::Quorumlock(client) => {
                let guard = client.lock(name).acquire().await.ok()?;
                let took = start.elapsed();
                guard.release().await.ok().map(|()| took)
            }
            Self::Rslock(manager) => {
                let guard = manager
                    .acquire(name.as_bytes(), Duration::from_secs(10))
                    .await
                    .ok()?;
                let took = start.elapsed();
                guard.release().await;
                Some(took)
            }
        }
    }

    /// Lets `tasks` tasks acquire and release new names that begin with `prefix`.
    async fn measure(&self, prefix: &str, tasks: usize) -> Pairs {
        self.pair(prefix).await;
        let (start, mut workers) = (Instant::now(), JoinSet::new());
        for task in 0..tasks {
            let (library, prefix) = (self.clone(), format!("{prefix}/{task}"));
            workers.spawn(async move {
                let mut results = Vec::new();
                while start.elapsed() < SPAN {
                    results.push(library.pair(&format!("{prefix}/{}", results.len())).await);
                }
                results
            });
        }
        let results = workers.join_all().await.concat();
        let mut times: Vec<_> = results.iter().flatten().collect();
        let rate = times.len() as f64 / start.elapsed().as_secs_f64();
        times.sort_unstable();
        Pairs {
            rate,
            p99_millis: times
                .get(times.len() * 99 / 100)
                .map_or(f64::NAN, |time| time.as_secs_f64() * 1e3),
            failed: results.len() - times.len(),
        }
    }
}

struct Pairs {
    rate: f64,
    p99_millis: f64,
    failed: usize,
}

/// Runs the benchmark on the servers at `urls`, and prints its tables.
pub fn run(urls: &[String]) -> Result<(), Box<dyn Error>> {
    let proxies: Vec<_> = urls
        .iter()
        .map(|url| Proxy::start(url))
        .collect::<Result<_, _>>()?;
    tokio::runtime::Runtime::new()?.block_on(async {
        free_locks(&proxies).await?;
        held_locks(&proxies).await
    })
}

/// Sets the round trip, and returns the URLs that have it.
fn route(proxies: &[Proxy], round_trip: Duration) -> Vec<String> {
    for proxy in proxies {
        proxy.delay(round_trip);
    }
    proxies.iter().map(Proxy::url).collect()
}

/// The pairs a second if each takes exactly two round trips.
fn limit(tasks: usize, round_trip: Duration) -> f64 {
    tasks as f64 / (2.0 * round_trip.as_secs_f64())
}

async fn free_locks(proxies: &[Proxy]) -> Result<(), Box<dyn Error>> {
    println!(
        "{TASKS} tasks acquire and release new names for {SPAN:?}. The p99 is that of an acquire.\n"
    );
    println!(
        "| round trip | ttl | limit | pairs/s | rslock | ratio | p99 ms | rslock | failed | rslock |"
    );
    println!("|{}", "---:|".repeat(10));
    for (line, settings) in ROUTES.into_iter().enumerate() {
        let [round_trip, ttl, node_timeout] = settings.map(Duration::from_millis);
        let urls = route(proxies, round_trip);
        let client = Client::with_config(Config::new(&urls).ttl(ttl).node_timeout(node_timeout))?;
        let ours = Library::Quorumlock(client)
            .measure(&format!("ours/{line}"), TASKS)
            .await;
        let theirs = Library::Rslock(rslock::LockManager::new(urls))
            .measure(&format!("theirs/{line}"), TASKS)
            .await;
        println!(
            "| {round_trip:?} | {ttl:?} | {:.0} | {:.0} | {:.0} | {:.2} | {:.0} | {:.0} | {} | {} |",
            limit(TASKS, round_trip),
            ours.rate,
            theirs.rate,
            ours.rate / theirs.rate,
            ours.p99_millis,
            theirs.p99_millis,
            ours.failed,
            theirs.failed,
        );
    }
    Ok(())
}

async fn held_locks(proxies: &[Proxy]) -> Result<(), Box<dyn Error>> {
    let routes = HELD_ROUTES.map(Duration::from_millis);
    let client = Client::with_config(Config::new(route(proxies, routes[0])))?;
    let (start, mut calls) = (Instant::now(), JoinSet::new());
    for number in 0..HELD {
        let lock = client.lock(format!("held/{number}"));
        calls.spawn(async move { lock.acquire().await });
    }
    let guards: Vec<_> = calls
        .join_all()
        .await
        .into_iter()
        .collect::<Result<_, _>>()?;
    let (took, tasks) = (start.elapsed(), TASKS / 10);
    println!("\n{HELD} locks, acquired in {took:.1?}, are held while {tasks} tasks take others.\n");
    println!("| round trip | limit | pairs/s | p99 ms | failed | locks lost |");
    println!("|{}", "---:|".repeat(6));
    let library = Library::Quorumlock(client);
    for (line, round_trip) in routes.into_iter().enumerate() {
        route(proxies, round_trip);
        let Pairs {
            rate,
            p99_millis,
            failed,
        } = library.measure(&format!("beside/{line}"), tasks).await;
        let limit = limit(tasks, round_trip);
        let lost = guards.iter().filter(|guard| !guard.is_held()).count();
        println!(
            "| {round_trip:?} | {limit:.0} | {rate:.0} | {p99_millis:.0} | {failed} | {lost} |"
        );
    }
    Ok(())
}
