//! `at_least` beside the servers' limits on session timeouts.

use std::time::Instant;

use futures::future::join_all;
use quorumlock::Config;
use support::helpers::*;
use support::*;

use super::{PLENTY, client, urls};
use crate::contract::fixture::{Ensemble, TTL};

#[test]
fn minimum_above_the_longest_session_lets_the_work_run() {
    let ensemble = Ensemble::any();
    let client = open(Config::new(urls(&ensemble.hosts())).prefix(&*ensemble.prefix));
    block_on(async {
        drop(take(&client, "other").await);
        let lock = client.lock("job").long_leases(true).at_least(100 * TTL);
        let call = lock.max_hold(3 * TTL).fail_open().try_run(async |_held| ());
        let outcome = tokio::time::timeout(PLENTY, call).await.expect("it ends");
        assert_eq!(outcome.unwrap(), Some(()));
    });
}

/// The minimum needs several sessions in a row, and the connection breaks in between.
#[test]
fn minimum_above_the_longest_session_is_kept() {
    let server = Zookeeper::start_with(1, "maxSessionTimeout=6000");
    let links = super::proxies(&server);
    let holder = open(patient(super::through(&links), 3 * TTL).wait(PLENTY));
    let rival = open(patient(urls(&server.hosts()), 3 * TTL));
    block_on(async {
        let (called, minimum) = (Instant::now(), 13 * TTL);
        let cooldown = |name| holder.lock(name).long_leases(true).at_least(minimum);
        let released = cooldown("released").await.expect("it is free");
        released.release().await.expect("it is kept");
        drop(cooldown("dropped").await.expect("it is free"));
        assert!(called.elapsed() < minimum / 2, "the calls do not wait");
        rival.status("dropped").await.expect("an answer");
        tokio::time::sleep(TTL).await;
        links[0].reset();
        join_all(["released", "dropped"].map(async |name| {
            drop(
                rival
                    .lock(name)
                    .wait(2 * PLENTY)
                    .await
                    .expect("it comes free"),
            );
            assert!(
                called.elapsed() >= minimum,
                "{name}: {:?}",
                called.elapsed()
            );
        }))
        .await;
    });
}

#[test]
fn minimum_below_the_shortest_session_ends_in_time() {
    let server = Zookeeper::start_with(1, "minSessionTimeout=50000");
    let client = open(patient(urls(&server.hosts()), 10 * TTL));
    block_on(async {
        let (lock, called) = (client.lock("job").wait(PLENTY), Instant::now());
        let guard = lock.clone().at_least(TTL).await.expect("it is free");
        guard.release().await.expect("in time");
        drop(lock.await.expect("it comes free"));
        assert!(called.elapsed() >= TTL);
    });
}

/// The move of each lock to a session of its own races with the write of its leader record.
#[test]
fn labelled_minimum_leaves_no_leader_record() {
    let ensemble = Ensemble::any();
    let client = client(&ensemble, urls(&ensemble.hosts()), 10 * TTL);
    block_on(join_all((0..20).map(async |number| {
        let lock = client.lock(format!("job-{number}")).wait(PLENTY);
        let guard = lock.clone().label("web-3").at_least(2 * TTL).await;
        guard.unwrap().release().await.expect("in time");
        lock.wait_until_free().await.expect("it comes free");
    })));
    let listing = ensemble.command(&["ls", "/quorumlock"]);
    let own = ensemble.prefix.trim_end_matches(':');
    let names = Vec::from_iter(listing.split(',').filter(|name| name.contains(own)));
    assert!(names.len() >= 20, "each lock has a register: {listing}");
    let is_record = |name: &&str| name.contains("leader");
    assert!(!names.iter().any(is_record), "{names:?}");
}
