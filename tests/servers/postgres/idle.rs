//! A database that scales to zero ends its sessions, and any login wakes it.

use std::time::Duration;

use quorumlock::{Client, Config, LockState, NodeState};
use tokio::time::sleep;

use super::faults::server;
use crate::contract::fixture::soon;
use support::Postgres;
use support::helpers::{block_on, open, take};

const OURS: &str = "FROM pg_stat_activity WHERE application_name = 'quorumlock'";

fn client(server: &Postgres) -> Client {
    open(Config::new([server.url("postgres")]).node_timeout(Duration::from_secs(2)))
}

fn sessions(server: &Postgres) -> String {
    server.psql(&format!("SELECT pid {OURS} ORDER BY pid"))
}

/// Ends the clients' sessions, and waits until none of them is left.
async fn end_sessions(server: &Postgres) {
    let before = sessions(server);
    assert!(!before.is_empty());
    server.psql(&format!("SELECT pg_terminate_backend(pid) {OURS}"));
    let is_old = |pid: &str| before.lines().any(|old| old == pid);
    soon(async || !sessions(server).lines().any(is_old)).await;
}

async fn state(client: &Client) -> NodeState {
    client.nodes().await.remove(0).state().clone()
}

/// Ends the session of an unused client, which must not replace it.
async fn suspend(server: &Postgres, client: &Client) {
    // The end of a call may leave a request in flight, such as the withdrawal from a queue.
    sleep(Duration::from_millis(300)).await;
    end_sessions(server).await;
    soon(async || state(client).await == NodeState::Idle).await;
    assert_eq!(sessions(server), "");
}

#[test]
fn unused_client_stays_away_until_any_call() {
    let server = server();
    let client = client(&server);
    let fail_open = client.lock("job").fail_open();
    let is_locked = async || fail_open.run(async |held| held.is_some()).await.unwrap();
    block_on(async {
        assert!(is_locked().await);
        suspend(&server, &client).await;
        // This outlasts the time after which an absent node counts as an outage.
        sleep(Duration::from_secs(5)).await;
        assert_eq!(
            (state(&client).await, sessions(&server)),
            (NodeState::Idle, String::new())
        );
        assert!(is_locked().await);

        suspend(&server, &client).await;
        let guard = client.lock("job").try_acquire().await.unwrap();
        guard.release().await.unwrap();

        suspend(&server, &client).await;
        client.ready().await.unwrap();

        suspend(&server, &client).await;
        assert_eq!(client.status("job").await.unwrap().state, LockState::Free);

        suspend(&server, &client).await;
        let permit = client.semaphore("pool", 2).try_acquire().await.unwrap();
        let ticket = permit.detach().await.unwrap();

        suspend(&server, &client).await;
        client.release_ticket(&ticket).await.unwrap();

        suspend(&server, &client).await;
        client.close().await.unwrap();
        assert_eq!(sessions(&server), "");
    });
}

#[test]
fn holder_waiter_and_watcher_reconnect_at_once() {
    let server = server();
    let clients = [(); 3].map(|()| client(&server));
    let [holder, waiter, watcher] = &clients;
    block_on(async {
        let guard = take(holder, "job").await;
        let waiting = tokio::spawn(waiter.lock("job").acquire());
        let mut changes = watcher.watch("job").unwrap();
        changes.next().await.unwrap();
        soon(async || state(waiter).await == NodeState::Ready).await;
        end_sessions(&server).await;
        soon(async || sessions(&server).lines().count() == clients.len()).await;
        guard.release().await.unwrap();
        drop(waiting.await.unwrap().unwrap());
    });
}
