//! The soak's workers and checker on PostgreSQL, etcd and ZooKeeper.

use std::time::{Duration, Instant};

use super::exclusive::{Book, span};
use super::history::History;
use super::linearizability::{Promise, check};
use super::worker::{NAME, TTL, WORKER};
use crate::contract::fixture::Fixture;
use support::eventually;
use support::helpers::*;

const WORKERS: usize = 4;

/// Runs workers while it kills and pauses the store, its members and the workers at random. Asserts that the history is
/// linearizable.
fn soaked(fixture: &Fixture) {
    let book = Book::new();
    let (urls, notes) = (fixture.urls().join(" "), book.path());
    let notes = notes.to_str().expect("a plain path");
    let start = || Worker::start(WORKER, &[("WORKER_URLS", &urls), ("WORKER_NOTES", notes)]);
    let mut workers: Vec<Worker> = (0..WORKERS).map(|_| start()).collect();
    let (mut dice, end) = (Dice::new(), Instant::now() + span());
    let mut done = [0; 4];
    while Instant::now() < end {
        std::thread::sleep(100 * MS + dice.span(300 * MS));
        let worker = dice.below(WORKERS as u64) as usize;
        let what = dice.below(4) as usize;
        done[what] += 1;
        match what {
            0 => workers[worker] = start(),
            1 => {
                workers[worker].signal(libc::SIGSTOP);
                std::thread::sleep(dice.span(2 * TTL));
                workers[worker].signal(libc::SIGCONT);
            }
            2 => {
                fixture.pause();
                std::thread::sleep(dice.span(2 * TTL));
                fixture.resume();
            }
            _ => {
                fixture.await_recovery();
                fixture.crash(dice.below(1000) as usize);
            }
        }
    }
    fixture.await_recovery();
    let began = Instant::now();
    let client = open(patient(fixture.urls(), TTL));
    block_on(async { drop(take(&client, NAME).await) });
    let took = began.elapsed();
    assert!(took < Duration::from_secs(20), "{took:?}");
    // The faults may have left the workers little time to take the lock, so let them run until the history is long
    // enough.
    let enough = || History::read(&book.path()).is_ok_and(|history| history.ops.len() > 50);
    let enough = eventually(EVENTS_LIMIT, enough);
    drop(workers);
    assert!(enough, "the history is too short to check");
    let history = History::read(&book.path()).expect("notes");
    let holds = history.by_process.values().sum::<usize>();
    eprintln!(
        "{holds} holds by {} processes; workers killed and stopped, store stopped and crashed: {done:?}",
        history.by_process.len()
    );
    if let Err(violation) = check(&history.ops, Promise::Lock) {
        panic!("{violation}");
    }
}

#[cfg(feature = "postgres")]
#[test]
fn postgres_is_linearizable_under_faults() {
    soaked(&Fixture::postgres());
}

#[cfg(feature = "postgres")]
#[test]
fn postgres_behind_a_pooler_is_linearizable_under_faults() {
    soaked(&Fixture::pooled());
}

#[cfg(feature = "etcd")]
#[test]
fn etcd_is_linearizable_under_faults() {
    soaked(&Fixture::etcd());
}

#[cfg(feature = "zookeeper")]
#[test]
fn zookeeper_is_linearizable_under_faults() {
    soaked(&Fixture::zookeeper());
}
