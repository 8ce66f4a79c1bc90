//! A step of the servers' clocks shortens a lease and does not end it, on each store that reports its time (P5).

use std::time::Duration;

use quorumlock::{Client, Config};
use support::{Cluster, SentinelService, Server, ServerClock, ShardedCluster};
use tokio::time::{Instant, sleep, sleep_until};

const TTL: Duration = Duration::from_secs(10);
const STEP: Duration = Duration::from_secs(2);
const NO_FAILOVER: Duration = Duration::from_secs(600);

/// One lease extends itself and must survive. The other does not, and shows that the client has seen the step.
async fn step_shortens_leases(urls: Vec<String>, clock: &ServerClock) {
    let client = Client::with_config(Config::new(urls).ttl(TTL)).unwrap();
    let automatic = client.lock("automatic").await.unwrap();
    let manual = client.lock("manual").auto_extend(false).await.unwrap();
    let granted = Instant::now();
    sleep(TTL / 10).await;
    clock.set_ahead(STEP);

    sleep_until(granted + TTL / 2).await;
    assert_eq!(manual.loss(), None);
    sleep_until(granted + TTL - STEP).await;
    assert!(!manual.is_held(), "the guard has outlasted its keys");
    sleep_until(granted + TTL).await;
    assert_eq!(automatic.loss(), None);
    client
        .lock("new")
        .try_acquire()
        .await
        .unwrap()
        .release()
        .await
        .unwrap();
    automatic.release().await.unwrap();
}

#[tokio::test]
async fn on_one_and_five_nodes() {
    let on = async |nodes| {
        let clock = ServerClock::default();
        let cluster = Cluster::with(nodes, |_, server| clock.of(server));
        step_shortens_leases(cluster.urls(), &clock).await;
    };
    tokio::join!(on(1), on(5));
}

#[tokio::test]
async fn on_sentinel() {
    let clock = ServerClock::default();
    let service = SentinelService::start(&clock.of(Server::builder()), NO_FAILOVER);
    step_shortens_leases(vec![service.url()], &clock).await;
}

#[tokio::test]
async fn on_cluster() {
    let clock = ServerClock::default();
    let cluster = ShardedCluster::start(&clock.of(Server::builder()), false, NO_FAILOVER);
    step_shortens_leases(vec![cluster.url()], &clock).await;
}

#[cfg(feature = "postgres")]
#[tokio::test]
async fn on_postgres() {
    let (clock, server) = (ServerClock::default(), support::Postgres::start());
    server.restart_on(&clock);
    server.psql(quorumlock::POSTGRES_TABLE);
    step_shortens_leases(vec![server.url("postgres")], &clock).await;
}
