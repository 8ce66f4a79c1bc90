//! All servers lose their data, on each kind of set-up and with the default guard.

use std::time::{Duration, Instant};

use quorumlock::{Client, Config, ExtendError, Loss};

use support::helpers::{MS, block_on, open};
use support::{Cluster, Proxy, SentinelService, Server, ShardedCluster};

/// A failure-detection timeout that never ends a test's primary.
const NEVER: Duration = Duration::from_secs(600);

fn client(urls: &[String]) -> Client {
    let config = Config::new(urls.to_vec()).node_timeout(2_000 * MS);
    open(config.auto_extend(false).ttl(60_000 * MS))
}

/// Flushes the primaries among `servers`. A replica refuses, and follows its primary.
fn flush<'a>(servers: impl IntoIterator<Item = &'a Server>) {
    for server in servers {
        server.patient_probe().command(&["FLUSHALL"]);
    }
}

/// Running clients get no lock after the flush, the holder keeps its own, and a fail-open job runs on one host.
fn running_clients_stay_apart<'a>(urls: &[String], servers: impl IntoIterator<Item = &'a Server>) {
    let hosts = [(); 3].map(|()| client(urls));
    for host in &hosts {
        drop(block_on(host.lock("first").wait(60_000 * MS).acquire()).unwrap());
    }
    let guard = block_on(hosts[0].lock("held").acquire()).unwrap();
    flush(servers);
    for host in &hosts[1..] {
        block_on(host.lock("held").try_acquire()).unwrap_err();
    }
    let runs = hosts[1..].iter().map(|host| {
        let job = host.lock("job").at_least(30_000 * MS).fail_open();
        block_on(job.try_run(async |held| held.is_some())).unwrap()
    });
    assert_eq!(Vec::from_iter(runs), [Some(false), None]);
    assert!(block_on(hosts[1].list("job")).locks.is_empty());
    // The first extension finds the loss of data, and the repair follows it.
    let extends = || block_on(guard.extend()).is_ok();
    assert!(support::eventually(20_000 * MS, extends), "{guard:?}");
}

#[test]
fn running_clients_stay_apart_on_independent_nodes() {
    for nodes in [1, 3] {
        let cluster = Cluster::start(nodes);
        running_clients_stay_apart(&cluster.urls(), cluster.iter());
    }
}

#[test]
fn running_clients_stay_apart_on_sentinel() {
    let service = SentinelService::start(&Server::builder(), NEVER);
    running_clients_stay_apart(&[service.url()], &service.servers);
}

#[test]
fn running_clients_stay_apart_on_a_cluster() {
    let cluster = ShardedCluster::start(&Server::builder(), false, NEVER);
    running_clients_stay_apart(&[cluster.url()], &cluster.servers);
}

#[test]
fn holder_is_told_of_a_new_client() {
    for nodes in [1, 5] {
        let cluster = Cluster::start(nodes);
        let guard = block_on(client(&cluster.urls()).lock("job").acquire()).unwrap();
        flush(cluster.iter());
        let rival = block_on(client(&cluster.urls()).lock("job").acquire()).unwrap();
        block_on(rival.release()).unwrap();
        let is_told = || {
            matches!(
                block_on(guard.extend()),
                Err(ExtendError::Lost(Loss::Deleted))
            )
        };
        assert!(support::eventually(20_000 * MS, is_told), "{guard:?}");
    }
}

/// Behind Sentinel or in a cluster, a server without data may be a promoted replica. So a new client is refused, and the
/// holder keeps its lock.
fn new_client_is_refused<'a>(url: String, servers: impl IntoIterator<Item = &'a Server>) {
    let urls = [url];
    let guard = block_on(client(&urls).lock("job").wait(60_000 * MS).acquire()).unwrap();
    flush(servers);
    let error = block_on(client(&urls).lock("job").try_acquire()).unwrap_err();
    assert!(error.to_string().contains("restart_guard"), "{error}");
    let extends = || block_on(guard.extend()).is_ok();
    assert!(support::eventually(20_000 * MS, extends), "{guard:?}");
}

#[test]
fn new_client_is_refused_on_sentinel() {
    let service = SentinelService::start(&Server::builder(), NEVER);
    new_client_is_refused(service.url(), &service.servers);
}

/// A client with the primary's own address takes the flushed server for a new one, and says so in the marker.
#[test]
fn marker_of_a_plain_client_does_not_make_a_flushed_primary_new() {
    let service = SentinelService::start(&Server::builder(), NEVER);
    let urls = [service.url()];
    let _guard = block_on(client(&urls).lock("job").wait(60_000 * MS).acquire()).unwrap();
    flush(&service.servers);
    let plain = client(&[service.servers[0].url()]);
    drop(block_on(plain.lock("unrelated").acquire()).unwrap());
    let error = block_on(client(&urls).lock("job").try_acquire()).unwrap_err();
    assert!(error.to_string().contains("restart_guard"), "{error}");
}

#[test]
fn new_client_is_refused_on_a_cluster() {
    let cluster = ShardedCluster::start(&Server::builder(), false, NEVER);
    new_client_is_refused(cluster.url(), &cluster.servers);
}

#[test]
fn first_try_succeeds_once_new_servers_are_a_second_old() {
    for nodes in [1, 3] {
        let started = Instant::now();
        let cluster = Cluster::with(nodes, |_, server| server.untouched());
        let guard = block_on(client(&cluster.urls()).lock("job").try_acquire());
        assert!(guard.unwrap().is_held() && started.elapsed() >= 1_000 * MS);
    }
}

/// Without `INFO`, the new client cannot tell how old the server is. It reaches the server before the holder does.
#[test]
fn holder_beats_a_new_client_without_info() {
    let user = "--user app on >secret ~* &* +@all -info";
    let server = Server::builder().args(user.split(' ')).start();
    let as_app = |url: String| {
        let config = Config::new([url.replace("://", "://app:secret@")]);
        open(config.node_timeout(2_000 * MS))
    };
    let address = Proxy::in_front_of(server.port());
    let holder = as_app(address.url());
    let guard = block_on(holder.lock("job").acquire()).unwrap();
    address.refuse();
    server.restart_empty();
    let rival = as_app(server.url());
    let tried = std::thread::spawn(move || block_on(rival.lock("job").try_acquire()));
    let mut probe = server.patient_probe();
    let is_marked = || probe.get("quorumlock:since").is_some();
    assert!(support::eventually(20_000 * MS, is_marked));
    address.reopen();
    let refused = tried.join().unwrap().unwrap_err();
    assert!(refused.is_contended(), "{refused}");
    block_on(guard.release()).unwrap();
}
