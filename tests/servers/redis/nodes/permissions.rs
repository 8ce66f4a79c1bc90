//! ACLs that deny a required command. docs/stores/redis.md lists the sufficient permissions, and
//! `wait/notifications.rs` tests them.

use std::time::Instant;

use quorumlock::{AcquireError, Client, Config, FaultKind, Node};

use support::nodes::{MS, Said, client, said, settings};
use support::{Cluster, Reply};

/// A client whose user may not run the command `forbidden` on the first `count` nodes. On the other nodes the client
/// logs in as the default user.
fn restricted(cluster: &Cluster, count: usize, forbidden: &str) -> Client {
    let user = ["ACL", "SETUSER", "locker", "on", ">pw", "~*", "+@all"];
    let mut config: Config = settings([""; 0]);
    for (index, server) in cluster.iter().enumerate() {
        let mut node = Node::url(server.url());
        if index < count {
            let reply = server.probe().command(&[&user[..], &[forbidden]].concat());
            assert_eq!(reply, Reply::Simple("OK".into()));
            node = node.username("locker").password("pw");
        }
        config = config.node(node);
    }
    client(config.wait(60_000 * MS))
}

#[tokio::test]
async fn acl_denial_fails_acquire_only_if_it_affects_a_majority() {
    for forbidden in ["-eval", "-set"] {
        let cluster = Cluster::start(5);
        let two = restricted(&cluster, 2, forbidden);
        for _ in 0..3 {
            let guard = two.lock("job").acquire().await.expect("a quorum");
            guard.extend().await.expect("a quorum extends");
            guard.release().await.expect("a release");
        }

        let three = restricted(&cluster, 3, forbidden);
        let begin = Instant::now();
        let error = three.lock("job").acquire().await;
        let error = error.expect_err("three nodes will not serve us");
        assert!(
            begin.elapsed() < 10_000 * MS,
            "it waited instead of failing at once: {error}"
        );
        assert!(matches!(error, AcquireError::Rejected(_)), "{error}");
        let denied = Said::Failed(FaultKind::Permission);
        assert_eq!(said(&error)[..3], [denied; 3], "{error}");
        let text = error.to_string();
        for server in cluster.iter().take(3) {
            let named = format!("127.0.0.1:{}", server.port());
            assert!(text.contains(&named), "{text}");
        }
        assert_eq!(text.matches("permission denied").count(), 1, "{text}");
        assert!(text.contains("+eval +evalsha +set +getrange"), "{text}");
    }
}

#[tokio::test]
async fn denied_key_pattern_names_the_prefix() {
    let cluster = Cluster::start(1);
    let user = ["ACL", "SETUSER", "shop", "on", ">pw", "~shop:*", "+@all"];
    cluster[0].probe().command(&user);
    let node = Node::url(cluster[0].url()).username("shop").password("pw");
    let client = client(Config::default().node(node).prefix("billing:"));
    let error = client.lock("job").await.expect_err("another prefix");
    for text in [error.to_string(), client.check().await.to_string()] {
        let text = Vec::from_iter(text.split_whitespace()).join(" ");
        assert!(
            text.contains("~billing:* &billing:* (or set prefix"),
            "{text}"
        );
    }
}

/// An ACL's patterns are globs, in which a prefix's brackets would stand for one character.
#[tokio::test]
async fn advised_key_pattern_matches_a_prefix_with_brackets() {
    let cluster = Cluster::start(1);
    let allow = |rule: &str| {
        let user = ["ACL", "SETUSER", "shop", "on", ">pw", "+@all", rule];
        assert_eq!(cluster[0].probe().command(&user).error(), None, "{rule}");
    };
    allow("~shop:*");
    let node = Node::url(cluster[0].url()).username("shop").password("pw");
    let lock = || client(Config::default().node(node.clone()).prefix("app[1]:")).lock("job");
    let error = lock().await.expect_err("another prefix").to_string();
    allow(error.split(' ').find(|word| word.starts_with('~')).unwrap());
    drop(lock().await.expect("the advised pattern"));
}

/// Valkey 9.1 can limit a user to some databases, and then also refuses database 0, which needs no `SELECT`.
#[tokio::test]
async fn denied_database_names_the_db_rule() {
    let cluster = Cluster::start(1);
    let allow = |rule: &str| {
        let user = ["ACL", "SETUSER", "shop", "on", ">pw", "~*", "+@all", rule];
        cluster[0].probe().command(&user).error().is_none()
    };
    for database in [0, 1] {
        let url = format!("{}/{database}", cluster[0].url());
        let node = Node::url(url).username("shop").password("pw");
        let lock = || client(Config::default().node(node.clone())).lock("job");
        allow("on");
        // A server that has no such rules refuses this one, and lets every user into every database.
        if allow("db=2") {
            let error = lock().await.expect_err("another database").to_string();
            assert!(error.contains("db=") && !error.contains("+eval"), "{error}");
        }
        allow(&format!("db=2,{database}"));
        drop(lock().await.expect("an allowed database"));
    }
}
