//! 600 callers in three processes fill one cache entry, which is a file.
//!
//! The time until the last caller is served is printed, and not asserted: it depends on the machine.

use std::path::Path;
use std::time::Duration;

use futures::future::join_all;
use support::helpers::*;
use support::{Cluster, boot_nanos, eventually};

const COMPUTATION: Duration = Duration::from_millis(500);
const LIMIT: Duration = Duration::from_secs(60);

#[test]
#[ignore = "runs as a child process of other tests"]
fn child_process_calls_fill_once_concurrently() {
    let dir = told("WORKER_DIR");
    let file = |name| Path::new(&dir).join(name);
    block_on(async {
        let client = open(patient(told_urls(), Duration::from_secs(10)));
        drop(take(&client, "warm").await);
        eprintln!("ready");
        assert!(eventually(LIMIT, || file("go").exists()));
        let get = |_| {
            let look = || async { file("value").try_exists().map(|it| it.then_some(())) };
            client.lock("entry").fill_once(look, async |_held| {
                eprintln!("computes");
                tokio::time::sleep(COMPUTATION).await;
                std::fs::write(file("value"), "")
            })
        };
        for served in join_all((0..200).map(get)).await {
            served.unwrap().unwrap();
        }
        eprintln!("served {}", boot_nanos());
    });
}

fn is_computed_once(store: &str, urls: &str) {
    let dir = tempfile::tempdir().unwrap();
    let vars = [
        ("WORKER_URLS", urls),
        ("WORKER_DIR", dir.path().to_str().unwrap()),
    ];
    let mut workers = [(); 3].map(|()| {
        Worker::start(
            "process::fill::child_process_calls_fill_once_concurrently",
            &vars,
        )
    });
    for worker in &mut workers {
        worker.hear("ready", LIMIT);
    }
    let started = boot_nanos();
    std::fs::write(dir.path().join("go"), "").unwrap();
    let (mut computed, mut last) = (0, started);
    for mut worker in workers {
        last = last.max(worker.hear("served", LIMIT).parse().unwrap());
        let (status, said) = worker.finish(LIMIT);
        assert!(status.success(), "{said:#?}");
        computed += said.iter().filter(|line| *line == "computes").count();
    }
    assert_eq!(computed, 1);
    println!(
        "{store}: all served after {:?}",
        Duration::from_nanos(last - started)
    );
}

#[test]
fn fill_once_computes_once_for_600_callers_on_redis() {
    let cluster = Cluster::start(5);
    is_computed_once("Redis", &cluster.urls().join(" "));
}

#[cfg(feature = "postgres")]
#[test]
fn fill_once_computes_once_for_600_callers_on_postgres() {
    let server = support::Postgres::start();
    server.psql(quorumlock::POSTGRES_TABLE);
    is_computed_once("PostgreSQL", &server.url("postgres"));
}
