//! The recipes under cancellation, early returns and concurrent use, with all nodes up and with one down.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use futures::future::join_all;
use quorumlock::Client;
use quorumlock::testing::Cluster;
use tokio::join;
use tokio::time::sleep;

use super::named_locks::NamedLocks;
use super::recipes::*;

const SECOND: Duration = Duration::from_secs(1);
const TTL: Duration = Duration::from_secs(300);

/// Runs `case` with two clients of one node, of three, and of three of which one is down.
async fn everywhere(case: impl AsyncFn(&Client, &Client)) {
    for (nodes, down) in [(1, 0), (3, 0), (3, 1)] {
        let cluster = Cluster::with_tokio_clock(nodes);
        for (node, millis) in cluster.nodes().iter().zip(1..) {
            node.delay(Duration::from_millis(millis));
        }
        let (here, there) = (cluster.client(), cluster.client());
        here.ready().await.unwrap();
        sleep(SECOND).await;
        (0..down).for_each(|node| cluster.node(node).kill());
        case(&here, &there).await;
    }
}

/// The moment at which a call is dropped: even numbers follow a poll, and odd ones the wake-up for the next poll.
#[derive(Clone, Copy, Debug)]
struct Cancel(usize);

impl Cancel {
    /// Returns the result of `call`, unless it was dropped first. Its requests then have time to arrive.
    async fn run<T>(self, call: impl Future<Output = T>) -> Option<T> {
        let result = {
            let (mut call, mut polls) = (pin!(call), 0);
            poll_fn(|context| {
                if 2 * polls > self.0 {
                    return Poll::Ready(None);
                }
                polls += 1;
                match call.as_mut().poll(context) {
                    Poll::Pending if 2 * polls == self.0 + 2 => Poll::Ready(None),
                    poll => poll.map(Some),
                }
            })
            .await
        };
        sleep(SECOND).await;
        result
    }
}

/// Runs `case` with ever later cancellations, until it reports that its call has completed.
async fn at_every_await(case: impl AsyncFn(&Client, Cancel) -> bool) {
    everywhere(async |client, _| {
        for moment in 0..100 {
            if case(client, Cancel(moment)).await {
                return assert!(moment > 1);
            }
        }
        panic!("the call never completes");
    })
    .await;
}

async fn token(client: &Client) -> Option<String> {
    let lock = client.lock("job").ttl(TTL).long_leases(true);
    lock_for_token(lock).await.unwrap()
}

async fn is_taken(client: &Client) -> bool {
    is_locked(client, "job").await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn cancelled_lock_for_token_holds_nothing() {
    at_every_await(async |client, cancel| {
        let done = cancel.run(token(client)).await.is_some();
        assert_eq!(is_taken(client).await, done, "{cancel:?}");
        done
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn cancelled_renewal_keeps_the_lock() {
    at_every_await(async |client, cancel| {
        let token = token(client).await.unwrap();
        let renewed = cancel.run(renew_by_token(client, &token)).await;
        // Released programs renew through a guard.
        let attach = client.attach(&token.parse().unwrap());
        let detached = cancel
            .run(async { attach.await.unwrap().detach().await })
            .await;
        assert!(is_taken(client).await, "{cancel:?}");
        cancel.run(unlock_by_token(client, &token)).await;
        assert!(!is_taken(client).await, "{cancel:?}");
        matches!((renewed, detached), (Some(Ok(())), Some(Ok(_))))
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn cancelled_cooldown_does_not_start() {
    at_every_await(async |client, cancel| {
        let sent = cancel.run(may_send_alert(client)).await;
        assert_eq!(is_locked(client, "alert").await.unwrap(), sent.is_some());
        sent.is_some()
    })
    .await;
}

/// A cancellation between the calls is the same as an early return.
#[tokio::test(start_paused = true)]
async fn ttl_frees_an_abandoned_named_lock() {
    at_every_await(async |client, cancel| {
        let locks = NamedLocks::default();
        let request = async {
            assert!(locks.lock(client, "job", 5 * SECOND).await.unwrap());
            sleep(SECOND).await;
            locks.renew("job").await.unwrap();
            locks.unlock("job").await.unwrap();
        };
        let done = cancel.run(request).await.is_some();
        sleep(5 * SECOND).await;
        assert!(!is_taken(client).await, "{cancel:?}");
        done
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn ttl_frees_an_abandoned_token() {
    everywhere(async |here, there| {
        let token = token(here).await.unwrap();
        sleep(TTL + SECOND).await;
        assert!(renew_by_token(there, &token).await.is_err());
        assert!(!is_taken(there).await);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn unlock_wins_beside_renewals() {
    everywhere(async |here, there| {
        for lead in (0..16).map(Duration::from_millis) {
            let token = token(here).await.unwrap();
            let renew = |client| renew_by_token(client, &token);
            let unlock = async |client| {
                sleep(lead).await;
                unlock_by_token(client, &token).await.unwrap()
            };
            let (_, _, one, other) = join!(renew(here), renew(there), unlock(here), unlock(there));
            assert!(one || other);
            assert!(!is_taken(there).await);
        }
        let locks = NamedLocks::default();
        assert!(locks.lock(here, "job", TTL).await.unwrap());
        join!(locks.renew("job"), locks.unlock("job")).1.unwrap();
        assert!(!is_taken(here).await);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn concurrent_requests_have_one_winner() {
    everywhere(async |here, there| {
        let (clients, locks) = ([here, here, there, there], NamedLocks::default());
        assert_eq!(
            join_all(clients.map(token)).await.iter().flatten().count(),
            1
        );
        let named = join_all(clients.map(|client| locks.lock(client, "name", TTL))).await;
        for results in [named, join_all(clients.map(may_send_alert)).await] {
            let wins = results.into_iter().map(Result::unwrap).filter(|won| *won);
            assert_eq!(wins.count(), 1);
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn forced_lock_is_free_for_its_own_client() {
    everywhere(async |here, _| {
        let locks = NamedLocks::default();
        assert!(locks.lock(here, "job", TTL).await.unwrap());
        assert!(here.force_release("job").await.unwrap().was_held);
        assert!(locks.lock(here, "job", TTL).await.unwrap());
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn endless_wait_outlasts_three_tries() {
    let cluster = Cluster::with_tokio_clock(3);
    let client = cluster.client_with(like_rslock(cluster.config())).unwrap();
    token(&client).await.unwrap();
    let lock = client.lock("job").wait_forever().unlimited_attempts();
    assert!(lock.acquire().await.is_ok());
}
