//! Make before break on each store: a silent connection is kept, a dropped one is replaced, and a name is followed.

use std::time::Duration;

use support::Proxy;
use support::helpers::{block_on, open, patient, take};
use tokio::time::sleep;

use crate::contract::fixture::{Fixture, soon};

const TTL: Duration = Duration::from_secs(6);

/// The port of each loopback address in `url`.
fn ports(url: &str) -> Vec<u16> {
    let port = |rest: &str| {
        rest.split(|char: char| !char.is_ascii_digit())
            .next()?
            .parse()
            .ok()
    };
    url.split("127.0.0.1:").skip(1).filter_map(port).collect()
}

fn first_url(fixture: &Fixture) -> String {
    #[cfg(feature = "postgres")]
    if let Fixture::Postgres(server) = fixture {
        return format!("postgres://postgres@127.0.0.1:{}/postgres", server.port());
    }
    fixture.urls().remove(0)
}

/// A client of the fixture's first URL, with a proxy in front of each of its addresses.
fn behind_proxies(fixture: &Fixture) -> (quorumlock::Client, Vec<Proxy>) {
    let mut url = first_url(fixture);
    let proxies = Proxy::in_front_of_all(ports(&url));
    for (port, proxy) in ports(&url).into_iter().zip(&proxies) {
        url = url.replace(&format!(":{port}"), &format!(":{}", proxy.port()));
    }
    let config = patient([url], TTL).prefix("connections:");
    (
        open(config.node_timeout(TTL / 12).extend_every(TTL / 12)),
        proxies,
    )
}

/// The server is silent for half of the TTL, and takes no new connections.
fn keeps_a_stalled_connection(fixture: &Fixture) {
    let (client, proxies) = behind_proxies(fixture);
    block_on(async {
        let guard = take(&client, "stalled").await;
        sleep(TTL / 4).await;
        proxies.iter().for_each(Proxy::turn_away);
        proxies.iter().for_each(|proxy| proxy.delay(TTL / 4));
        sleep(TTL / 3).await;
        proxies.iter().for_each(|proxy| proxy.delay(Duration::ZERO));
        sleep(TTL).await;
        guard.release().await.unwrap();
    });
}

fn replaces_a_dropped_connection(fixture: &Fixture) {
    let (client, proxies) = behind_proxies(fixture);
    block_on(async {
        let guard = take(&client, "dropped").await;
        proxies.iter().for_each(Proxy::forget_connections);
        sleep(TTL).await;
        guard.release().await.unwrap();
    });
}

/// The old server keeps running. The holder must notice the rival on the new one. A client of another store opens no
/// connection while it is healthy, and so follows only a name that resolves differently: see `contract::addresses`.
fn follows_its_name(old: &Fixture, new: &Fixture) {
    let (client, proxies) = behind_proxies(old);
    let (other, _proxies) = behind_proxies(new);
    block_on(async {
        let guard = take(&client, "moved").await;
        let _rival = take(&other, "moved").await;
        proxies[0].lead_to(ports(&first_url(new))[0]);
        soon(async || !guard.is_held()).await;
    });
}

fn run_cases(fixture: &Fixture, second: Option<Fixture>) {
    keeps_a_stalled_connection(fixture);
    replaces_a_dropped_connection(fixture);
    if let Some(second) = second {
        follows_its_name(fixture, &second);
    }
}

#[support::tier(full, "waits for several TTLs")]
#[test]
fn make_before_break_on_redis() {
    run_cases(&Fixture::redis(1), Some(Fixture::redis(1)));
}

#[support::tier(full, "waits for several TTLs")]
#[test]
fn make_before_break_on_sentinels() {
    run_cases(&Fixture::sentinel(), None);
}

#[cfg(feature = "postgres")]
#[support::tier(full, "waits for several TTLs")]
#[test]
fn make_before_break_on_postgres() {
    // Only a server with a certificate listens on TCP.
    let files = crate::contract::fixture::certificates().join("postgres");
    let start = || {
        let server = support::Postgres::secure(
            &files.join("self-signed.pem"),
            &files.join("self-signed.key"),
        );
        server.psql(quorumlock::POSTGRES_TABLE);
        Fixture::Postgres(server)
    };
    run_cases(&start(), None);
}

#[cfg(feature = "etcd")]
#[support::tier(full, "waits for several TTLs")]
#[test]
fn make_before_break_on_etcd() {
    let start = || Fixture::Etcd(crate::contract::fixture::etcd(1, &[]));
    run_cases(&start(), None);
}

#[cfg(feature = "zookeeper")]
#[support::tier(full, "waits for several TTLs")]
#[test]
fn make_before_break_on_zookeeper() {
    run_cases(&Fixture::zookeeper(), None);
}
