//! Leases above `max_ttl`, beside a release that knows none.

use std::time::Duration;

use quorumlock::{Client, Config};
use serde_json::Value;
use support::Cluster;

use crate::command::isolated;
use crate::versions::released_command;

const HOUR: Duration = Duration::from_secs(3600);

/// Short, so that the test outlasts the restart delay and the usual life of labels and records.
const MAX_TTL: Duration = Duration::from_secs(3);

#[support::tier(full, "builds a release")]
#[tokio::test]
async fn release_respects_long_tickets_and_cooldowns() {
    let program = released_command("0.1.3");
    let nodes = Cluster::start(5);
    let old = |args: &[&str]| {
        let mut command = isolated(&program);
        command.env("QUORUMLOCK_NODES", nodes.urls().join(","));
        command.env("QUORUMLOCK_MAX_TTL", format!("{MAX_TTL:?}"));
        command.env("QUORUMLOCK_NODE_TIMEOUT", "1s");
        command.args(args).output().unwrap()
    };
    let old_token = |name| -> u64 {
        let output = old(&["run", name, "-c", "echo $QUORUMLOCK_FENCING_TOKEN"]);
        assert!(output.status.success(), "{output:?}");
        serde_json::from_slice(&output.stdout).unwrap()
    };
    let config = Config::new(nodes.urls()).max_ttl(MAX_TTL);
    let client = Client::with_config(config.node_timeout(MAX_TTL / 3)).unwrap();
    let lock = |name| client.lock(name).label("new").long_leases(true);

    let names = ["seat", "alert"];
    let before = names.map(old_token);
    let seat = lock("seat").ttl(HOUR).await.unwrap();
    let alert = lock("alert").at_least(HOUR).await.unwrap();
    let tokens = [&seat, &alert].map(|guard| u64::from(guard.fencing_token()));
    let ticket = seat.detach().await.unwrap();
    alert.release().await.unwrap();

    for name in names {
        let waiter = old(&["run", "--wait", "4s", name, "true"]);
        assert_eq!(waiter.status.code(), Some(75), "{waiter:?}");
    }
    for name in names {
        let status = old(&["--json", "status", name]).stdout;
        let status: Value = serde_json::from_slice(&status).unwrap();
        assert!(status["left_ms"].as_u64() > Some(3_400_000), "{status}");
        assert_eq!(status["label"], "new", "{status}");
    }
    // Only the ticket's record can show that an earlier holder's token is wrong.
    let forged = ticket
        .reveal()
        .replace(&tokens[0].to_string(), &before[0].to_string());
    assert!(client.attach(&forged.parse().unwrap()).await.is_err());
    client
        .attach(&ticket)
        .await
        .unwrap()
        .release()
        .await
        .unwrap();
    assert!(client.force_release("alert").await.unwrap().was_held);
    for (index, after) in names.map(old_token).into_iter().enumerate() {
        assert!(before[index] < tokens[index] && tokens[index] < after);
    }
}
