//! Calls with rslock's retry settings on a half-used lock.
//!
//! The calls arrive at random, each in a task of its own, like the requests of a service. They do not wait for each
//! other, so a slow library gets as many as a fast one.

use std::time::Duration;

use futures::future::join_all;
use harness::library::{Client, Library, TTL, new_name};
use harness::rounds::{interleave, quantile};
use harness::sized;
use harness::table::{header, number};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use support::{Cluster, Monitor};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

const LIBRARIES: [Library; 3] = [Library::Today, Library::Released, Library::Rslock];

/// rslock's defaults: three tries, with random pauses of up to 200 ms.
const ATTEMPTS: u32 = 3;
const DELAY: Duration = Duration::from_millis(200);

/// How long a granted call keeps the lock. It is long beside a round trip, so that the machine's speed matters little.
const WORK: Duration = Duration::from_millis(50);
/// The mean time between two calls for a lock, which therefore ask for half of the lock's time.
const GAP: Duration = Duration::from_millis(100);
/// Several locks are used side by side, only to measure more calls in the same time.
const LOCKS: usize = 5;

struct Call {
    /// The time until the grant or the refusal.
    took: Duration,
    is_granted: bool,
}

struct Round {
    calls: Vec<Call>,
    /// The requests that one node has received, without the commands inside scripts.
    requests: usize,
}

pub fn run() {
    let (servers, runtime) = (Cluster::start(5), harness::runtime());
    header(
        "clients | library",
        "median call | mean | 90th percentile | calls granted | requests per call and node",
    );
    for clients in [1, 2, 8] {
        let results = interleave(sized(3, 1), &LIBRARIES, |&library, round| {
            runtime.block_on(measure(library, clients, &servers, round as u64))
        });
        for (library, rounds) in LIBRARIES.iter().zip(results) {
            println!("| {clients} | {library} | {} |", cells(&rounds).join(" | "));
        }
    }
}

/// The figures over the calls of all rounds. About half of the calls succeed at their first try, so the median jumps
/// with small changes, and the mean is steadier.
fn cells(rounds: &[Round]) -> [String; 5] {
    let calls = rounds.iter().flat_map(|round| &round.calls);
    let millis = calls.clone().map(|call| call.took.as_secs_f64() * 1e3);
    let count = calls.clone().count() as f64;
    let granted = calls.filter(|call| call.is_granted).count();
    let requests: usize = rounds.iter().map(|round| round.requests).sum();
    [
        number(quantile(millis.clone(), 0.5)) + " ms",
        number(millis.clone().sum::<f64>() / count) + " ms",
        number(quantile(millis, 0.9)) + " ms",
        number(100.0 * granted as f64 / count) + " %",
        number(requests as f64 / count),
    ]
}

/// The seed decides when each call arrives, at which client, and for which lock.
async fn measure(library: Library, clients: usize, servers: &Cluster, seed: u64) -> Round {
    let clients = join_all((0..clients).map(|_| connect(library, servers.urls()))).await;
    let names = [(); LOCKS].map(|()| new_name());
    let mut rng = StdRng::seed_from_u64(seed);
    let monitor = Monitor::on(servers[0].port());
    let (mut arrival, mut tasks) = (Instant::now(), JoinSet::new());
    for _ in 0..sized(200, 20) {
        // Exponential gaps make the arrivals a Poisson process.
        arrival += GAP.mul_f64(-rng.random_range(f64::EPSILON..1.0).ln() / LOCKS as f64);
        sleep_until(arrival).await;
        let client = &clients[rng.random_range(0..clients.len())];
        let name = &names[rng.random_range(0..LOCKS)];
        tasks.spawn(call(client.clone(), name.clone()));
    }
    let calls = tasks.join_all().await;
    let commands = monitor.stop();
    let requests = commands.iter().filter(|seen| seen.from != "lua").count();
    join_all(clients.iter().map(Client::close)).await;
    Round { calls, requests }
}

async fn connect(library: Library, urls: Vec<String>) -> Client {
    macro_rules! open {
        ($version:ident) => {{
            let config = $version::Config::new(urls)
                .retry_attempts(ATTEMPTS)
                .retry_delay(DELAY)
                .retry_max_delay(DELAY);
            $version::Client::with_config(config).expect("valid settings")
        }};
    }
    let client = match library {
        Library::Today => Client::Today(open!(quorumlock)),
        Library::Released => Client::Released(open!(release)),
        Library::Rslock => Client::Rslock(rslock::LockManager::new(urls)),
    };
    client.pair(&new_name(), TTL).await.expect("a free lock");
    client
}

async fn call(client: Client, name: String) -> Call {
    let start = Instant::now();
    macro_rules! work_under {
        ($acquire:expr) => {{
            let result = $acquire.await;
            let call = Call {
                took: start.elapsed(),
                is_granted: result.is_ok(),
            };
            if let Ok(lock) = result {
                sleep(WORK).await;
                // A release that fails shows in the figures of the calls that follow.
                let _ = lock.release().await;
            }
            call
        }};
    }
    match client {
        Client::Today(client) => work_under!(client.lock(name).acquire()),
        Client::Released(client) => work_under!(client.lock(name).acquire()),
        Client::Rslock(manager) => work_under!(manager.lock(name.as_bytes(), TTL)),
    }
}
