//! Runs the recipe of the example `cache` through faults of the nodes, the cache and the origin.
//!
//! Three clients get 100 requests at once, and then 100 a second. Most requests time out if the callers query one after
//! another, which takes over a minute. Without any lock, none would.

#[path = "../../../examples/cache/recipe.rs"]
mod recipe;

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::time::Duration;

use quorumlock::{Client, Config};
use redis::AsyncConnectionConfig;
use redis::aio::MultiplexedConnection;
use support::helpers::{open, patient, take};
use support::{Cluster, Server};
use tokio::time::{Instant, sleep, sleep_until, timeout};

const SECOND: Duration = Duration::from_secs(1);
const REQUESTS: u32 = 500;

#[derive(Clone, Copy)]
struct Scene {
    query: Duration,
    wait: Duration,
    request_timeout: Duration,
    burst: u32,
    /// How many of the first queries return an error, or never return.
    failed_queries: u32,
    hung_queries: u32,
}

/// Every waiter reads the cache again after each fill. With faster queries, a busy machine cannot keep up with that.
const USUAL: Scene = Scene {
    query: Duration::from_millis(500),
    wait: SECOND,
    request_timeout: Duration::from_secs(20),
    burst: 100,
    failed_queries: 0,
    hung_queries: 0,
};

/// For scenes in which no caller should need the end of its wait. A busy machine then causes no further query either.
const LONG_WAIT: Scene = Scene {
    wait: Duration::from_secs(60),
    ..USUAL
};

#[derive(Debug, Default)]
struct Tally {
    served: u32,
    origin_errors: u32,
    queries: u32,
}

struct Service(Vec<(Client, MultiplexedConnection)>);

impl Service {
    async fn start(nodes: &Cluster, cache: &Server) -> Service {
        Service::with_config(patient(nodes.urls(), 10 * SECOND), cache).await
    }

    async fn with_config(config: Config, cache: &Server) -> Service {
        let cache = redis::Client::open(cache.url()).unwrap();
        // On a busy machine, the default timeouts could make a healthy cache unreadable.
        let options = AsyncConnectionConfig::new()
            .set_connection_timeout(Some(10 * SECOND))
            .set_response_timeout(Some(10 * SECOND));
        let mut instances = Vec::new();
        for number in 0..3 {
            let client = open(config.clone());
            drop(take(&client, &format!("warm/{number}")).await);
            let connection = cache.get_multiplexed_async_connection_with_config(&options);
            instances.push((client, connection.await.unwrap()));
        }
        Service(instances)
    }

    async fn serve(&self, scene: Scene) -> Tally {
        let (start, queries) = (Instant::now(), Arc::new(AtomicU32::new(0)));
        let mut requests = Vec::new();
        for (number, (client, cache)) in (0..REQUESTS).zip(self.0.iter().cloned().cycle()) {
            if let Some(later) = number.checked_sub(scene.burst) {
                sleep_until(start + later * SECOND / 100).await;
            }
            let queries = Arc::clone(&queries);
            // Spawning also shows that the recipe's future is `Send`, as web frameworks demand.
            requests.push(tokio::spawn(timeout(scene.request_timeout, async move {
                let query = || query(scene, queries.fetch_add(1, SeqCst));
                recipe::prices(&client, &cache, scene.wait, query).await
            })));
        }
        let mut tally = Tally::default();
        for request in requests {
            match request.await.unwrap() {
                Ok(Ok(prices)) => tally.served += u32::from(prices == "tea 3"),
                Ok(Err(error)) => {
                    assert_eq!(error.to_string(), "the origin fails");
                    tally.origin_errors += 1;
                }
                Err(_timeout) => {}
            }
        }
        tally.queries = queries.load(SeqCst);
        println!("{tally:?}");
        assert!(tally.queries <= REQUESTS);
        tally
    }
}

async fn query(scene: Scene, number: u32) -> anyhow::Result<String> {
    if number < scene.hung_queries {
        pending::<()>().await;
    }
    sleep(scene.query).await;
    anyhow::ensure!(number >= scene.failed_queries, "the origin fails");
    Ok("tea 3".to_owned())
}

async fn on_healthy_servers(scene: Scene) -> Tally {
    let (nodes, cache) = (Cluster::start(5), Server::start());
    Service::start(&nodes, &cache).await.serve(scene).await
}

#[tokio::test]
async fn healthy_stampede_costs_one_query() {
    let tally = on_healthy_servers(LONG_WAIT).await;
    assert_eq!((tally.served, tally.queries), (REQUESTS, 1));
}

#[tokio::test]
async fn failed_query_is_repeated_once() {
    let scene = Scene {
        failed_queries: 1,
        ..LONG_WAIT
    };
    let tally = on_healthy_servers(scene).await;
    assert_eq!(
        (tally.served, tally.origin_errors, tally.queries),
        (REQUESTS - 1, 1, 2)
    );
}

#[tokio::test]
async fn failing_origin_builds_no_queue() {
    let scene = Scene {
        failed_queries: u32::MAX,
        ..USUAL
    };
    assert_eq!(on_healthy_servers(scene).await.origin_errors, REQUESTS);
}

#[tokio::test]
async fn hung_query_fails_only_its_request() {
    let scene = Scene {
        hung_queries: 1,
        ..USUAL
    };
    let tally = on_healthy_servers(scene).await;
    assert_eq!(tally.served, REQUESTS - 1);
    // The burst's waits end together, and later callers find its value.
    assert!(tally.queries < REQUESTS / 2);
}

#[tokio::test]
async fn dead_cache_fails_no_request() {
    let (nodes, cache) = (Cluster::start(5), Server::start());
    let service = Service::start(&nodes, &cache).await;
    cache.kill();
    assert_eq!(service.serve(LONG_WAIT).await.served, REQUESTS);
}

#[tokio::test]
async fn cache_that_stores_nothing_fails_no_request() {
    let (nodes, cache) = (Cluster::start(5), Server::start());
    let service = Service::start(&nodes, &cache).await;
    cache.probe().command(&["CONFIG", "SET", "maxmemory", "1"]);
    let tally = service.serve(USUAL).await;
    assert_eq!((tally.served, tally.queries), (REQUESTS, REQUESTS));
}

#[tokio::test]
async fn dead_only_server_fails_no_request() {
    let nodes = Cluster::start(1);
    let service = Service::start(&nodes, &nodes[0]).await;
    nodes[0].kill();
    assert_eq!(service.serve(LONG_WAIT).await.served, REQUESTS);
}

#[tokio::test]
async fn full_only_server_fails_no_request() {
    let nodes = Cluster::start(1);
    let service = Service::start(&nodes, &nodes[0]).await;
    nodes[0]
        .probe()
        .command(&["CONFIG", "SET", "maxmemory", "1"]);
    let tally = service.serve(USUAL).await;
    assert_eq!((tally.served, tally.queries), (REQUESTS, REQUESTS));
}

/// Requests fail until the silence counts as an outage, which takes under one of the scene's five seconds.
#[tokio::test]
async fn short_requests_recover_while_a_majority_hangs() {
    let (nodes, cache) = (Cluster::start(5), Server::start());
    let service = Service::with_config(Config::new(nodes.urls()), &cache).await;
    nodes.iter().take(3).for_each(Server::pause);
    let scene = Scene {
        query: SECOND / 10,
        wait: SECOND / 4,
        request_timeout: SECOND / 2,
        burst: 0,
        ..USUAL
    };
    let tally = service.serve(scene).await;
    assert!(tally.served > REQUESTS / 2 && tally.queries < REQUESTS / 2);
}
