//! The recipes of docs/recipes.md and docs/guide.md for request handlers, jobs, tickets and shutdown.
//!
//! Some files have helpers that only the page of 0.1.16 shows. Their tests check that released programs keep working.

mod fail_open_shutdown;
mod fail_open_until_sigterm;
mod http_status;
mod job_outages;
mod job_takeovers;
mod job_timer;
mod on_timer;
mod rare_callers;
mod renderings;
mod report;
mod request_timeouts;
mod reservations;
mod run;
mod run_anyway;
mod run_to_end;
mod run_until_sigterm;
mod seat;
mod serve;
mod stderr;
mod thumbnail;

use std::future::pending;
use std::sync::mpsc;
use std::time::Duration;

use anyhow::Context;
use quorumlock::testing::{Cluster, Node};
use quorumlock::{Client, Lock};
use tokio::sync::{oneshot, watch};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use self::http_status::http_status;
use self::on_timer::on_timer;
use self::run_to_end::run_to_end;
use self::run_until_sigterm::run_until_sigterm;
use self::serve::serve;

const TTL: Duration = Duration::from_secs(10);

#[test]
fn page_shows_the_tested_code() {
    let guide = include_str!("../../../docs/guide.md");
    let recipes = include_str!("../../../docs/recipes.md");
    for (page, file) in [
        (guide, include_str!("thumbnail.rs")),
        (recipes, include_str!("../../../examples/cache/recipe.rs")),
        (recipes, include_str!("http_status.rs")),
        (recipes, include_str!("report.rs")),
        (recipes, include_str!("run_anyway.rs")),
        (recipes, include_str!("seat.rs")),
    ] {
        let (_, code) = file.split_once("\n\n").unwrap();
        assert!(page.contains(code), "{code}");
    }
}

#[tokio::test(start_paused = true)]
async fn report_runs_at_each_full_hour() {
    let cluster = Cluster::with_tokio_clock(3);
    let client = cluster.client();
    let last_run = async || client.status("report").await.unwrap().last_run.unwrap();
    report::start_reports(&client);
    sleep(Duration::from_mins(1)).await;
    let first = last_run().await.started;
    sleep(Duration::from_hours(1)).await;
    let gap = last_run().await.started.duration_since(first).unwrap();
    assert_eq!(gap.as_secs_f64().round(), 3600.0);
}

#[tokio::test]
async fn thread_of_a_cancelled_request_keeps_the_lock() {
    let lock = Client::in_memory(3).lock("job");
    let ((begin, begun), (end, ended)) = (oneshot::channel(), mpsc::channel());
    let render = move || (begin.send(()), ended.recv());
    let request = tokio::spawn(run_to_end(lock.clone(), |_held| spawn_blocking(render)));
    begun.await.unwrap();
    request.abort();
    assert!(request.await.unwrap_err().is_cancelled());
    let retry = lock.clone().wait(TTL / 50).await;
    assert!(retry.unwrap_err().is_contended());
    end.send(()).unwrap();
    assert!(lock.await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn cancelled_waiter_starts_no_work() {
    let cluster = Cluster::with_tokio_clock(3);
    let lock = cluster.client().lock("job");
    for _ in 0..4 {
        let request = run_to_end(lock.clone(), |_held| sleep(3 * TTL));
        assert!(timeout(TTL / 2, request).await.is_err());
    }
    assert_eq!(cluster.copies("job"), 3);
    sleep(TTL * 11 / 10).await;
    assert_eq!(cluster.copies("job"), 0);
}

/// The statuses of two handlers, one with `run` and one with `acquire`, whose work takes two TTLs.
async fn statuses(lock: Lock) -> [u16; 2] {
    let work = |_held| sleep(2 * TTL);
    let (run, acquire) = tokio::join!(lock.run(work), run_to_end(lock.clone(), work));
    [run.context("report"), acquire.context("report")]
        .map(|outcome| outcome.map_or_else(|error| http_status(&error), |()| 200))
}

#[tokio::test(start_paused = true)]
async fn statuses_survive_anyhow() {
    let cluster = Cluster::with_tokio_clock(3);
    let client = cluster.client();
    let lock = || client.lock("job");
    assert_eq!(statuses(lock()).await, [200; 2]);
    assert_eq!(statuses(client.lock("")).await, [500; 2]);
    assert_eq!(statuses(lock().max_hold(TTL)).await, [500; 2]);
    assert_eq!(statuses(lock().auto_extend(false)).await, [503; 2]);
    let _holder = cluster.client().lock("job").await.unwrap();
    assert_eq!(statuses(lock()).await, [409; 2]);
    cluster.nodes().iter().for_each(Node::kill);
    assert_eq!(statuses(lock()).await, [503; 2]);
}

#[tokio::test(start_paused = true)]
async fn run_succeeds_after_retry_after() {
    let cluster = Cluster::with_tokio_clock(3);
    let lock = cluster.client().lock("job").wait(TTL / 10);
    lock.run(async |_held| ()).await.unwrap();
    sleep(2 * TTL).await;
    cluster.nodes().iter().for_each(Node::restart_with_data);
    let error = lock.run(async |_held| ()).await.unwrap_err();
    sleep(error.retry_after().unwrap()).await;
    lock.run(async |_held| ()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn leader_stops_cleanly_in_an_outage() {
    let cluster = Cluster::with_tokio_clock(3);
    let sigterm = async {
        sleep(TTL).await;
        assert_eq!(cluster.copies("scheduler"), 3);
        cluster.nodes().iter().for_each(Node::hang);
    };
    let server = tokio::spawn(async {});
    serve(&cluster.client(), server, sigterm).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn leader_resigns_if_its_server_panics() {
    let cluster = Cluster::with_tokio_clock(3);
    let client = cluster.client();
    let _request = client.lock("job").await.unwrap();
    let server = tokio::spawn(async {
        sleep(TTL).await;
        panic!("the server fails")
    });
    let served = timeout(2 * TTL, serve(&client, server, pending())).await;
    assert!(served.expect("it stops leading").is_err());
    sleep(TTL / 10).await;
    assert_eq!(cluster.copies("scheduler"), 0);
    assert_eq!(cluster.copies("job"), 3, "requests may still be working");
}

/// The job's timer ends at SIGTERM, as it does in the recipe's `select!`.
#[tokio::test(start_paused = true)]
async fn cancelled_job_does_not_delay_a_shutdown_in_an_outage() {
    let cluster = Cluster::with_tokio_clock(3);
    let client = cluster.client();
    cluster.nodes().iter().for_each(Node::hang);
    let sigterm = async {
        let job = timeout(TTL, on_timer(&client, async |_held| Ok(())));
        assert!(job.await.is_err(), "the job still waits");
    };
    let served = timeout(2 * TTL, serve(&client, tokio::spawn(async {}), sigterm));
    served.await.unwrap().unwrap();
}

/// The server waits for its tasks as the axum example of 0.1.16 does: each has a receiver of one channel.
#[tokio::test(start_paused = true)]
async fn shutdown_keeps_the_lock_of_a_cancelled_request() {
    let cluster = Cluster::with_tokio_clock(3);
    let (client, (tasks, running)) = (cluster.client(), watch::channel(()));
    let request = run_to_end(client.lock("job"), async move |_held| {
        sleep(3 * TTL).await;
        drop(running);
    });
    assert!(timeout(TTL / 2, request).await.is_err());
    let server = tokio::spawn(async move { tasks.closed().await });
    let rival = cluster.client().lock("job").wait(2 * TTL);
    let (served, early) = tokio::join!(serve(&client, server, async {}), rival.acquire());
    served.unwrap();
    assert!(early.unwrap_err().is_contended());
    assert!(rival.try_acquire().await.is_ok());
}

/// One request works until a second after SIGTERM. Others wait for its lock, and for a lock that another host keeps.
#[tokio::test(start_paused = true)]
async fn shutdown_waits_for_work_but_not_for_waiters() {
    const SECOND: Duration = Duration::from_secs(1);
    let cluster = Cluster::with_tokio_clock(3);
    let (client, begin) = (cluster.client(), tokio::time::Instant::now());
    let _elsewhere = cluster.client().lock("busy").await.unwrap();
    let requests = ["job", "job", "busy"].map(|name| {
        run_until_sigterm(client.lock(name), sleep(SECOND), async |held| {
            sleep(2 * SECOND).await;
            held.is_held()
        })
    });
    let server = tokio::spawn(async {
        let outcomes = futures::future::try_join_all(requests).await;
        assert_eq!(outcomes.unwrap(), [Some(true), None, None]);
    });
    serve(&client, server, sleep(SECOND)).await.unwrap();
    assert_eq!(begin.elapsed().as_secs(), 2);
    assert_eq!(cluster.copies("job"), 0);
}

#[tokio::test(start_paused = true)]
async fn surplus_permits_lower_the_limit_of_old_processes() {
    let cluster = Cluster::with_tokio_clock(3);
    let (old, new) = (cluster.client().semaphore("uploads", 5), cluster.client());
    let _surplus = new.lock_all(["uploads/3", "uploads/4"]).await.unwrap();
    let new = new.semaphore("uploads", 3);
    let _working = tokio::try_join!(old.acquire(), old.acquire(), new.acquire()).unwrap();
    for semaphore in [old, new] {
        assert!(semaphore.try_acquire().await.unwrap_err().is_contended());
    }
}
