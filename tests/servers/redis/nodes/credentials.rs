//! Credentials that change while a client is running.

use std::fs;

use quorumlock::{Client, FaultKind, Node};

use support::nodes::{MS, SLACK, Said, said, settings};
use support::{Cluster, Probe, Reply};

/// Sets the password of a node, and closes the connections that logged in with the old one.
fn change(admin: &mut Probe, password: &str) {
    for command in [
        &["CONFIG", "SET", "requirepass", password][..],
        &["CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes"],
    ] {
        let reply = admin.command(command);
        assert!(!matches!(reply, Reply::Error(_)), "{command:?}: {reply:?}");
    }
}

async fn locks(client: &Client) -> bool {
    let lock = client.lock("job").wait(200 * MS);
    match lock.acquire().await {
        Ok(guard) => guard.release().await.is_ok(),
        Err(_) => false,
    }
}

#[tokio::test]
async fn password_file_is_reread_after_rotation() {
    let cluster = Cluster::start(3);
    let mut admins: Vec<Probe> = cluster.iter().map(|server| server.probe()).collect();
    admins.iter_mut().for_each(|admin| change(admin, "old"));
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("password");
    fs::write(&file, "old\n").expect("written");
    let mut config = settings([""; 0]);
    for server in cluster.iter() {
        config = config.node(Node::url(server.url()).password_file(&file));
    }
    let client = support::nodes::client(config);
    assert!(locks(&client).await, "the old password is the right one");

    admins.iter_mut().for_each(|admin| change(admin, "new"));
    // The first tries may fail with a lost connection instead of an authentication error.
    let begin = std::time::Instant::now();
    loop {
        let error = client.lock("job").try_acquire().await;
        let votes = said(&error.expect_err("the old password is wrong"));
        let refusals = votes
            .iter()
            .filter(|vote| **vote == Said::Failed(FaultKind::Auth));
        if refusals.count() >= 2 {
            break;
        }
        assert!(
            begin.elapsed() < support::helpers::EVENTS_LIMIT,
            "{votes:?}"
        );
        tokio::time::sleep(20 * MS).await;
    }

    // Replace the file atomically, as tools that rotate secrets do.
    let next = dir.path().join("next");
    fs::write(&next, "new\n").expect("written");
    fs::rename(&next, &file).expect("renamed");
    let begin = std::time::Instant::now();
    while !locks(&client).await {
        assert!(begin.elapsed() < 1000 * MS + SLACK, "not back");
        tokio::time::sleep(10 * MS).await;
    }
}

#[tokio::test]
async fn unreadable_password_file_is_reported_and_retried() {
    let cluster = Cluster::start(1);
    change(&mut cluster[0].probe(), "secret");
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("password");
    let node = Node::url(cluster[0].url()).password_file(&file);
    let client = support::nodes::client(settings([""; 0]).node(node));
    let error = client.lock("job").try_acquire().await;
    let error = error.expect_err("there is no such file");
    assert_eq!(said(&error), [Said::Failed(FaultKind::Auth)], "{error}");
    assert!(error.to_string().contains("password"), "{error}");
    fs::write(&file, "secret").expect("written");
    let begin = std::time::Instant::now();
    while !locks(&client).await {
        assert!(begin.elapsed() < 1000 * MS + SLACK, "the file is there now");
        tokio::time::sleep(10 * MS).await;
    }
}

#[tokio::test]
async fn waiting_call_outlasts_late_password_file() {
    let cluster = Cluster::start(1);
    change(&mut cluster[0].probe(), "secret");
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("password");
    let node = Node::url(cluster[0].url()).password_file(&file);
    let lock = support::nodes::client(settings([""; 0]).node(node))
        .lock("job")
        .wait(30_000 * MS);
    let sidecar = async {
        tokio::time::sleep(1000 * MS).await;
        fs::write(&file, "secret").expect("written");
    };
    let (guard, ()) = tokio::join!(lock.acquire(), sidecar);
    assert!(guard.expect("the file is there now").is_held());
}
