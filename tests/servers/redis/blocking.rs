//! The blocking API returns the same results as the async API, on any thread, with or without a runtime.
//!
//! The tests cover guards that move between threads, drops outside a runtime, outages and failed releases. The full
//! tier runs ten times as many rounds.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use quorumlock::blocking::{Client, wait, wait_for};
use quorumlock::testing;
use quorumlock::{AcquireError, ExtendError, FaultKind, Loss, ReleaseError, RunError};

use support::helpers::{MS, SLACK, copies, key, node_timeout, settings};
use support::{Cluster, Server, eventually, pick};

const TTL: Duration = Duration::from_secs(4);
const LONG: Duration = Duration::from_secs(20);

fn client(cluster: &Cluster) -> Client {
    support::helpers::client(cluster, TTL).into()
}

// --- in memory ----------------------------------------------------------------------------------

#[test]
fn threads_never_hold_the_lock_together() {
    let cluster = testing::Cluster::new(5);
    let inside = AtomicU32::new(0);
    let turns = pick(20, 200);
    let served: u32 = thread::scope(|scope| {
        let worker = |index: usize| {
            let (cluster, inside) = (&cluster, &inside);
            scope.spawn(move || {
                let client = match index % 2 {
                    0 => Client::from(cluster.client()),
                    _ => Client::from(cluster.client_with(cluster.config()).unwrap()),
                };
                let lock = client.lock("job").wait_forever();
                let mut served = 0;
                for _ in 0..turns {
                    let guard = lock.acquire().unwrap();
                    assert_eq!(inside.fetch_add(1, Ordering::SeqCst), 0);
                    served += u32::from(guard.is_held());
                    assert_eq!(inside.fetch_sub(1, Ordering::SeqCst), 1);
                    guard.release().unwrap();
                }
                served
            })
        };
        let workers: Vec<_> = (0..4).map(worker).collect();
        let served = workers.into_iter().map(|worker| worker.join().unwrap());
        served.sum()
    });
    assert_eq!(served, 4 * turns);
    assert_eq!(cluster.copies("job"), 0);
}

/// Tokio's cooperative budget allows a task about 128 operations before it must yield. A task that makes blocking calls
/// never yields, so those calls must not use up the budget.
#[test]
fn blocking_calls_ignore_tokio_task_budget() {
    let runtimes = [
        tokio::runtime::Builder::new_current_thread().build(),
        tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .build(),
    ];
    for runtime in runtimes {
        let runtime = runtime.unwrap();
        let (done, told) = mpsc::channel();
        let task = runtime.spawn(async move {
            let lock = Client::in_memory(3).lock("job");
            let rounds = (0..400).filter(|_| lock.acquire().unwrap().release().is_ok());
            done.send(rounds.count()).unwrap();
        });
        let driver = thread::spawn(move || runtime.block_on(task));
        assert_eq!(told.recv_timeout(LONG), Ok(400));
        driver.join().unwrap().unwrap();
    }
}

#[test]
fn close_ends_a_wait_on_another_thread() {
    let client = Client::in_memory(3);
    let guard = client.lock("job").acquire().unwrap();
    let lock = client.lock("job").wait_forever();
    let waiter = thread::spawn(move || lock.acquire());
    // The race is harmless: an acquire that starts after the close fails with the same error.
    thread::yield_now();
    client.close().unwrap();
    assert!(matches!(waiter.join().unwrap(), Err(AcquireError::Closed)));
    assert_eq!(guard.wait_lost(Duration::MAX), Some(Loss::Closed));
    assert!(matches!(
        guard.extend(),
        Err(ExtendError::Lost(Loss::Closed))
    ));
    assert!(matches!(
        guard.release(),
        Err(ReleaseError::Lost(Loss::Closed))
    ));
}

#[test]
fn expiry_wakes_a_thread_waiting_for_loss() {
    let clock = testing::Clock::new();
    let cluster = testing::Cluster::with_clock(3, &clock);
    let lock = Client::from(cluster.client())
        .lock("job")
        .auto_extend(false);
    let guard = lock.acquire().unwrap();
    let held = guard.held();
    let watch = thread::spawn(move || wait_for(held.lost(), LONG));
    assert_eq!(guard.wait_lost(MS), None);
    clock.advance(Duration::from_secs(10));
    assert!(!guard.is_held());
    assert_eq!(watch.join().unwrap(), Some(Loss::Expired));
}

#[test]
fn run_returns_result_and_always_releases() {
    let cluster = testing::Cluster::new(5);
    let client = Client::from(cluster.client());
    let lock = client.lock("job");
    let token = lock.run(|held| held.fencing_token()).unwrap();
    assert!(lock.acquire().unwrap().fencing_token() > token);

    let failed = lock.run(|_held| Err::<(), _>("its own"));
    assert_eq!(failed.unwrap(), Err("its own"));
    assert_eq!(cluster.copies("job"), 0);

    let unwound = catch_unwind(AssertUnwindSafe(|| {
        lock.run(|_held| std::panic::resume_unwind(Box::new("its own")))
    }));
    assert_eq!(unwound.unwrap_err().downcast_ref(), Some(&"its own"));
    assert!(eventually(LONG, || cluster.copies("job") == 0));

    let lost = lock.run(|held| {
        client.close().unwrap();
        assert_eq!(wait_for(held.lost(), LONG), Some(Loss::Closed));
        "late"
    });
    assert!(
        matches!(lost, Err(RunError::Lost(Loss::Closed))),
        "{lost:?}"
    );
}

#[test]
fn run_can_be_nested() {
    let client = Client::in_memory(3);
    let both = client.lock("outer").run(|outer| {
        client
            .lock("inner")
            .run(|inner| outer.is_held() && inner.is_held())
    });
    assert!(both.unwrap().unwrap());
}

#[test]
fn guards_and_clients_convert_to_async_and_back() {
    let client = Client::in_memory(3);
    let guard = quorumlock::Guard::from(client.lock("job").acquire().unwrap());
    let other = quorumlock::Client::from(client.clone());
    let ticket = wait(guard.detach()).unwrap();
    assert!(wait(other.attach(&ticket)).unwrap().is_held());
    let guard = wait(client.as_async().lock("other").acquire()).unwrap();
    let ticket = quorumlock::blocking::Guard::from(guard).detach().unwrap();
    assert!(client.attach(&ticket).unwrap().is_held());
}

// --- real servers -------------------------------------------------------------------------------

#[test]
fn guard_moves_between_threads() {
    let cluster = Cluster::start(5);
    let (client, probe) = (client(&cluster), cluster.probe());
    for _ in 0..pick(20, 200) {
        let lock = client.lock("job");
        let guard = thread::spawn(move || lock.acquire().unwrap())
            .join()
            .unwrap();
        let guard = thread::spawn(move || guard.extend_to(TTL).map(|()| guard))
            .join()
            .unwrap();
        let released = thread::spawn(move || guard.unwrap().release())
            .join()
            .unwrap();
        assert_eq!(released, Ok(()));
        let lock = client.lock("job");
        let guard = lock.acquire().unwrap();
        thread::spawn(move || drop(guard)).join().unwrap();
        drop(lock.acquire().unwrap());
    }
    assert!(eventually(TTL, || copies(&probe, &key("job")) == 0));
}

#[test]
fn guard_auto_extends_while_its_thread_blocks() {
    let cluster = Cluster::start(3);
    let ttl = 3000 * MS;
    let client = Client::from(support::helpers::client(&cluster, ttl));
    let guard = client.lock("job").acquire().unwrap();
    let rival = Client::from(support::helpers::client(&cluster, ttl));
    assert_eq!(guard.wait_lost(ttl * 4 / 3), None);
    let contended = rival.lock("job").try_acquire();
    assert!(
        matches!(contended, Err(AcquireError::Contended(_))),
        "{contended:?}"
    );
    assert!(guard.is_held());
}

/// With three of five nodes paused, `run` fails in time with `Unavailable`, not `Contended`, and does not run the work.
#[test]
fn run_fails_in_time_without_a_quorum_and_does_not_start_the_work() {
    let cluster = Cluster::start(5);
    let client = client(&cluster);
    let guard = client.lock("held").acquire().unwrap();
    cluster.iter().take(3).for_each(Server::pause);
    let budget = 2 * node_timeout(TTL) + SLACK;
    let begin = Instant::now();

    let ran = client.lock("job").wait(Duration::ZERO).run(|_held| "ran");
    assert!(begin.elapsed() < budget, "{:?}", begin.elapsed());
    let Err(RunError::Acquire(AcquireError::Unavailable(attempt))) = ran else {
        panic!("{ran:?}");
    };
    let silent = attempt.votes().iter().filter_map(|vote| vote.vote.fault());
    assert!(silent.clone().count() >= 3, "{attempt}");
    assert!({ silent }.all(|kind| kind == FaultKind::Timeout));

    let begin = Instant::now();
    let extended = guard.extend();
    assert!(
        matches!(extended, Err(ExtendError::Unconfirmed)),
        "{extended:?}"
    );
    assert!(begin.elapsed() < budget, "{:?}", begin.elapsed());
    assert_eq!(guard.wait_lost(TTL + SLACK), Some(Loss::Expired));
    assert_eq!(guard.release(), Err(ReleaseError::Lost(Loss::Expired)));
    cluster.iter().for_each(Server::resume);
}

#[test]
fn unconfirmed_release_keeps_the_result_of_run() {
    let cluster = Cluster::start(3);
    let client = client(&cluster);
    let guard = client.lock("job").acquire().unwrap();
    let ran = client.lock("work").run(|_held| {
        cluster.iter().for_each(Server::pause);
        "the result"
    });
    assert_eq!(ran.unwrap(), "the result");
    assert!(matches!(
        guard.release(),
        Err(ReleaseError::Unconfirmed { .. })
    ));
    cluster.iter().for_each(Server::resume);
    let probe = cluster.probe();
    assert!(eventually(TTL + SLACK, || copies(&probe, &key("job")) == 0));
}

/// Dropping a guard does not wait for the nodes, even on a thread without a runtime.
#[test]
fn drop_does_not_block_on_silent_nodes() {
    let cluster = Cluster::start(3);
    let config = settings(cluster.urls(), LONG).node_timeout(Duration::from_secs(5));
    let client = Client::with_config(config).unwrap();
    let guard = client.lock("job").acquire().unwrap();
    cluster.iter().for_each(Server::pause);
    let begin = Instant::now();
    thread::spawn(move || drop(guard)).join().unwrap();
    assert!(
        begin.elapsed() < Duration::from_secs(4),
        "{:?}",
        begin.elapsed()
    );
    cluster.iter().for_each(Server::resume);
    let probe = cluster.probe();
    assert!(eventually(LONG, || copies(&probe, &key("job")) == 0));
}
