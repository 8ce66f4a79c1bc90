//! What `check` reports, advises and costs on servers that have replicas.

use std::thread;

use support::helpers::MS;
use support::{Postgres, Proxy, SentinelService, Server, eventually};

use crate::common::{LIMIT, Running, command};

/// Runs `check`, and returns one line for each finding, with its remedy.
fn findings(url: &str, flags: &[&str]) -> String {
    let dir = tempfile::tempdir().unwrap();
    let mut check = command(dir.path(), &["check", "--json", "--node", url]);
    check.args(flags).env("QUORUMLOCK_NODE_TIMEOUT", "2s");
    let done = Running::start(check).finish();
    let report: serde_json::Value = serde_json::from_str(&done.out).expect(&done.err);
    let findings = report["findings"].as_array().unwrap().iter();
    Vec::from_iter(findings.map(ToString::to_string)).join("\n")
}

fn send(server: &Server, command: &str) {
    let words: Vec<_> = command.split(' ').collect();
    assert_eq!(server.patient_probe().command(&words).error(), None);
}

fn sentinel() -> SentinelService {
    SentinelService::start(&Server::builder(), 20 * LIMIT)
}

/// The check waits for a slow sentinel, but must not inspect the primary without a pause meanwhile.
#[test]
fn hung_sentinel_does_not_flood_the_primary() {
    let service = sentinel();
    let (primary, last) = (&service.servers[0], &service.sentinels[2]);
    let link = Proxy::in_front_of(last.port());
    link.delay(50 * MS);
    let [direct, slow] = [last.port(), link.port()].map(|port| format!(":{port}/"));
    let url = service.url().replace(&direct, &slow);
    let blames_witness = || findings(&url, &[]).contains("the witness");
    assert!(eventually(LIMIT, || !blames_witness()));

    last.pause();
    send(primary, "CONFIG RESETSTAT");
    assert!(blames_witness());
    let stats = primary.patient_probe().info("stats");
    let commands: u32 = stats["total_commands_processed"].parse().unwrap();
    assert!(commands < 700, "{commands} commands");
}

/// Redis replicates neither settings nor users, so a change on the primary alone ends at the next failover.
#[test]
fn remedies_for_a_primary_cover_its_replicas() {
    let (service, single) = (sentinel(), Server::start());
    for (server, url, has_replica) in [
        (&service.servers[0], service.url(), true),
        (&single, single.url(), false),
    ] {
        for (setting, wrong, right, remedy) in [
            (
                "CONFIG SET maxmemory-policy",
                "allkeys-lru",
                "noeviction",
                "noeviction",
            ),
            ("CONFIG SET maxmemory", "1", "0", "raise maxmemory"),
            (
                "CONFIG SET min-replicas-to-write",
                "2",
                "0",
                "needs that protection",
            ),
            ("ACL SETUSER default", "-zadd", "+zadd", "ACL SETUSER"),
            ("ACL SETUSER default", "-info", "+info", "ACL SETUSER"),
            ("ACL SETUSER default", "resetkeys", "allkeys", "ACL SETUSER"),
        ] {
            send(server, &format!("{setting} {wrong}"));
            let found = findings(&url, &[]);
            assert!(found.contains(remedy), "{found}");
            for finding in found.lines().filter(|line| line.contains(remedy)) {
                assert_eq!(finding.contains("replicas too"), has_replica, "{finding}");
            }
            send(server, &format!("{setting} {right}"));
        }
    }
}

/// A primary that is started without its data empties its replica.
#[test]
fn remedies_for_a_crashed_primary_prefer_its_replica() {
    let service = sentinel();
    service.servers[0].kill();
    let found = findings(&service.url(), &["--restart"]);
    for words in [
        "back if it has all its data",
        "until a replica has taken over",
    ] {
        assert!(found.contains(words), "{found}");
    }
}

/// A procedure that commits in a loop is one old statement, and is often seen waiting for the standby.
#[test]
fn postgres_backfill_is_not_taken_for_a_stalled_standby() {
    const BACKFILL: &str = "DO $$ BEGIN
        SET synchronous_commit = on;
        WHILE NOT EXISTS (SELECT FROM finished) AND clock_timestamp() < statement_timestamp() + '1 min' LOOP
            INSERT INTO backfill DEFAULT VALUES; COMMIT;
        END LOOP; END $$";
    let server = Postgres::start();
    server.psql(quorumlock::POSTGRES_TABLE);
    server.psql("CREATE TABLE backfill (); CREATE TABLE finished ()");
    let standby = server.standby();
    server.psql("ALTER SYSTEM SET synchronous_standby_names = '*'");
    server.psql("SELECT pg_reload_conf()");
    let is_old = "SELECT true FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND query_start < now() - interval '1 s'";
    let blames_standby = || findings(&server.url("postgres"), &[]).contains("a commit has waited");
    thread::scope(|scope| {
        scope.spawn(|| server.psql(BACKFILL));
        assert!(eventually(LIMIT, || server.psql(is_old) == "t"));
        let while_healthy = (0..5).any(|_| blames_standby());
        standby.pause();
        thread::sleep(1000 * MS);
        let while_stalled = blames_standby();
        standby.resume();
        server.psql("INSERT INTO finished DEFAULT VALUES");
        assert_eq!((while_healthy, while_stalled), (false, true));
    });
}

/// The nodes agree with each other, so only the host's clock can show the difference. It is no reason to fail.
#[test]
fn host_clock_that_differs_from_the_nodes_gets_a_note() {
    let clock = support::ServerClock::default();
    let redis = support::Cluster::with(3, |_, server| clock.of(server));
    let postgres = Postgres::start();
    postgres.kill();
    postgres.restart_on(&clock);
    postgres.psql(quorumlock::POSTGRES_TABLE);
    let dir = tempfile::tempdir().unwrap();
    for nodes in [redis.urls().join(" "), postgres.url("postgres")] {
        let check = |seconds| {
            clock.set(seconds);
            let mut check = command(dir.path(), &["check"]);
            check.env("QUORUMLOCK_NODES", &nodes);
            check.env("QUORUMLOCK_NODE_TIMEOUT", "2s");
            check.env("QUORUMLOCK_RESTART_GUARD", "off");
            Running::start(check).finish()
        };
        let close = check(30);
        assert!(!close.out.contains("this host's clock"), "{close:?}");
        for (seconds, words) in [(43_200, "12 h behind"), (-600, "10 min ahead of")] {
            let apart = check(seconds);
            let note = format!("note     this host's clock is {words} the");
            assert!(apart.out.contains(&note), "{apart:?}");
            assert_eq!(apart.code(), close.code(), "{apart:?}");
        }
    }
}
