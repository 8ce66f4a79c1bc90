//! A root with many children. Long names stand in for large numbers.

use std::net::SocketAddr;
use std::ops::Range;
use std::time::{Duration, Instant, UNIX_EPOCH};

use futures::stream::{self, StreamExt};
use quorumlock::admin::{Finding, Severity};
use quorumlock::{Client, Config};
use support::helpers::*;
use support::*;

use crate::contract::fixture::TTL;

fn client(account: &str, host: &str) -> Client {
    let config = Config::new([format!("zookeeper://{account}{host}")]);
    open(config.ttl(30 * TTL).node_timeout(10 * TTL))
}

/// Runs jobs whose names have about `length` bytes, and whose marks expire at once.
async fn add_marks(client: &Client, numbers: Range<usize>, length: usize) {
    let run = async |number| {
        let lock = client.lock(format!("{}{number:04}", "x".repeat(length)));
        let job = lock.once_for(UNIX_EPOCH + TTL).expire_after(MS);
        let outcome = job.run(async |_held| Ok::<_, ()>(())).await;
        assert_eq!(outcome.unwrap(), Ok(Some(())));
    };
    let at_once = if length > 100 { 2 } else { 64 };
    stream::iter(numbers)
        .for_each_concurrent(at_once, run)
        .await;
}

async fn finding(client: &Client, words: &str) -> Option<Finding> {
    let report = client.check().await;
    assert_eq!(report.votes, 1, "{report}");
    let mut findings = report.findings.into_iter();
    findings.find(|finding| finding.measured.contains(words))
}

#[test]
fn check_leads_to_a_complete_restriction() {
    const RESTRICT: [&str; 2] = ["addauth digest app:pw", "setAcl -R /quorumlock auth::cdrwa"];
    let server = Zookeeper::start(1);
    let [anonymous, service] = ["", "app:pw@"].map(|account| client(account, &server.hosts()[0]));
    block_on(async {
        add_marks(&anonymous, 0..20, 50_000).await;
        assert!(finding(&service, "jute.maxbuffer").await.is_none());
        add_marks(&anonymous, 20..22, 50_000).await;
        let note = finding(&service, "jute.maxbuffer").await.expect("a note");
        assert_eq!(note.severity, Severity::Note);

        // With its default limit, the shell restricts only the root.
        server.script(&RESTRICT);
        let open = finding(&service, "is restricted, but anyone").await;
        assert_eq!(open.expect("a warning").severity, Severity::Warning);

        let (_, flag) = note.remedy.split_once("CLIENT_JVMFLAGS=").expect("a flag");
        assert!(include_str!("../../../docs/stores/zookeeper.md").contains(flag));
        server.script_with(&[flag.trim_end_matches(" zkCli.sh")], &RESTRICT);
        assert!(finding(&service, "anyone").await.is_none());
    });
}

#[support::tier(full, "stores 64 MiB of names")]
#[test]
fn search_names_its_limit_and_spares_held_locks() {
    let server = Zookeeper::start_large();
    let client = client("", &server.hosts()[0]);
    block_on(async {
        add_marks(&client, 0..1130, 60_000).await;
        let guard = take(&client, "job").await;
        let found = client.marks("").await;
        let fault = found.faults.values().next().expect("a fault");
        assert!(
            !found.complete && fault.to_string().contains("exceed 64 MiB"),
            "{fault}"
        );
        let warning = finding(&client, "locks work, but").await;
        assert!(warning.expect("a warning").remedy.contains("64 MiB"));
        guard.release().await.expect("it was held to the end");
    });
}

/// One deletion after the other would take six round trips each. The limit leaves a busy machine half a minute to spare.
#[test]
fn expired_marks_share_their_round_trips() {
    const MARKS: usize = 320;
    const TRIP: Duration = Duration::from_millis(100);
    let server = Zookeeper::start(1);
    let host = server.hosts().remove(0);
    let proxy = Proxy::in_front_of(host.parse::<SocketAddr>().unwrap().port());
    let (near, far) = (
        client("", &host),
        client("", &format!("127.0.0.1:{}", proxy.port())),
    );
    block_on(async {
        add_marks(&near, 0..MARKS, 1).await;
        far.ready().await.expect("a connection");
        proxy.delay(TRIP / 2);
        let began = Instant::now();
        let forgotten = far.forget_expired_marks("").await.unwrap();
        eprintln!("{MARKS} marks: {:?}", began.elapsed());
        assert!(began.elapsed() < TRIP * MARKS as u32 * 3 / 2);
        assert_eq!(forgotten.marks.len(), MARKS);
        assert!(forgotten.marks.is_sorted_by_key(|mark| &mark.resource));
        assert_eq!(near.marks("").await.marks, []);
    });
}
