//! What `check`, `status` and errors say about the way a database is set up.

use quorumlock::{Client, FaultKind, LockState, Severity};
use support::helpers::*;
use support::*;

use super::faults::server;
use crate::contract::bed::{TTL, kind, soon};

fn client(server: &Postgres, user: &str) -> Client {
    let url = format!("{}&user={user}", server.url("postgres"));
    open(patient([url], 10 * TTL))
}

/// The severity of the finding that has this text.
async fn finding(client: &Client, text: &str) -> Option<Severity> {
    let findings = client.check().await.findings;
    let found = findings.iter().find(|it| it.measured.contains(text));
    found.map(|it| it.severity)
}

#[test]
fn second_table_shows_in_check_and_in_the_fingerprints() {
    let server = server();
    server.psql(
        "CREATE USER web; CREATE USER worker; CREATE SCHEMA AUTHORIZATION worker;
         GRANT ALL ON quorumlock_lease TO web, worker",
    );
    let [web, worker] = ["web", "worker"].map(|user| client(&server, user));
    let fingerprints = async |client: &Client| {
        let status = client.status("job").await.expect("a name");
        (status.state == LockState::Free)
            .then_some((status.fingerprint, status.settings_fingerprint))
    };
    block_on(async {
        let shared = fingerprints(&web).await.expect("an answer");
        assert_eq!(fingerprints(&worker).await.as_ref(), Some(&shared));
        assert_eq!(finding(&web, "schema").await, None);
        server.psql(&format!("SET ROLE worker; {}", quorumlock::POSTGRES_TABLE));
        // The connected client follows the name to the new table, as new clients do.
        let differ = |(nodes, settings)| nodes != shared.0 && settings != shared.1;
        soon(async || fingerprints(&worker).await.is_some_and(differ)).await;
        let warning = Some(Severity::Warning);
        assert_eq!(
            finding(&web, "schema public, and there is another in worker").await,
            warning
        );
        assert_eq!(
            finding(&worker, "schema worker, and there is another in public").await,
            warning
        );
    });
}

#[test]
fn table_outside_the_search_path_is_named_and_not_called_missing() {
    let server = server();
    server.psql("CREATE SCHEMA private; ALTER TABLE quorumlock_lease SET SCHEMA private");
    block_on(async {
        let refused = client(&server, "postgres")
            .lock("job")
            .acquire()
            .await
            .unwrap_err();
        assert!(
            refused.to_string().contains("in the schema private"),
            "{refused}"
        );
        let url = server.url("postgres") + "&options=-csearch_path%3Dprivate";
        drop(take(&open(patient([url], TTL)), "job").await);
    });
}

#[test]
fn rows_that_row_level_security_hides_are_not_reported_as_free() {
    let server = server();
    server.psql(
        "CREATE USER locker; GRANT ALL ON quorumlock_lease TO locker;
         ALTER TABLE quorumlock_lease ENABLE ROW LEVEL SECURITY",
    );
    block_on(async {
        let owner = client(&server, "postgres");
        let _guard = take(&owner, "job").await;
        let blind = client(&server, "locker");
        assert_eq!(
            blind.status("job").await.expect("a name").state,
            LockState::Unknown
        );
        assert!(!blind.list("").await.complete);
        let refused = blind.lock("other").acquire().await.unwrap_err();
        assert_eq!(kind(&refused), Some(FaultKind::Permission), "{refused}");

        server.psql("CREATE POLICY locks ON quorumlock_lease TO locker USING (true)");
        let locker = client(&server, "locker");
        assert!(locker.status("job").await.expect("a name").state.is_held());
        assert_eq!(finding(&locker, "row-level").await, None);
        server.psql("ALTER POLICY locks ON quorumlock_lease USING (label IS NULL)");
        assert_eq!(finding(&locker, "row-level").await, Some(Severity::Warning));
    });
}

#[test]
fn check_reports_an_unlogged_table_and_one_that_an_api_exposes() {
    let server = server();
    let client = client(&server, "postgres");
    block_on(async {
        server.psql("CREATE ROLE anon; GRANT SELECT ON quorumlock_lease TO anon");
        assert_eq!(
            finding(&client, "API roles anon").await,
            Some(Severity::Warning)
        );
        server.psql("REVOKE ALL ON public.quorumlock_lease FROM PUBLIC, anon");
        assert_eq!(finding(&client, "API roles").await, None);
        server.psql("ALTER TABLE quorumlock_lease SET UNLOGGED");
        assert_eq!(finding(&client, "unlogged").await, Some(Severity::Critical));
    });
}

#[test]
fn check_reports_replication_that_can_lose_or_stall_grants() {
    let server = server();
    server.psql("CREATE USER locker; GRANT ALL ON quorumlock_lease TO locker");
    let client = client(&server, "locker");
    block_on(async {
        assert_eq!(finding(&client, "standby").await, None);
        let standby = server.standby();
        soon(async || {
            finding(&client, "replication is asynchronous").await == Some(Severity::Warning)
        })
        .await;
        server.psql("ALTER SYSTEM SET synchronous_standby_names = '*'");
        server.psql("SELECT pg_reload_conf()");
        soon(async || finding(&client, "standby").await.is_none()).await;

        // A real standby comes first in the list of hosts.
        let hosts = [&standby, &server].map(|it| it.dir().display().to_string());
        let both = format!("host={} user=locker dbname=postgres", hosts.join(","));
        let both = open(patient([both], 10 * TTL));
        take(&both, "job").await.release().await.expect("in time");

        drop(standby);
        soon(async || {
            finding(&client, "no standby is connected").await == Some(Severity::Critical)
        })
        .await;
    });
}

#[test]
fn listing_finds_a_lock_behind_a_full_page_of_other_rows() {
    let server = server();
    server.psql(
        "INSERT INTO quorumlock_lease (id, name, owner, until, token)
         SELECT sha256(name), name, '', 'infinity', 0 FROM generate_series(1, 10001) AS number,
                convert_to('quorumlock:{' || number || '}:done', 'UTF8') AS name",
    );
    let client = client(&server, "postgres");
    block_on(async {
        let _guard = take(&client, "job").await;
        let listing = client.list("").await;
        assert!(listing.complete && listing.locks.len() == 1, "{listing}");
    });
}
