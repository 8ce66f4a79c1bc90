//! Managed clusters: accounts that are limited to the prefix, gRPC proxies, and client certificates.

use quorumlock::{Client, FaultKind};
use support::helpers::*;

use super::{PLENTY, call};
use crate::contract::fixture::{EtcdService, TTL, etcd, kind, soon};

/// A cluster in which the account `app` may only use keys with the default prefix.
fn limited(members: usize) -> EtcdService {
    let etcd = etcd(members, &["--bcrypt-cost", "4"]);
    call(&etcd, "auth/role/add", r#"{"name": "app"}"#);
    for name in ["root", "app"] {
        let account = format!(r#"{{"name": "{name}", "password": "pw"}}"#);
        call(&etcd, "auth/user/add", &account);
        let role = format!(r#"{{"user": "{name}", "role": "{name}"}}"#);
        call(&etcd, "auth/user/grant", &role);
    }
    // The key range from `quorumlock:` to `quorumlock;`, in base64.
    let keys = r#""key": "cXVvcnVtbG9jazo=", "range_end": "cXVvcnVtbG9jazs=""#;
    let permission = format!(r#"{{"name": "app", "perm": {{"permType": "READWRITE", {keys}}}}}"#);
    call(&etcd, "auth/role/grant", &permission);
    call(&etcd, "auth/enable", "{}");
    etcd
}

fn app(hosts: &[String]) -> Client {
    let url = |host| format!("etcd://app:pw@{host}");
    open(patient(hosts.iter().map(url), 2 * TTL))
}

/// Asserts that a client refuses two hosts that belong to different clusters. The client cannot detect the mismatch if
/// one host answers late, so this retries until both answer in time.
async fn assert_two_clusters_are_refused(hosts: [&String; 2]) {
    soon(async || {
        let client = app(&hosts.map(String::clone));
        let error = client.lock("other").try_acquire().await.err();
        error.is_some_and(|error| {
            kind(&error) == Some(FaultKind::NotSetUp) && error.to_string().contains("different")
        })
    })
    .await;
}

#[test]
fn hosts_of_two_clusters_are_refused_with_limited_account() {
    let (one, other) = (limited(2), limited(2));
    let proxies = [one.grpc_proxies(1), other.grpc_proxies(1)];
    block_on(async {
        assert_two_clusters_are_refused([&one.hosts()[0], &other.hosts()[0]]).await;
        assert_two_clusters_are_refused([&proxies[0].hosts()[0], &proxies[1].hosts()[0]]).await;
    });
}

#[test]
fn client_logs_in_on_one_member() {
    let etcd = limited(3);
    let client = app(&etcd.hosts());
    let _guard = block_on(take(&client, "job"));
    let logins = |host: &String| -> u32 {
        let metrics = etcd.ask(host, "GET /metrics", "").expect("metrics");
        let mut lines = metrics.lines();
        let line = lines.find(|line| {
            line.starts_with(r#"grpc_server_started_total{grpc_method="Authenticate""#)
        });
        line.and_then(|line| line.rsplit(' ').next()?.parse().ok())
            .unwrap_or(0)
    };
    assert_eq!(etcd.hosts().iter().map(logins).sum::<u32>(), 1);
}

#[test]
fn locks_work_through_grpc_proxies_of_one_cluster() {
    let etcd = limited(1);
    let proxies = etcd.grpc_proxies(2);
    let (holder, waiter) = (app(&proxies.hosts()), app(&proxies.hosts()));
    block_on(async {
        let guard = take(&holder, "job").await;
        let lock = waiter.lock("job").wait(PLENTY);
        let waiting = tokio::spawn(async move { lock.acquire().await.map(drop) });
        tokio::time::sleep(3 * TTL).await;
        assert!(
            guard.is_held() && !waiting.is_finished(),
            "{:?}",
            guard.loss()
        );
        let report = holder.check().await;
        assert_eq!(report.votes, 1, "{report}");
        guard.release().await.expect("in time");
        waiting.await.expect("no panic").expect("its turn");
    });
}

#[test]
#[cfg(feature = "tls")]
fn url_can_name_ca_and_client_certificate() {
    let certificates = crate::contract::fixture::certificates();
    let names = [
        "ca.pem",
        "second-ca.pem",
        "server.pem",
        "server.key",
        "client.pem",
        "client.key",
    ];
    let [ca, client_ca, server_cert, server_key, cert, key] =
        names.map(|name| certificates.join(name).display().to_string());
    let server = ["--cert-file", &server_cert, "--key-file", &server_key];
    let clients = ["--client-cert-auth", "--trusted-ca-file", &client_ca];
    let etcd = etcd(1, &[&server[..], &clients].concat());
    let [ca, cert, key] = [ca, cert, key].map(support::in_url);
    let trusting = format!("etcds://{}?ca_file={ca}", etcd.hosts()[0]);
    let certified = format!("{trusting}&cert_file={cert}&key_file={key}");
    let client = |url: String| open(patient([url], 10 * TTL));
    block_on(async {
        let good = client(certified);
        soon(async || good.lock("job").try_acquire().await.is_ok()).await;
        // Retry, because a connection reset may arrive before the TLS alert.
        soon(async || {
            let error = client(trusting.clone()).lock("other").try_acquire().await;
            kind(&error.unwrap_err()) == Some(FaultKind::Tls)
        })
        .await;
    });
}
