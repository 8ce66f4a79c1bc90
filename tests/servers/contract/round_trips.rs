//! Requests about many locks share their round trips, so a distant store answers them within `node_timeout`. So do the
//! hosts that skip a job.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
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

/// Hosts wait behind a run that fails, and then behind the one host that takes over. After that run, the test allows a
/// round trip for each host. In single file, each would take three or more.
fn assert_hosts_skip_together(url: &str, port: u16) {
    const HOSTS: u32 = 30;
    let proxy = Proxy::in_front_of(port);
    let url = url.replace("HOST", &format!("127.0.0.1:{}", proxy.port()));
    let hosts = Vec::from_iter((0..HOSTS).map(|_| open(patient([url.clone()], TTL))));
    let (runs, ended) = (AtomicUsize::new(0), OnceLock::new());
    let work = async |_held| {
        // The other hosts need this time to line up.
        tokio::time::sleep(10 * TRIP).await;
        if runs.fetch_add(1, SeqCst) == 0 {
            return Err("the first runner fails");
        }
        proxy.delay(TRIP / 2);
        ended.set(Instant::now()).map_err(|_| "it has run twice")
    };
    let outcomes = block_on(async {
        for host in &hosts {
            drop(take(host, "warm").await);
        }
        let hour = Duration::from_secs(3600);
        let calls = hosts.iter().map(|host| host.lock("report").wait(2 * TTL));
        try_join_all(calls.map(|lock| lock.once_per(hour).run(work))).await
    });
    let took = ended.get().expect("a host has taken over").elapsed();
    eprintln!("the last host left after {took:?}");
    let mut outcomes = outcomes.expect("no host gives up");
    outcomes.retain(|outcome| *outcome != Ok(None));
    outcomes.sort();
    assert_eq!(outcomes, [Ok(Some(())), Err("the first runner fails")]);
    assert!(took < TRIP * HOSTS, "{took:?}");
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

#[test]
fn waiting_hosts_skip_together_on_redis() {
    let server = support::Server::start();
    assert_hosts_skip_together("redis://HOST", server.port());
}

#[cfg(feature = "postgres")]
#[test]
fn waiting_hosts_skip_together_on_postgres() {
    let server = support::Postgres::on_tcp();
    server.psql(quorumlock::POSTGRES_TABLE);
    assert_hosts_skip_together("postgres://postgres@HOST/postgres", server.port());
}

#[cfg(feature = "etcd")]
#[test]
fn waiting_hosts_skip_together_on_etcd() {
    let server = super::fixture::etcd(1, &[]);
    assert_hosts_skip_together("etcd://HOST", port_of(&server.hosts()[0]));
}

#[cfg(feature = "zookeeper")]
#[test]
fn waiting_hosts_skip_together_on_zookeeper() {
    let server = support::Zookeeper::start(1);
    assert_hosts_skip_together("zookeeper://HOST", port_of(&server.hosts()[0]));
}
