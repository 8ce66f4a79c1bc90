//! Listings on etcd when replies arrive in bursts, or not at all.

use std::time::Duration;

use futures::future::join_all;
use quorumlock::{Client, LockState};

use crate::contract::fixture::{EtcdService, etcd};
use support::Proxy;
use support::helpers::*;

const TTL: Duration = Duration::from_secs(60);

/// Starts an etcd server, a proxy in front of it, and a client that connects through the proxy.
fn behind_proxy() -> (EtcdService, Proxy, Client) {
    let etcd = etcd(1, &[]);
    let port = etcd.endpoints()[0]
        .rsplit_once(':')
        .expect("a port")
        .1
        .parse();
    let proxy = Proxy::in_front_of(port.expect("a number"));
    let client = open(patient([format!("etcd://127.0.0.1:{}", proxy.port())], TTL));
    (etcd, proxy, client)
}

/// A proxy delivers the replies to a large listing in bursts, and the connection must survive. With its default
/// flow-control window, the `h2` crate closes the connection when about 150 small replies arrive together.
#[test]
fn burst_of_small_replies_keeps_the_connection() {
    const LOCKS: usize = 400;
    let (_etcd, proxy, client) = behind_proxy();
    block_on(async {
        let take = async |number| take(&client, &format!("job {number}")).await;
        let _guards = join_all((0..LOCKS).map(take)).await;
        let connections = proxy.accepted();
        let collect_replies = async {
            loop {
                proxy.hold_replies();
                tokio::time::sleep(100 * MS).await;
                proxy.heal();
            }
        };
        let listing = tokio::select! {
            listing = client.list("") => listing,
            () = collect_replies => unreachable!(),
        };
        proxy.heal();
        let held = listing.locks.iter().filter(|lock| lock.state.is_held());
        assert_eq!(held.count(), LOCKS, "{:?}", listing.faults);
        assert!(listing.complete);
        assert_eq!(proxy.accepted(), connections);
    });
}

#[test]
fn listing_is_incomplete_if_a_state_read_fails() {
    let (_etcd, proxy, client) = behind_proxy();
    block_on(async {
        let _guard = take(&client, "job").await;
        // Make the read of the lock's state fail. That is the only request of the listing that contains the lock's full
        // name.
        proxy.reset_before_request("{job}");
        let listing = client.list("").await;
        assert_eq!(listing.locks[0].state, LockState::Unknown);
        assert!(!listing.complete);
        let text = listing.to_string();
        assert!(text.starts_with("1 lock found, 1 unknown\n"), "{text}");
    });
}
