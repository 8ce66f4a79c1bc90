//! What `etcd grpc-proxy` does differently from a member.

use std::time::Instant;

use quorumlock::Client;
use support::helpers::*;

use super::PLENTY;
use crate::contract::fixture::{TTL, etcd};

fn client(hosts: &[String]) -> Client {
    open(patient([format!("etcd://{}", hosts[0])], PLENTY))
}

/// A grant's transaction may overtake its lease. The proxy reports that with the code Unknown.
#[test]
fn every_try_gets_a_free_lock() {
    let etcd = etcd(1, &[]);
    let proxy = etcd.grpc_proxies(1);
    let client = client(&proxy.hosts());
    block_on(async {
        for number in 0..100 {
            let guard = client.lock(format!("free {number}")).try_acquire().await;
            guard.expect("it is free").release().await.expect("in time");
        }
    });
}

/// The lock is released while the waiter sets its watch, and the proxy's cache still has it.
#[test]
fn waiter_misses_no_release() {
    let etcd = etcd(1, &[]);
    let proxy = etcd.grpc_proxies(1);
    let (holder, waiter) = (client(&proxy.hosts()), client(&proxy.hosts()));
    block_on(async {
        for round in 0..40 {
            let name = format!("job {round}");
            let guard = take(&holder, &name).await;
            let waiting = tokio::spawn(waiter.lock(&name).wait(PLENTY).into_future());
            tokio::time::sleep(round % 20 * MS).await;
            guard.release().await.expect("in time");
            let released = Instant::now();
            drop(waiting.await.expect("no panic").expect("its turn"));
            // The waiter's next check comes after 10 s.
            assert!(released.elapsed() < 5 * TTL, "round {round}");
        }
    });
}

/// Each renewal through the proxy moves the lock to a new lease, perhaps just after the release has read the old one.
#[test]
fn release_follows_a_moving_ticket() {
    let etcd = etcd(1, &[]);
    let proxy = etcd.grpc_proxies(1);
    crate::contract::tickets::race(&client(&etcd.hosts()), &client(&proxy.hosts()));
}
