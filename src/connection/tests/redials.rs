//! Events that bring the next attempt to connect forward, or put it off.

use super::budget::{self, assert_within, pauses};
use super::probes::{self, answer_as, holder, probe_reaches};
use super::stalls::stall;
use super::*;
use crate::connection::WitnessSettings;
use crate::proto::topology::CONFIRMED_FOR;

const SECOND: Duration = Duration::from_secs(1);

/// A redundant node whose connection has stalled, and whose server has accepted a TLS handshake without answering it.
fn hung_node() -> Bench {
    let mut bench = Bench::ready();
    bench.node.settings.is_redundant = true;
    bench.node.dialler.budget.is_costly = true;
    stall(&mut bench);
    assert!(bench.dials_beside());
    bench.socket = bench.open[1];
    budget::accept(&mut bench);
    bench
}

/// The shorter pause has long ended. If the attempt were left to that timer, the client would take the timer's delay for
/// a pause of its own process.
#[test]
fn loss_of_the_quorum_dials_at_once() {
    let mut bench = hung_node();
    bench.wait(3 * SECOND);
    bench.node.set_lacks_quorum(false, bench.now);
    assert_eq!(bench.transport(), []);
    bench.node.set_lacks_quorum(true, bench.now);
    assert_eq!(bench.transport(), [Transport::Connect]);
    assert!(bench.node.next_timeout() > Some(bench.now));
}

/// The server has hung for a whole lease, so the handshakes of its former holders would only queue up.
#[test]
fn stall_that_outlasts_a_lease_ends_the_hurry() {
    for (had_lease, least, most) in [(false, 2.0, 2.4), (true, 6.0, 12.0)] {
        let mut bench = hung_node();
        if had_lease {
            bench.node.on_last_chance(bench.now, bench.now);
        }
        bench.node.set_lacks_quorum(true, bench.now);
        assert_within(&pauses(&mut bench, budget::accept)[..2], least, most);
    }
}

/// The stalled connection has answered first. A slow handshake shows that the server still works through a backlog.
#[test]
fn slow_handshake_delays_the_attempt_of_the_next_stall() {
    for (handshake, dials) in [(Duration::ZERO, true), (3 * SECOND, false)] {
        let mut bench = Bench::ready();
        stall(&mut bench);
        assert!(bench.dials_beside());
        let candidate = bench.open[1];
        bench
            .node
            .connected(candidate, Credentials::default(), bench.now);
        bench.says(":1\r\n");
        bench.wait(handshake);
        bench.socket = candidate;
        bench.says(&format!("%0\r\n{}{TIME}", introduction(MARKER)));
        bench.wait(Duration::ZERO);
        assert_eq!(bench.transport(), [Transport::Close]);
        bench.wait(3 * SECOND - handshake);
        stall(&mut bench);
        assert_eq!(bench.dials_beside(), dials, "{handshake:?}");
    }
}

/// Behind a load balancer a move takes sixteen probes, during which other clients may already use the new server.
#[test]
fn slow_probe_of_another_server_is_repeated_without_a_pause() {
    let mut bench = holder("");
    probe_reaches(&mut bench, "xyz");
    probe_reaches(&mut bench, "abc");
    probes::accept(&mut bench);
    bench.wait(SECOND);
    answer_as(&mut bench, "xyz");
    bench.says(&introduction(MARKER).replace("abc", "xyz"));
    bench.wait(Duration::ZERO);
    assert_eq!(bench.node.run_id(), Some("abc"));
    assert_eq!(bench.transport(), [Transport::Close, Transport::Connect]);
}

/// After a pause of the process, the node's timer runs before any witness has answered again.
#[test]
fn primary_is_redialled_only_while_it_is_confirmed() {
    for (pause, dials) in [(CONFIRMED_FOR / 2, true), (CONFIRMED_FOR, false)] {
        let mut bench = Bench::new(0);
        let mut settings = bench.node.settings.clone();
        settings.witnesses = Some(WitnessSettings {
            names: vec!["sentinel".into()],
            switchover: CONFIRMED_FOR,
        });
        bench.node = Connection::new(settings, bench.now);
        let reply = WitnessReply {
            witness: 0,
            asked: bench.now,
            primary: Ok(HostPort {
                host: "primary".into(),
                port: 6379,
            }),
            report: None,
        };
        bench.node.on_witness_reply(reply, bench.now);
        assert_eq!(bench.transport(), [Transport::Connect]);
        bench.fail(FaultKind::ConnectionRefused);
        bench.wait(pause);
        assert_eq!(bench.transport() == [Transport::Connect], dials);
    }
}
