//! Which attempts a lookup of the server's name may replace (P31).

use super::probes::{accept, holder, probe_reaches};
use super::*;

/// The transport opens no connection to a database for a routine probe, so any other attempt would never connect.
#[test]
fn attempt_to_connect_is_not_routine() {
    let mut bench = Bench::new(0);
    assert_eq!(bench.transport(), [Transport::Connect]);
    assert!(!bench.node.is_routine_probe(bench.socket));
}

#[test]
fn probe_is_routine_until_another_server_has_answered() {
    for (server, is_routine) in [("abc", true), ("xyz", false)] {
        let mut bench = holder("");
        probe_reaches(&mut bench, server);
        accept(&mut bench);
        assert_eq!(bench.node.is_routine_probe(bench.socket), is_routine);
    }
}
