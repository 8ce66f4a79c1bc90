//! A client that has only inspected locks may have to identify its server again for its first lock. The marker is not
//! checked meanwhile, so the engine must start no round.

use std::assert_matches;

use super::stalls::stall;
use super::*;

/// Answers the newest attempt after `delay`, as a server that has a replica but no origin key.
fn handshake_without_origin(bench: &mut Bench, delay: Duration) {
    bench.transport();
    bench.socket = *bench.open.last().unwrap();
    bench
        .node
        .connected(bench.socket, Credentials::default(), bench.now);
    bench.commands();
    bench.wait(delay);
    let info = "run_id:abc\nconnected_slaves:1\nslave0:ip=b,port=1,state=online";
    let observed = introduction(MARKER).replace(&bulk("run_id:abc"), &bulk(info));
    bench.says(&format!("%0\r\n{observed}{TIME}"));
}

/// Takes all events, and returns those that say whether the node is identified.
fn identifications(bench: &mut Bench) -> Vec<Event> {
    let mut events = bench.events();
    events.retain(|event| matches!(event, Event::Ready(_) | Event::Identifying));
    events
}

#[test]
fn first_lock_waits_only_for_a_server_that_lacks_a_write() {
    let mut complete = Bench::ready();
    complete.node.begin_taking_locks(complete.now);
    assert_eq!(identifications(&mut complete), []);

    let mut bench = Bench::new(0);
    handshake_without_origin(&mut bench, Duration::ZERO);
    assert_matches!(identifications(&mut bench)[..], [Event::Ready(_)]);
    bench.node.begin_taking_locks(bench.now);
    assert_eq!(identifications(&mut bench), [Event::Identifying]);
    bench.commands();
    bench.says(&format!("{}{TIME}", introduction(MARKER)));
    assert_matches!(identifications(&mut bench)[..], [Event::Ready(_)]);
}

/// The first lock comes between the handshake of a stall's candidate and its adoption.
#[test]
fn first_lock_waits_for_a_candidate_that_lacks_a_write() {
    let mut bench = Bench::ready();
    stall(&mut bench);
    handshake_without_origin(&mut bench, TIMEOUT / 10);
    bench.node.begin_taking_locks(bench.now);
    assert_eq!(identifications(&mut bench), []);
    bench.wait(TIMEOUT / 10);
    assert_matches!(
        identifications(&mut bench)[..],
        [Event::Ready(_), Event::Identifying]
    );
}
