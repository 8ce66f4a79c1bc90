//! Host names whose address changes or resolves slowly. Like `silent_dns.rs`, these tests run their own name server.

use std::net::{Ipv4Addr, UdpSocket};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use quorumlock::FaultKind;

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
        serve_names(Arc::new(Mutex::new(Ipv4Addr::LOCALHOST)), 3000 * MS);
        let node = Server::start();
        let url = format!("redis://node.example:{}", node.port());
        let client = client(settings([url]).node_timeout(500 * MS));
        let taken = futures::executor::block_on(client.lock("job").acquire());
        assert!(taken.expect("an address in the end").is_held());
    });
}

async fn moved() {
    // No server listens at this address.
    let address = Arc::new(Mutex::new(Ipv4Addr::new(127, 0, 0, 9)));
    serve_names(Arc::clone(&address), Duration::ZERO);
    let node = Server::start();
    let url = format!("redis://node.example:{}", node.port());
    let client = client(settings([url]));
    let error = client.lock("job").try_acquire().await;
    let error = error.expect_err("the wrong address");
    let refused = Said::Failed(FaultKind::ConnectionRefused);
    assert_eq!(said(&error), [refused], "{error}");

    *address.lock().expect("no panic there") = Ipv4Addr::LOCALHOST;
    let begin = Instant::now();
    let lock = client.lock("job").wait(1000 * MS + SLACK);
    let guard = lock.acquire().await.expect("the right address");
    assert!(guard.is_held());
    assert!(begin.elapsed() < Duration::from_secs(1) + SLACK);
}

/// Starts a name server that answers every A query with `address` and any other query with no records, after `pause`.
fn serve_names(address: Arc<Mutex<Ipv4Addr>>, pause: Duration) {
    let socket = Arc::new(UdpSocket::bind("127.0.0.1:53").expect("the port of name servers"));
    std::thread::spawn(move || {
        let mut question = [0; 512];
        while let Ok((length, from)) = socket.recv_from(&mut question) {
            let address = *address.lock().expect("no panic there");
            let (answer, socket) = (answer(&question[..length], address), Arc::clone(&socket));
            std::thread::spawn(move || {
                std::thread::sleep(pause);
                let _ = socket.send_to(&answer, from);
            });
        }
    });
}

fn answer(question: &[u8], address: Ipv4Addr) -> Vec<u8> {
    const HEADER: usize = 12;
    let name = question[HEADER..].iter().position(|byte| *byte == 0);
    let name_end = HEADER + name.expect("a name ends with an empty label") + 1;
    let wants_address = question[name_end..name_end + 2] == [0, 1];
    let mut answer = question[..2].to_vec();
    // The rest of the header: a response without an error, with one question and with one answer record or none.
    answer.extend([0x81, 0x80, 0, 1, 0, u8::from(wants_address), 0, 0, 0, 0]);
    answer.extend(&question[HEADER..name_end + 4]);
    if wants_address {
        // The answer record: a pointer to the question's name, type A, class IN, a TTL of zero, and a data length of
        // four bytes.
        answer.extend([0xc0, 0x0c, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4]);
        answer.extend(address.octets());
    }
    answer
}
