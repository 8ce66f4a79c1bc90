//! Requests about many locks share their round trips, so a distant store answers them within `node_timeout`.

use std::time::{Duration, Instant};

use futures::future::{join_all, try_join_all};
use support::Proxy;
use support::helpers::{block_on, open, patient, take};

const PERMITS: u32 = 100;
const TTL: Duration = Duration::from_secs(30);
const TRIP: Duration = Duration::from_millis(100);

/// Asserts that `call` takes less than a round trip for each permit, which leaves a busy machine seconds to spare.
async fn in_few_trips<T>(what: &str, call: impl Future<Output = T>) -> T {
    let began = Instant::now();
    let output = tokio::time::timeout(TRIP * PERMITS * 3 / 4, call).await;
    eprintln!("{what}: {:?}", began.elapsed());
    output.unwrap_or_else(|_| panic!("{what} takes too many round trips"))
}

/// `url` has the placeholder `HOST`, which stands for the server on `port` or for a slow proxy in front of it.
fn assert_shared_trips(url: &str, port: u16) {
    let proxy = Proxy::in_front_of(port);
    let [near, far] = [port, proxy.port()].map(|port| {
        let url = url.replace("HOST", &format!("127.0.0.1:{port}"));
        open(patient([url], TTL))
    });
    let names = Vec::from_iter((0..PERMITS).map(|number| format!("pool/{number}")));
    block_on(async {
        let guards = join_all(names.iter().map(|name| take(&near, name))).await;
        drop(take(&far, "warm").await);
        proxy.delay(TRIP / 2);

        let permit = far.semaphore("pool", names.len()).wait(Duration::ZERO);
        let refusal = in_few_trips("a refusal", permit.acquire_unless_held()).await;
        let refusal = refusal.expect_err("all permits are held");
        assert!(refusal.is_contended(), "{refusal}");

        // Each lock has its name as its label, so that replies cannot be mixed up unnoticed.
        let mut labels = Vec::new();
        for (guard, name) in guards.iter().zip(&names) {
            let label = near.label(guard).await.expect("held");
            assert_eq!(label.write(name).await, 1);
            labels.push(label);
        }
        let reads = try_join_all(names.iter().map(|name| far.status(name)));
        let statuses = in_few_trips("status", reads).await.expect("valid names");
        for (status, name) in statuses.iter().zip(&names) {
            assert_eq!(status.label.as_ref(), Some(name), "{status}");
        }

        let releases = try_join_all(names.iter().map(|name| far.force_release(name)));
        in_few_trips("force_release", releases)
            .await
            .expect("confirmed");
        permit
            .acquire_unless_held()
            .await
            .map(drop)
            .expect("a free permit");
    });
}

#[cfg(any(feature = "etcd", feature = "zookeeper"))]
fn port_of(host: &str) -> u16 {
    host.parse::<std::net::SocketAddr>()
        .expect("an address")
        .port()
}

#[test]
fn full_semaphore_takes_few_trips_on_redis() {
    let server = support::Server::start();
    assert_shared_trips("redis://HOST", server.port());
}

#[cfg(feature = "postgres")]
#[test]
fn full_semaphore_takes_few_trips_on_postgres() {
    let server = support::Postgres::on_tcp();
    server.psql(quorumlock::POSTGRES_TABLE);
    assert_shared_trips("postgres://postgres@HOST/postgres", server.port());
}

#[cfg(feature = "etcd")]
#[test]
fn full_semaphore_takes_few_trips_on_etcd() {
    let server = super::fixture::etcd(1, &[]);
    assert_shared_trips("etcd://HOST", port_of(&server.hosts()[0]));
}

#[cfg(feature = "zookeeper")]
#[test]
fn full_semaphore_takes_few_trips_on_zookeeper() {
    let server = support::Zookeeper::start(1);
    assert_shared_trips("zookeeper://HOST", port_of(&server.hosts()[0]));
}
