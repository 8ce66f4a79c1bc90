//! Tests of restricted or misconfigured servers: servers with commands disabled (P38), servers behind proxies, and
//! sentinels or cluster members that the user lists as plain nodes.

use std::time::{Duration, SystemTime};

use quorumlock::{AcquireError, Client, LockState};
use support::helpers::{MS, open, patient};
use support::{Cluster, Proxy, SentinelService, Server, ServerBuilder, ShardedCluster, eventually};

const TTL: Duration = Duration::from_secs(10);

fn without(commands: &[&str], mut server: ServerBuilder) -> ServerBuilder {
    for command in commands {
        server = server.args(["--rename-command", command, ""]);
    }
    server
}

fn client(urls: Vec<String>) -> Client {
    open(patient(urls, TTL).node_timeout(2000 * MS))
}

/// Takes a lock exclusively and shared, and hands it to a waiter. Returns the findings of a final `check`.
async fn use_every_script(urls: Vec<String>) -> String {
    let (one, other) = (client(urls.clone()), client(urls));
    let mut writer = one.lock("job").acquire().await.unwrap();
    // Tokens follow the server's clock, in units of 2^-20 seconds.
    let token = u64::from(writer.fencing_token());
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();
    assert!((token >> 20).abs_diff(now) < 60, "{token}");
    writer.extend().await.unwrap();
    writer.downgrade().await.unwrap();
    let reader = other.lock("job").shared().acquire().await.unwrap();
    reader.release().await.unwrap();
    let lock = other.lock("job");
    let (next, released) = tokio::join!(lock.acquire(), writer.release());
    released.unwrap();
    assert!(u64::from(next.unwrap().fencing_token()) > token);

    let report = one.check().await;
    assert_eq!(report.votes, report.nodes.len(), "{report}");
    assert!(
        report.nodes.iter().all(|node| node.clock.is_some()),
        "{report}"
    );
    report
        .findings
        .iter()
        .map(|it| format!("{}\n", it.measured))
        .collect()
}

#[tokio::test]
async fn locks_work_without_the_time_command() {
    let nodes = Cluster::with(3, |_, server| without(&["TIME"], server));
    let findings = use_every_script(nodes.urls()).await;
    assert!(findings.contains("TIME is not allowed"), "{findings}");
    assert!(
        nodes[0]
            .probe()
            .keys("*:clock")
            .iter()
            .all(|key| key == b"quorumlock:clock")
    );
}

#[tokio::test]
async fn locks_work_where_the_acl_forbids_time() {
    let server = Server::start();
    server
        .probe()
        .command(&["ACL", "SETUSER", "default", "-time"]);
    let findings = use_every_script(vec![server.url()]).await;
    assert!(findings.contains("TIME is not allowed"), "{findings}");
}

#[tokio::test]
async fn check_reports_the_effect_of_each_missing_command() {
    let missing = [
        "CONFIG",
        "INFO",
        "SUBSCRIBE",
        "PUBLISH",
        "PUBSUB",
        "EVALSHA",
    ];
    let server = without(&missing, Server::builder()).start();
    let findings = use_every_script(vec![server.url()]).await;
    for finding in [
        "CONFIG is not allowed",
        "INFO is not allowed",
        "without pub/sub waiters poll",
    ] {
        assert!(findings.contains(finding), "{findings}");
    }
}

/// Some servers with Redis's protocol answer `INFO`, but give no `run_id`, so that their restarts go unnoticed.
#[tokio::test]
async fn check_reports_a_server_without_run_id() {
    let nodes = Cluster::start(3);
    let hide = |reply: &mut [u8]| {
        for at in 0..reply.len() {
            if reply[at..].starts_with(b"run_id:") {
                reply[at] = b'x';
            }
        }
    };
    let relayed = format!("127.0.0.1:{}", crate::relay::start(nodes[0].port(), hide));
    let mut urls = nodes.urls();
    urls[0] = format!("redis://{relayed}");
    let findings = use_every_script(urls).await;
    let note = format!("INFO has no run_id on {relayed}: a restart");
    assert!(findings.contains(&note), "{findings}");
    assert!(!findings.contains("INFO is not allowed"), "{findings}");
    // The remedy is a server that gives its id, without such a proxy.
    let direct = Cluster::start(3);
    let findings = use_every_script(direct.urls()).await;
    assert!(!findings.contains("run_id"), "{findings}");
}

/// Asserts that an acquire is rejected, instead of retrying for its 30-second wait, and returns the error's text.
async fn rejection(client: &Client) -> String {
    let error = client.lock("job").acquire().await.unwrap_err();
    assert!(matches!(error, AcquireError::Rejected(_)), "{error}");
    error.to_string()
}

#[tokio::test]
async fn missing_required_command_is_named_at_once() {
    for command in ["EVAL", "SET", "GETRANGE", "DEL", "PTTL", "PEXPIRE", "ZADD"] {
        let server = without(&[command], Server::builder()).start();
        let client = client(vec![server.url()]);
        let named = format!("locks need {command},");
        let error = rejection(&client).await;
        assert!(error.contains(&named), "{error}");
        let report = client.check().await;
        assert!(
            !report.good && format!("{report:?}").contains(&named),
            "{report}"
        );
    }
}

#[tokio::test]
async fn error_suggests_sentinel_url_for_sentinels_listed_as_nodes() {
    let service = SentinelService::start(&Server::builder(), TTL);
    assert_is_corrected_to(&service.url()).await;
}

#[tokio::test]
async fn error_suggests_cluster_url_for_members_listed_as_nodes() {
    let cluster = ShardedCluster::start(&Server::builder(), false, TTL);
    assert_is_corrected_to(&cluster.url()).await;
}

/// Configures the hosts of `url` as `redis://` nodes, and asserts that the error and `check` both suggest `url`.
async fn assert_is_corrected_to(url: &str) {
    let hosts = url.split('/').nth(2).unwrap().split(',');
    let client = client(hosts.map(|host| format!("redis://{host}")).collect());
    let advice = format!("write {url}");
    let error = rejection(&client).await;
    assert!(error.contains(&advice), "{error}");
    let report = client.check().await;
    assert!(
        report
            .findings
            .iter()
            .any(|it| it.measured.contains(&advice)),
        "{report}"
    );
}

#[tokio::test]
async fn first_call_works_after_proxy_drops_idle_sockets() {
    let nodes = Cluster::start(3);
    let proxies = Proxy::in_front_of_all(nodes.ports());
    let urls: Vec<String> = proxies.iter().map(Proxy::url).collect();
    let [trying, looking, holding] =
        [(); 3].map(|()| open(patient(urls.clone(), 6 * TTL).node_timeout(1000 * MS)));
    drop(trying.lock("warm").acquire().await.unwrap());
    looking.status("job").await.unwrap();
    let held = holding.lock("held").acquire().await.unwrap();
    let open = || proxies.iter().map(Proxy::connections).collect::<Vec<_>>();
    assert!(eventually(TTL, || open() == [3; 3]), "{:?}", open());
    tokio::time::sleep(1500 * MS).await;
    proxies.iter().for_each(Proxy::forget_connections);

    let lock = trying.lock("job");
    let (tried, status, released) =
        tokio::join!(lock.try_acquire(), looking.status("other"), held.release());
    assert!(tried.unwrap().is_held());
    assert_eq!(status.unwrap().state, LockState::Free);
    released.unwrap();
}
