//! What only PostgreSQL can do, or do wrong.

use std::time::Duration;

use quorumlock::{
    AcquireError, Client, Config, FaultKind, FencingToken, Finding, Lock, Node, RestartGuard,
    Severity,
};
use tokio_postgres::NoTls;

use crate::contract::bed::{Bed, TTL, certificates, kind, soon};
use support::helpers::*;
use support::*;

/// For waits that end long before.
const PLENTY: Duration = Duration::from_secs(20);

fn client(server: &Postgres) -> Client {
    open(patient([server.url("postgres")], TTL))
}

#[test]
fn without_the_table_the_error_says_what_to_do_and_then_locks_work() {
    let server = Postgres::start();
    let client = client(&server);
    block_on(async {
        let refused = client.lock("job").wait(PLENTY).acquire().await.unwrap_err();
        assert!(matches!(refused, AcquireError::Rejected(_)), "{refused}");
        assert_eq!(kind(&refused), Some(FaultKind::NotSetUp));
        let text = refused.to_string();
        assert!(text.contains("run `quorumlock sql | psql`"), "{text}");
        let report = client.check().await;
        assert_eq!(report.findings[0].severity, Severity::Critical, "{report}");
        server.psql(quorumlock::POSTGRES_TABLE);
        server.psql(quorumlock::POSTGRES_TABLE);
        soon(async || client.lock("job").try_acquire().await.is_ok()).await;
        // Test servers write nothing to the disk, and the report says so.
        let report = client.check().await;
        let known = |finding: &Finding| finding.measured.starts_with("fsync is off");
        assert!(report.findings.iter().all(known), "{report}");
    });
}

#[test]
fn a_user_without_permissions_hears_which_are_missing() {
    let server = Postgres::start();
    server.psql(quorumlock::POSTGRES_TABLE);
    server.psql("CREATE USER locker; GRANT SELECT ON quorumlock_lease TO locker");
    let url = server
        .url("postgres")
        .replace("user=postgres", "user=locker");
    let client = open(patient([url], TTL));
    block_on(async {
        let refused = client.lock("job").acquire().await.unwrap_err();
        assert_eq!(kind(&refused), Some(FaultKind::Permission), "{refused}");
        let report = client.check().await.to_string();
        assert!(
            report.contains("needed: SELECT, INSERT and UPDATE"),
            "{report}"
        );
        server.psql("GRANT INSERT, UPDATE ON quorumlock_lease TO locker");
        drop(take(&client, "job").await);
    });
}

#[test]
fn what_only_sets_of_nodes_need_is_a_notice() {
    let config = || Config::new(["postgres://h/app"]);
    assert!(config().warnings().is_empty());
    let usual = config().restart_guard(RestartGuard::Auto);
    assert!(
        usual.warnings().is_empty(),
        "it stands so in the example file"
    );
    let strict = config().restart_guard(RestartGuard::Strict);
    strict.validate().expect("no error");
    let warning = strict.warnings().remove(0).to_string();
    assert!(
        warning.starts_with("restart_guard = \"strict\" (set in code): has no effect"),
        "{warning}"
    );
    let several = Config::new(["postgres://a/app", "redis://b"]);
    let error = several.validate().unwrap_err().to_string();
    assert!(error.contains("decides by itself"), "{error}");
}

/// The holder is gone, and only the table knows of its lease.
#[test]
fn a_crash_of_the_server_forgets_no_grant() {
    let Bed::Postgres(server) = Bed::postgres() else {
        unreachable!();
    };
    let settings = || patient([server.url("postgres")], 10 * TTL);
    block_on(async {
        let lock = open(settings()).lock("job").auto_extend(false);
        let _never_extended = lock.acquire().await.expect("it is free");
        server.restart();
        let other = open(settings());
        let refused = other.lock("job").try_acquire().await.unwrap_err();
        assert!(matches!(refused, AcquireError::Contended(_)), "{refused}");
    });
}

#[test]
fn a_guard_is_held_over_a_restart_of_the_server() {
    let Bed::Postgres(server) = Bed::postgres() else {
        unreachable!();
    };
    let client = open(patient([server.url("postgres")], 10 * TTL));
    block_on(async {
        let guard = take(&client, "job").await;
        server.restart();
        soon(async || guard.extend().await.is_ok()).await;
        guard.release().await.expect("in time");
    });
}

/// Somebody has looked at the table with a transaction open, and gone to lunch.
#[test]
fn a_row_that_somebody_keeps_locked_costs_the_others_nothing() {
    let Bed::Postgres(server) = Bed::postgres() else {
        unreachable!();
    };
    let config = patient([server.url("postgres")], 3 * TTL);
    let client = open(config.node_timeout(500 * MS));
    block_on(async {
        let names: Vec<_> = (0..8).map(|number| format!("blocked {number}")).collect();
        for name in &names {
            take(&client, name).await.release().await.expect("in time");
        }
        let blocked = take(&client, "blocked").await;
        let mut guards = Vec::new();
        for number in 0..10 {
            guards.push(take(&client, &format!("job {number}")).await);
        }
        let connected = tokio_postgres::connect(&server.config("postgres"), NoTls).await;
        let (operator, connection) = connected.expect("a connection");
        tokio::spawn(connection);
        let lock = "BEGIN; SELECT FROM quorumlock_lease \
                    WHERE name LIKE 'quorumlock:{blocked%' FOR UPDATE";
        operator.batch_execute(lock).await.expect("a row");
        // The others are free, and wanted.
        for name in names {
            let lock = client.lock(name).wait(PLENTY);
            tokio::spawn(async move { lock.acquire().await.map(drop) });
        }
        let loss = blocked.lost().await;
        println!("the one in the way: {loss}");
        tokio::time::sleep(TTL).await;
        for guard in &guards {
            assert!(guard.is_held(), "{:?}", guard.loss());
        }
    });
}

/// Somebody has written into the table by hand.
#[test]
fn a_row_with_odd_values_costs_the_others_nothing() {
    let Bed::Postgres(server) = Bed::postgres() else {
        unreachable!();
    };
    server.psql(
        "INSERT INTO quorumlock_lease (id, name, owner, until, token)
         SELECT sha256(name), * FROM (
         VALUES ('quorumlock:{endless}'::bytea, repeat('a', 40), 'infinity'::timestamptz, 128),
                ('quorumlock:{huge}', repeat('a', 100000000), 'epoch'::timestamptz + '99 years', 128),
                ('quorumlock:{free}', repeat('a', 40), '-infinity', 128),
                ('quorumlock:{spent}', repeat('a', 40), 'epoch', 9223372036854775807)
         ) AS odd (name)",
    );
    let client = client(&server);
    block_on(async {
        for odd in ["endless", "spent", "huge"] {
            let names = ["a", odd, "b", "free", "c"];
            let locks = names.map(|name| client.lock(name));
            let tries = locks.iter().map(|lock| lock.try_acquire());
            let tries = futures::future::join_all(tries).await;
            for (name, result) in names.iter().zip(tries) {
                match result {
                    Ok(guard) => guard.release().await.expect("in time"),
                    Err(error) => assert_eq!(*name, odd, "{error}"),
                }
            }
        }
        let refused = client.lock("endless").try_acquire().await.unwrap_err();
        assert!(matches!(refused, AcquireError::Contended(_)), "{refused}");
        let _guard = take(&client, "job").await;
        let listing = client.list("").await;
        assert!(listing.complete && listing.locks.len() == 2, "{listing}");
        let held = listing.locks.iter().all(|lock| lock.state.is_held());
        assert!(held, "{listing}");
    });
}

/// A service goes from five Redis nodes to PostgreSQL: all stop, `max_ttl` passes, all start.
#[test]
fn tokens_grow_over_a_move_from_redis() {
    let (redis, postgres) = (Cluster::start(5), Bed::postgres());
    let work = async |clients: [Client; 3]| {
        let tasks = clients
            .iter()
            .flat_map(|client| [client, client])
            .map(async |client| {
                let mut tokens = Vec::new();
                for _ in 0..50 {
                    let guard = client.lock("ledger").wait(PLENTY).acquire().await;
                    tokens.push(guard.expect("a turn").fencing_token());
                }
                tokens
            });
        let mut tokens = futures::future::join_all(tasks).await.concat();
        tokens.sort();
        let all = tokens.len();
        tokens.dedup();
        assert_eq!(tokens.len(), all, "a token came twice");
        (tokens[0], tokens[all - 1])
    };
    block_on(async {
        let old = || open(patient(redis.urls(), TTL));
        let (_, last) = work([old(), old(), old()]).await;
        tokio::time::sleep(TTL).await;
        let new = || postgres.client();
        let (first, _) = work([new(), new(), new()]).await;
        assert!(first > last, "{first} after {last}");
    });
}

#[test]
#[cfg(feature = "tls")]
fn tls_is_spoken_where_it_is_asked_for() {
    let file = |name: &str| certificates().join(name);
    let server = Postgres::secure(&file("server.pem"), &file("server.key"));
    server.psql(quorumlock::POSTGRES_TABLE);
    server.psql("CREATE USER locker PASSWORD 'secret'; GRANT ALL ON quorumlock_lease TO locker");
    let url = format!(
        "postgres://locker:secret@localhost:{}/postgres",
        server.port()
    );
    let client = |node: Node| open(patient([""; 0].map(str::to_owned), TTL).node(node));
    let secure = || Node::url(format!("{url}?sslmode=require"));
    block_on(async {
        drop(take(&client(secure().ca_file(file("ca.pem"))), "job").await);
        let refused = client(secure().ca_file(file("second-ca.pem"))).lock("job");
        let refused = refused.try_acquire().await.unwrap_err();
        assert_eq!(kind(&refused), Some(FaultKind::Tls), "{refused}");
        drop(take(&client(Node::url(&url)), "job").await);
    });
}

/// Three versions of a service, one after the other: the middle one locks on both stores.
#[test]
fn a_service_moves_without_a_stop_by_way_of_both_stores() {
    let (redis, postgres) = (Cluster::start(3), Bed::postgres());
    let old = || open(patient(redis.urls(), TTL)).lock("ledger");
    let new = || postgres.client().lock("ledger");
    let both = || Lock::all([old(), new()]).wait(PLENTY);
    block_on(async {
        let mut last = FencingToken::NONE;
        for (mine, neighbour) in [
            (old(), both()),
            (both(), old()),
            (both(), new()),
            (new(), both()),
        ] {
            let guard = mine.wait(PLENTY).acquire().await.expect("a free lock");
            assert!(neighbour.try_acquire().await.is_err());
            assert!(guard.fencing_token() > last, "{guard:?} after {last}");
            last = guard.fencing_token();
            guard.release().await.expect("in time");
        }
    });
}

#[test]
fn a_lock_cannot_be_shared_and_says_so_before_anything_is_sent() {
    let client = open(patient(
        ["postgres://nobody@127.0.0.1:1/none".to_owned()],
        TTL,
    ));
    let refused = block_on(client.lock("job").shared().acquire()).unwrap_err();
    assert!(matches!(refused, AcquireError::Invalid(_)), "{refused}");
    assert!(
        refused.to_string().contains("cannot be shared"),
        "{refused}"
    );
}

/// Where all tables are published, PostgreSQL 18 refuses writes to one that has such a key.
#[test]
fn the_key_of_the_table_is_no_generated_column() {
    let Bed::Postgres(server) = Bed::postgres() else {
        unreachable!();
    };
    let generated = "SELECT count(*) FROM pg_attribute WHERE attgenerated <> ''
                     AND attrelid = 'quorumlock_lease'::regclass";
    assert_eq!(server.psql(generated), "0");
}
