//! Host names whose address changes or resolves slowly. Like `silent_dns.rs`, these tests run their own name server.

use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures::executor::block_on;
use quorumlock::FaultKind;

use super::shared_address::balance;
use super::silent_dns::in_a_network_of_its_own;
use support::Server;
use support::nodes::{MS, SLACK, Said, client, said, settings};

#[test]
fn host_name_is_resolved_at_each_connect() {
    let name = "redis::nodes::moved_name::host_name_is_resolved_at_each_connect";
    in_a_network_of_its_own(name, inside);
}

fn inside() {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    runtime.expect("a runtime").block_on(moved());
}

/// If a DNS lookup outlasts one connection attempt, the next attempt must use its result. Lookups take 5 s, for
/// example, when the first of several name servers is down.
#[test]
fn late_dns_answer_is_used_by_the_next_connection_attempt() {
    let name = "redis::nodes::moved_name::late_dns_answer_is_used_by_the_next_connection_attempt";
    in_a_network_of_its_own(name, || {
        serve_names(Arc::new(Mutex::new(vec![Ipv4Addr::LOCALHOST])), 3000 * MS);
        let node = Server::start();
        let url = format!("redis://node.example:{}", node.port());
        let client = client(settings([url]).node_timeout(500 * MS));
        let taken = block_on(client.lock("job").acquire());
        assert!(taken.expect("an address in the end").is_held());
    });
}

#[support::tier(full, "waits for a lookup of 5 s")]
#[test]
fn slow_lookup_is_named_and_skips_no_work() {
    let name = "redis::nodes::moved_name::slow_lookup_is_named_and_skips_no_work";
    in_a_network_of_its_own(name, || {
        serve_names(Arc::new(Mutex::new(vec![Ipv4Addr::LOCALHOST])), 4800 * MS);
        let node = Server::start();
        let url = format!("redis://node.example:{}", node.port());
        let client = client(settings([url]).node_timeout(500 * MS));
        let error = block_on(client.lock("job").wait(1000 * MS).acquire()).unwrap_err();
        assert!(error.to_string().contains("name server is slow"), "{error}");
        let lock = client.lock("job").wait(Duration::ZERO);
        assert!(block_on(lock.acquire_unless_held()).unwrap().is_held());
    });
}

/// Lets `node.example` resolve to one address for each of `ports`. Returns the addresses of the name.
fn name_of(ports: &[u16]) -> Arc<Mutex<Vec<Ipv4Addr>>> {
    let forward = |(last, port): (u8, &u16)| {
        let ip = Ipv4Addr::new(127, 0, 0, last);
        balance(TcpListener::bind((ip, 6379)).unwrap(), vec![*port]);
        ip
    };
    let addresses = Arc::new(Mutex::new((2..).zip(ports).map(forward).collect()));
    serve_names(Arc::clone(&addresses), Duration::ZERO);
    addresses
}

const TWO_SERVERS: &str = "independent servers at 127.0.0.2:6379, 127.0.0.3:6379";

#[test]
fn name_with_two_servers_grants_nothing_until_it_has_one() {
    let name = "redis::nodes::moved_name::name_with_two_servers_grants_nothing_until_it_has_one";
    in_a_network_of_its_own(name, || {
        let cluster = support::Cluster::start(2);
        let addresses = name_of(&cluster.ports());
        let client = client(settings(["redis://node.example"]).node_timeout(2000 * MS));
        let error = block_on(client.lock("job").try_acquire()).unwrap_err();
        assert!(error.to_string().contains(TWO_SERVERS), "{error}");
        let report = block_on(client.check());
        let mut findings = report.findings.iter();
        assert!(
            findings.any(|finding| finding.measured.contains(TWO_SERVERS)),
            "{report}"
        );
        addresses.lock().unwrap().pop();
        assert!(block_on(client.lock("job").wait(30_000 * MS).acquire()).is_ok());
    });
}

#[test]
fn running_client_leaves_a_name_that_gains_a_server() {
    let name = "redis::nodes::moved_name::running_client_leaves_a_name_that_gains_a_server";
    in_a_network_of_its_own(name, || {
        let cluster = support::Cluster::start(2);
        let addresses = name_of(&cluster.ports());
        let second = addresses.lock().unwrap().pop().unwrap();
        let config = settings(["redis://node.example"]).node_timeout(1000 * MS);
        let client = client(config.ttl(2900 * MS).max_ttl(2900 * MS));
        let guard = block_on(client.lock("job").acquire()).unwrap();
        addresses.lock().unwrap().insert(0, second);
        assert!(support::eventually(20_000 * MS, || !guard.is_held()));
        let error = block_on(client.lock("other").try_acquire()).unwrap_err();
        assert!(error.to_string().contains(TWO_SERVERS), "{error}");
    });
}

/// Two addresses lead to one server, one to a server that hangs, and one to a replica.
#[test]
fn other_addresses_without_a_second_primary_are_harmless() {
    let name = "redis::nodes::moved_name::other_addresses_without_a_second_primary_are_harmless";
    in_a_network_of_its_own(name, || {
        let (server, replica) = (Server::start(), Server::start());
        replica
            .probe()
            .command(&["REPLICAOF", "127.0.0.1", &server.port().to_string()]);
        let silent = TcpListener::bind("127.0.0.1:0").unwrap();
        name_of(&[
            server.port(),
            server.port(),
            silent.local_addr().unwrap().port(),
            replica.port(),
        ]);
        // A try fails after 2 s, which is also when the comparison gives the silent address up.
        let client = client(settings(["redis://node.example"]).node_timeout(1000 * MS));
        let guard = block_on(client.lock("job").try_acquire()).unwrap();
        std::thread::sleep(2500 * MS);
        block_on(guard.extend()).unwrap();
    });
}

/// The probe of a store other than Redis is a lookup. Once the name has moved, probes connect until one has logged in.
#[cfg(feature = "etcd")]
#[support::tier(full, "waits for several probes")]
#[test]
fn store_is_probed_only_after_its_name_has_moved() {
    let name = "redis::nodes::moved_name::store_is_probed_only_after_its_name_has_moved";
    in_a_network_of_its_own(name, || {
        let etcd = crate::contract::fixture::etcd(1, &[]);
        let port = etcd.endpoints()[0]
            .rsplit_once(':')
            .unwrap()
            .1
            .parse()
            .unwrap();
        let proxy = support::Proxy::in_front_of(port);
        let [old, new] = [2, 3].map(|last| Ipv4Addr::new(127, 0, 0, last));
        let listen = |ip| balance(TcpListener::bind((ip, 2379)).unwrap(), vec![proxy.port()]);
        listen(old);
        let addresses = Arc::new(Mutex::new(vec![old]));
        serve_names(Arc::clone(&addresses), Duration::ZERO);
        // These settings give a probe about every 2 s.
        let config = quorumlock::Config::new(["etcd://node.example:2379"])
            .max_ttl(2000 * MS)
            .ttl(60_000 * MS)
            .node_timeout(5000 * MS);
        let guard = block_on(client(config).lock("job").acquire()).unwrap();
        let stays_quiet = || {
            let before = proxy.accepted();
            std::thread::sleep(6000 * MS);
            proxy.accepted() == before
        };
        assert!(stays_quiet());
        // The probes that first see the move are refused.
        *addresses.lock().unwrap() = vec![new];
        assert!(stays_quiet());
        let before = proxy.accepted();
        listen(new);
        assert!(support::eventually(20_000 * MS, || proxy.accepted() > before));
        assert!(stays_quiet() && guard.is_held());
    });
}

async fn moved() {
    // No server listens at this address.
    let address = Arc::new(Mutex::new(vec![Ipv4Addr::new(127, 0, 0, 9)]));
    serve_names(Arc::clone(&address), Duration::ZERO);
    let node = Server::start();
    let url = format!("redis://node.example:{}", node.port());
    let client = client(settings([url]));
    let error = client.lock("job").try_acquire().await;
    let error = error.expect_err("the wrong address");
    let refused = Said::Failed(FaultKind::ConnectionRefused);
    assert_eq!(said(&error), [refused], "{error}");

    *address.lock().expect("no panic there") = vec![Ipv4Addr::LOCALHOST];
    let begin = Instant::now();
    let lock = client.lock("job").wait(1000 * MS + SLACK);
    let guard = lock.acquire().await.expect("the right address");
    assert!(guard.is_held());
    assert!(begin.elapsed() < Duration::from_secs(1) + SLACK);
}

/// Starts a name server that answers every A query with `address` and any other query with no records, after `pause`.
fn serve_names(address: Arc<Mutex<Vec<Ipv4Addr>>>, pause: Duration) {
    let socket = Arc::new(UdpSocket::bind("127.0.0.1:53").expect("the port of name servers"));
    std::thread::spawn(move || {
        let mut question = [0; 512];
        while let Ok((length, from)) = socket.recv_from(&mut question) {
            let address = address.lock().expect("no panic there").clone();
            let (answer, socket) = (answer(&question[..length], address), Arc::clone(&socket));
            std::thread::spawn(move || {
                std::thread::sleep(pause);
                let _ = socket.send_to(&answer, from);
            });
        }
    });
}

fn answer(question: &[u8], mut addresses: Vec<Ipv4Addr>) -> Vec<u8> {
    const HEADER: usize = 12;
    let name = question[HEADER..].iter().position(|byte| *byte == 0);
    let name_end = HEADER + name.expect("a name ends with an empty label") + 1;
    let wants_address = question[name_end..name_end + 2] == [0, 1];
    addresses.retain(|_| wants_address);
    let mut answer = question[..2].to_vec();
    // The rest of the header: a response without an error, with one question and an answer record for each address.
    answer.extend([0x81, 0x80, 0, 1, 0, addresses.len() as u8, 0, 0, 0, 0]);
    answer.extend(&question[HEADER..name_end + 4]);
    for address in addresses {
        // The answer record: a pointer to the question's name, type A, class IN, a TTL of zero, and a data length of
        // four bytes.
        answer.extend([0xc0, 0x0c, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4]);
        answer.extend(address.octets());
    }
    answer
}
