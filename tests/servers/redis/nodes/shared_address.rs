//! One address that leads to several servers, and several addresses that lead to one.

use std::net::{Shutdown, TcpListener, TcpStream};
use std::{io, thread};

use support::nodes::{client, settings};
use support::{Cluster, Proxy};

use crate::contract::fixture::soon;

/// Forwards the first hundred connections of `listener` to the loopback `ports` in turn.
pub fn balance(listener: TcpListener, ports: Vec<u16>) {
    let pump = |mut from: TcpStream, mut to: TcpStream| {
        thread::spawn(move || {
            let _ = io::copy(&mut from, &mut to);
            let _ = to.shutdown(Shutdown::Both);
        })
    };
    thread::spawn(move || {
        for (front, port) in listener
            .incoming()
            .flatten()
            .zip(ports.iter().cycle())
            .take(100)
        {
            if let Ok(back) = TcpStream::connect(("127.0.0.1", *port)) {
                pump(front.try_clone().unwrap(), back.try_clone().unwrap());
                pump(back, front);
            }
        }
    });
}

#[tokio::test]
async fn check_finds_servers_behind_a_balancer() {
    let cluster = Cluster::start(2);
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("redis://{}", listener.local_addr().unwrap());
    balance(listener, cluster.ports());
    let report = client(settings([url])).check().await;
    let is_found = report
        .findings
        .iter()
        .any(|finding| finding.measured.contains("2 independent servers"));
    assert!(is_found && !report.good, "{report}");
}

/// The address that is out of date may be the earlier or the later one in the list.
#[tokio::test]
async fn duplicate_regains_its_vote() {
    let cluster = Cluster::start(3);
    let ports = cluster.ports();
    let case = async |stale: usize| {
        let proxies = Proxy::in_front_of_all(ports.clone());
        proxies[stale].lead_to(ports[1]);
        let client = client(settings(proxies.iter().map(Proxy::url)));
        drop(client.lock(format!("job{stale}")).acquire().await.unwrap());
        soon(async || {
            client
                .nodes()
                .await
                .iter()
                .any(|node| node.to_string().contains("the same server"))
        })
        .await;
        proxies[stale].lead_to(ports[stale]);
        soon(async || client.nodes().await.iter().all(|node| node.votes())).await;
    };
    tokio::join!(case(0), case(2));
}
