//! Tests of the fencing tokens of guards and tickets.

use std::time::Duration;

use quorumlock::{Client, Config, FencingToken, LeaseTicket};
use tokio::time::sleep;

use support::Cluster;

const TTL: Duration = Duration::from_millis(1000);

fn client(cluster: &Cluster) -> Client {
    let config = Config::new(cluster.urls()).ttl(TTL).max_ttl(TTL);
    let config = config.node_timeout(Duration::from_millis(400));
    Client::with_config(config.wait(Duration::from_secs(20))).unwrap()
}

#[tokio::test]
async fn token_grows_per_grant_and_survives_extension() {
    let cluster = Cluster::start(5);
    let lock = client(&cluster).lock("job");
    let mut last = FencingToken::NONE;
    for _ in 0..20 {
        let guard = lock.acquire().await.unwrap();
        let token = guard.fencing_token();
        assert!(token > last, "{token} after {last}");
        guard.extend().await.unwrap();
        assert_eq!(guard.fencing_token(), token);
        assert_eq!(guard.held().fencing_token(), token);
        guard.release().await.unwrap();
        last = token;
    }
    let guard = lock.acquire().await.unwrap();
    let token = guard.fencing_token();
    sleep(TTL * 2).await;
    assert!(guard.is_held());
    assert_eq!(guard.fencing_token(), token, "through its own extensions");
}

#[tokio::test]
async fn each_reader_keeps_its_own_fencing_token_across_detach_and_attach() {
    let cluster = Cluster::start(3);
    let config = Config::new(cluster.urls()).node_timeout(3 * TTL);
    let client = Client::with_config(config).unwrap();
    let mut first = client.lock("seat").acquire().await.unwrap();
    // Detach and attach the lock once, so that the nodes have a record of a ticket from before the downgrade.
    first = client.attach(&first.detach().await.unwrap()).await.unwrap();
    first.downgrade().await.unwrap();
    let second = client.lock("seat").shared().acquire().await.unwrap();
    let mut tickets = Vec::new();
    for guard in [first, second] {
        tickets.push((guard.fencing_token(), guard.detach().await.unwrap()));
    }
    for (token, ticket) in tickets {
        let lower = format!(".{}.", u64::from(token) - 128);
        let altered = ticket.reveal().replace(&format!(".{token}."), &lower);
        let refused = client.attach(&altered.parse().unwrap()).await.unwrap_err();
        assert!(refused.to_string().contains("never granted"), "{refused}");
        assert_eq!(client.attach(&ticket).await.unwrap().fencing_token(), token);
    }
}

#[tokio::test]
async fn attach_refuses_a_forged_token_even_if_the_detach_record_is_deleted() {
    let cluster = Cluster::start(1);
    let config = Config::new(cluster.urls()).node_timeout(3 * TTL);
    let client = Client::with_config(config).unwrap();
    let guard = client.lock("seat").acquire().await.unwrap();
    let (token, ticket) = (guard.fencing_token(), guard.detach().await.unwrap());
    let text = ticket.reveal();
    let owner = text.split('.').nth(2).unwrap();
    let record = format!("quorumlock:{{seat}}:ticket:{}", &owner[24..]);
    let deleted = cluster[0].probe().command(&["DEL", &record]);
    assert_eq!(deleted, support::Reply::Int(1));
    let higher = format!(".{}.", u64::from(token) + (3_600 << 20));
    let altered = text.replace(&format!(".{token}."), &higher);
    let refused = client.attach(&altered.parse().unwrap()).await.unwrap_err();
    assert!(refused.to_string().contains("never granted"), "{refused}");
    assert_eq!(client.attach(&ticket).await.unwrap().fencing_token(), token);
}

#[tokio::test]
async fn lock_keeps_its_fencing_token_across_detach_and_attach() {
    let cluster = Cluster::start(3);
    let client = client(&cluster);
    let guard = client.lock("seat").acquire().await.unwrap();
    let token = guard.fencing_token();
    let text = guard.detach().await.unwrap().reveal();
    let ticket: LeaseTicket = text.parse().unwrap();
    let guard = client.attach(&ticket).await.unwrap();
    assert_eq!(guard.fencing_token(), token);
    guard.release().await.unwrap();
    let next = client.lock("seat").acquire().await.unwrap();
    assert!(next.fencing_token() > token);
}

#[tokio::test]
async fn corrupt_fencing_counter_never_breaks_token_order() {
    const REGISTER: &str = "quorumlock:{43681}:t";
    let of_another_type = ["SET", REGISTER, "text"];
    let years_ahead = ["ZADD", REGISTER, "4503599627370496", "t"];
    let infinite = ["ZADD", REGISTER, "inf", "t"];
    for (spoil, usable) in [
        (&of_another_type[..], false),
        (&years_ahead, true),
        (&infinite, false),
    ] {
        let cluster = Cluster::start(3);
        let lock = client(&cluster).lock("foo");
        let mut last = FencingToken::NONE;
        let mut tokens_grow = async || {
            for _ in 0..5 {
                let guard = lock.acquire().await.unwrap();
                assert!(guard.fencing_token() > last, "{spoil:?}");
                last = guard.fencing_token();
                guard.release().await.unwrap();
            }
        };
        tokens_grow().await;
        cluster[0].probe().command(spoil);
        tokens_grow().await;
        cluster[1].probe().command(spoil);
        if usable {
            tokens_grow().await;
        } else {
            let error = lock.try_acquire().await.unwrap_err().to_string();
            assert!(error.contains(REGISTER), "{spoil:?}: {error}");
        }
    }
}

/// All nodes lose their data at once, and the next token must still be larger. Tokens are derived from the servers'
/// clocks, which is all that keeps them increasing here.
#[tokio::test]
async fn token_grows_after_all_nodes_lose_their_data() {
    let cluster = Cluster::start(5);
    let client = client(&cluster);
    let lock = client.lock("job");
    let mut last = FencingToken::NONE;
    for _ in 0..50 {
        let guard = lock.acquire().await.unwrap();
        last = guard.fencing_token();
        guard.release().await.unwrap();
    }
    cluster.iter().for_each(|server| server.restart_empty());
    let guard = lock.acquire().await.unwrap();
    assert!(
        guard.fencing_token() > last,
        "{} after {last}",
        guard.fencing_token()
    );
}
