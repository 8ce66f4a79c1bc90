//! Tests that consecutive extensions are combined into one script call.

use super::*;

fn extend_as(bench: &mut Bench, id: RequestId, name: &str, ttl_millis: u64) {
    let extension = Op::Extend {
        key: key(name),
        owner: owner(id as u8),
        ttl_millis,
        restore: false,
        token: None,
    };
    bench.ask(id, extension);
}

/// Takes the outgoing commands, and returns the keys of each script call, except for tombstones.
fn calls(bench: &mut Bench) -> Vec<String> {
    let calls = bench
        .words()
        .into_iter()
        .filter(|words| words[0].starts_with("EVAL"));
    let keys = |words: Vec<String>| {
        let count: usize = words[2].parse().unwrap();
        let mut keys = words[3..][..count].to_vec();
        keys.retain(|key| !key.ends_with(":forced"));
        keys.join(" ")
    };
    calls.map(keys).collect()
}

fn extend_two(bench: &mut Bench) -> Vec<String> {
    extend_as(bench, 1, "a", 1500);
    extend_as(bench, 2, "b", 1500);
    calls(bench)
}

fn with_batch_in_flight() -> Bench {
    let mut bench = Bench::ready();
    assert_eq!(extend_two(&mut bench), ["q:{a} q:{b}"]);
    bench
}

fn says_with_marker(bench: &mut Bench, replies: &str) {
    bench.says(&format!("{replies}{}", bulk(MARKER)));
}

#[test]
fn batched_extensions_count_after_the_marker_check() {
    let mut bench = with_batch_in_flight();
    bench.says("*2\r\n:1\r\n:1\r\n");
    assert_eq!(bench.answers(), []);
    bench.says(&bulk(MARKER));
    assert_eq!(bench.answers(), [(1, Reply::Renewed), (2, Reply::Renewed)]);
}

#[test]
fn another_ttl_or_request_ends_an_extension_batch() {
    let mut bench = Bench::ready();
    extend_as(&mut bench, 1, "a", 1500);
    extend_as(&mut bench, 2, "b", 900);
    extend_as(&mut bench, 3, "c", 900);
    bench.ask(4, release_of("d", Instant::FAR));
    extend_as(&mut bench, 5, "e", 900);
    bench.ask(6, grant_with(None, true));
    assert_eq!(
        calls(&mut bench),
        ["q:{a}", "q:{b} q:{c}", "q:{d}", "q:{e}", "q:{job}"]
    );
}

#[test]
fn outdated_extension_that_a_batch_misses_is_not_repeated() {
    let mut bench = with_batch_in_flight();
    bench.now = bench.now.after(Duration::from_millis(1_001));
    says_with_marker(&mut bench, "*2\r\n:1\r\n:0\r\n");
    let kinds = Vec::from_iter(bench.answers().iter().map(|(_, reply)| kind(reply)));
    assert_eq!(kinds, [None, Some(FaultKind::Timeout)]);
    assert_eq!(calls(&mut bench), [""; 0]);
}

/// If the single call finds the key, a proxy has routed the batch by its first key, and gets no further batches.
#[test]
fn extension_that_a_batch_misses_is_repeated_alone() {
    for (says, reply, next_calls) in [(":0\r\n", Reply::Absent, 1), (":1\r\n", Reply::Renewed, 2)] {
        let mut bench = with_batch_in_flight();
        says_with_marker(&mut bench, "*2\r\n:1\r\n:0\r\n");
        assert_eq!(bench.answers(), [(1, Reply::Renewed)]);
        assert_eq!(calls(&mut bench), ["q:{b}"]);
        says_with_marker(&mut bench, says);
        assert_eq!(bench.answers(), [(2, reply)]);
        assert_eq!(extend_two(&mut bench).len(), next_calls);
    }
}

#[test]
fn refused_batch_is_repeated_as_single_extensions() {
    for (code, next_calls) in [("NOPERM", 2), ("CROSSSLOT", 2), ("ERR", 2), ("BUSY", 1)] {
        let mut bench = with_batch_in_flight();
        says_with_marker(&mut bench, &format!("-{code} refused\r\n"));
        assert_eq!(calls(&mut bench), ["q:{a}", "q:{b}"], "{code}");
        says_with_marker(&mut bench, ":1\r\n:1\r\n");
        assert_eq!(bench.answers(), [(1, Reply::Renewed), (2, Reply::Renewed)]);
        assert_eq!(extend_two(&mut bench).len(), next_calls, "{code}");
    }
}

#[test]
fn extension_is_not_repeated_after_its_release() {
    let mut bench = with_batch_in_flight();
    bench.ask(3, release_of("a", Instant::FAR));
    assert_eq!(calls(&mut bench), ["q:{a}"]);
    says_with_marker(&mut bench, "*2\r\n:0\r\n:0\r\n");
    assert_eq!(calls(&mut bench), ["q:{b}"]);
}

#[test]
fn batched_extensions_fail_when_the_connection_ends() {
    let mut bench = with_batch_in_flight();
    extend_as(&mut bench, 3, "not written yet", 1500);
    bench.hang_up();
    let kinds: Vec<_> = bench
        .answers()
        .iter()
        .map(|(_, reply)| kind(reply))
        .collect();
    assert_eq!(kinds, [Some(FaultKind::ConnectionLost); 3]);
}
