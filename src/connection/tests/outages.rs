//! What becomes of callers and releases while a server hangs, is down, or refuses them.

use std::assert_matches;

use super::stalls::stall;
use super::*;
use crate::connection::liveness::Liveness;

/// Takes the outgoing commands, and returns the replies of a server that refuses grants and runs scripts.
fn replies(bench: &mut Bench) -> String {
    let reply = |command: String| match &*command {
        "TIME" => TIME.to_owned(),
        "GETRANGE" => bulk(MARKER),
        "SET" => "_\r\n".to_owned(),
        _ => ":1\r\n".to_owned(),
    };
    bench.commands().into_iter().map(reply).collect()
}

/// A holder's connection stalls after the shorter extension timeout.
#[test]
fn holders_caller_fails_after_the_node_timeout() {
    let mut bench = Bench::ready();
    bench.node.liveness = Liveness::new(TIMEOUT, TIMEOUT / 5);
    bench.keep_busy(Duration::ZERO);
    bench.node.set_activity(Activity::Holding);
    bench.ask(1, grant());
    bench.peers = bench.now.after(TIMEOUT / 10);
    bench.wait(TIMEOUT / 5);
    assert!(!bench.node.is_ready());
    bench.wait(TIMEOUT * 3 / 5);
    assert_eq!(bench.answers(), []);
    bench.wait(TIMEOUT / 5);
    assert_matches!(&bench.answers()[..], [(1, Reply::Failed(why))] if why.is_silence());
}

/// The late reply says nothing about the distance to the server.
#[test]
fn stall_does_not_hide_a_later_hang() {
    let mut bench = Bench::ready();
    stall(&mut bench);
    bench.says(":1\r\n");
    bench.events();
    bench.ask(2, extend());
    bench.wait(TIMEOUT);
    assert!(bench.events().contains(&Event::Silent));
}

#[test]
fn failed_release_is_not_repeated_until_a_stall_ends() {
    let mut bench = Bench::ready();
    bench.ask(1, release_of("other", Instant::FAR));
    bench.commands();
    bench.says("-BUSY running a script\r\n");
    bench.ask(2, grant());
    let late = replies(&mut bench);
    bench.wait(2 * TIMEOUT);
    assert!(bench.events().contains(&Event::Stalled));
    assert_eq!(bench.commands(), [""; 0]);
    bench.says(&late);
    assert_matches!(&bench.words()[..], [release] if release[3] == "q:{other}");
}

#[test]
fn dead_node_keeps_no_memory_for_expired_releases() {
    let mut bench = Bench::ready();
    bench.hang_up();
    let release = release(bench.now.after(6 * TIMEOUT));
    let Op::Release { key, .. } = &release else {
        unreachable!();
    };
    let key = Arc::downgrade(key);
    bench.ask(1, release);
    bench.wait(4 * TIMEOUT);
    assert!(key.upgrade().is_some());
    bench.wait(4 * TIMEOUT);
    assert!(key.upgrade().is_none());
}

/// Only a release that has failed is a reason to repeat a grant. This one was made after the grant, when the lock was
/// still held.
#[test]
fn refused_grant_is_not_repeated_for_a_later_release() {
    let mut bench = Bench::ready();
    bench.ask(1, grant());
    let refusal = replies(&mut bench);
    let release = Op::Release {
        key: key("job"),
        owner: owner(2),
        until: Instant::FAR,
        is_rollback: false,
    };
    bench.ask(2, release);
    bench.commands();
    bench.says(&refusal);
    assert_matches!(bench.answers()[..], [(1, Reply::Held { .. })]);
    assert_eq!(bench.commands(), [""; 0]);
}
