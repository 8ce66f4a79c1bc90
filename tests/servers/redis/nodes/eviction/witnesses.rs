//! Full caches behind Sentinel and in a cluster.

use support::{SentinelService, ShardedCluster, cut_replication};

use super::*;

/// A failure-detection timeout that never ends a test's primary.
const NEVER: Duration = Duration::from_secs(600);

/// The keys in a cluster have a hash tag after the prefix.
const ANY_MARKER: &str = "quorumlock:*since";

fn sentinel_service() -> SentinelService {
    SentinelService::start(&Server::builder().cache(), NEVER)
}

/// Settings with a short `restart_delay`, and a wait that outlasts it.
fn short(url: &str) -> Config {
    patient([url.to_owned()], SHORT_TTL).wait(LIMIT)
}

/// Evicts the origin of a `primary` that was promoted, while a client runs, and then starts another client.
fn assert_evicted_origin_costs_no_try(url: &str, primary: &Server) {
    let service = open(short(url));
    drop(block_on(service.lock("first").acquire()).unwrap());
    let markers = || {
        let mut probe = primary.patient_probe();
        let keys = probe.keys(ANY_MARKER);
        Vec::from_iter(keys.iter().map(|key| probe.get(key)))
    };
    let before = markers();
    turn_over([primary], ORIGIN, &[ANY_MARKER]);
    try_once(&open(short(url))).unwrap();
    try_once(&service).unwrap();
    assert!(!before.is_empty() && markers() == before);
}

#[test]
fn evicted_origin_costs_no_try_after_a_sentinel_failover() {
    let service = sentinel_service();
    service.fail_over();
    assert_evicted_origin_costs_no_try(&service.url(), &service.servers[1]);
}

#[test]
fn evicted_origin_costs_no_try_after_a_cluster_failover() {
    let cluster = ShardedCluster::one_shard(&Server::builder().cache(), NEVER);
    cluster.fail_over(ShardedCluster::SLOTS[0]);
    let primary = cluster.owner(ShardedCluster::SLOTS[0]).unwrap();
    assert_evicted_origin_costs_no_try(&cluster.url(), &cluster.servers[primary]);
}

/// After the second turnover, a new process has written a marker of its own. That is no new primary, so the idle
/// client's extension counts at once.
#[test]
fn turnovers_cost_an_idle_sentinel_client_no_try() {
    let service = sentinel_service();
    let idle = running(short(&service.url()));
    turn_over([&service.servers[0]], MARKER, &[]);
    try_once(&idle).unwrap();
    turn_over([&service.servers[0]], MARKER, &[]);
    try_once(&open(short(&service.url()))).unwrap();
    let guard = block_on(idle.lock("job").try_acquire()).unwrap();
    block_on(guard.extend()).unwrap();
}

/// The cache is full again after the flush, and is older than `restart_delay`.
#[test]
fn sentinel_clients_wait_for_a_flushed_cache() {
    let cases = [(0, false), (0, true), (1, false), (1, true)];
    side_by_side(cases, |(database, is_running)| {
        let service = sentinel_service();
        let (cache, url) = (&service.servers[0], format!("{}/{database}", service.url()));
        // The first client writes the marker in either case.
        let first = running(short(&url));
        let client = is_running.then_some(first);
        turn_over([cache], MARKER, &[]);
        if database == 0 {
            run(cache, &["FLUSHALL"]);
        } else {
            flush_own_database(cache);
        }
        turn_over([cache], MARKER, &[]);
        let client = client.unwrap_or_else(|| open(short(&url)));
        assert_waits(&client, &format!("{database} {is_running}"));
    });
}

/// The replica has received the eviction of the marker and the origin, and nothing since. It is older than
/// `restart_delay`, and evicts keys once it is the primary.
#[support::tier(full, "waits for a server to outlive restart_delay")]
#[test]
fn new_client_waits_for_a_promoted_cache_without_a_marker() {
    let service = sentinel_service();
    let [old, new] = &service.servers;
    let config = || defaults(vec![service.url()]).max_ttl(10_000 * MS);
    drop(running(config()));
    turn_over([old], "quorumlock:*", &[]);
    sleep(17_000 * MS);
    service.await_replication();
    cut_replication(old, new);
    drop(running(config()));
    service.fail_over_from(0);
    turn_over([new], MARKER, &[]);
    assert_waits(&open(config()), "a failover");
}

/// Two primaries die, and the third gets their slots without their keys.
#[test]
fn new_client_waits_for_a_cache_that_took_over_lost_slots() {
    if support::server_version().0 < 7 {
        // Older servers do not count the subcommands of CLUSTER, which guarantees.md lists as an exception.
        return;
    }
    let cluster = ShardedCluster::start(&Server::builder().cache(), false, NEVER);
    let started = Instant::now();
    let successor = &cluster.servers[2];
    drop(running(short(&cluster.url())));
    turn_over([successor], ORIGIN, &[ANY_MARKER]);
    // With witnesses, `restart_delay` also covers the switchover.
    sleep((2 * OLD_AGE).saturating_sub(started.elapsed()));
    for lost in &cluster.servers[..2] {
        let id = lost.patient_probe().command(&["CLUSTER", "MYID"]);
        lost.kill();
        run(successor, &["CLUSTER", "FORGET", &id.text().unwrap()]);
    }
    run(successor, &["CLUSTER", "ADDSLOTSRANGE", "0", "10922"]);
    let mut probe = successor.patient_probe();
    let is_up = || probe.command(&["EXISTS", "any"]).error().is_none();
    assert!(eventually(LIMIT, is_up));
    let url = successor.url().replace("redis:", "redis+cluster:");
    assert_waits(&open(short(&url)), "lost slots");
}
