//! The pace of attempts to connect, by what they cost the server.

use super::*;

const STEP: Duration = Duration::from_millis(10);

/// Lets `server` handle each attempt for two minutes, and returns the seconds between the attempts.
pub(super) fn pauses(bench: &mut Bench, server: impl Fn(&mut Bench)) -> Vec<f64> {
    let mut starts = Vec::new();
    for _ in 0..12_000 {
        if bench.transport().contains(&Transport::Connect) {
            starts.push(bench.now);
            bench.socket = *bench.open.last().unwrap();
            server(bench);
        }
        assert!(bench.node.dialler.candidates.len() <= 2);
        bench.wait(STEP);
    }
    starts
        .windows(2)
        .map(|pair| pair[1].since(pair[0]).as_secs_f64())
        .collect()
}

/// Accepts the attempt, with TLS.
pub(super) fn accept(bench: &mut Bench) {
    bench.node.on_step(bench.socket, DialStep::Tls, bench.now);
    accept_plain(bench);
}

fn accept_plain(bench: &mut Bench) {
    bench
        .node
        .connected(bench.socket, Credentials::default(), bench.now);
}

fn reject(kind: FaultKind) -> impl Fn(&mut Bench) {
    move |bench| {
        accept(bench);
        bench.fail(kind);
    }
}

#[track_caller]
pub(super) fn assert_within(pauses: &[f64], least: f64, most: f64) {
    let fits = |pause| (least..=most + STEP.as_secs_f64()).contains(pause);
    assert!(!pauses.is_empty() && pauses.iter().all(fits), "{pauses:?}");
}

#[test]
fn refused_port_is_retried_quickly() {
    let pauses = pauses(&mut Bench::new(0), |bench| {
        bench.fail(FaultKind::ConnectionRefused)
    });
    assert_within(&pauses[..1], 0.0, 0.025);
    assert_within(&pauses[5..], 0.25, 0.5);
}

#[test]
fn lost_attempts_are_repeated_within_two_seconds() {
    let mut bench = Bench::ready();
    bench.hang_up();
    let pauses = pauses(&mut bench, |_| {});
    assert_within(&pauses[..4], 0.25, 0.5);
    assert_within(&pauses, 0.25, 2.0);
}

#[test]
fn unanswered_attempts_back_off_with_jitter() {
    let pauses = pauses(&mut Bench::new(0), accept);
    assert_within(&pauses[..1], 2.0, 4.0);
    assert_within(&pauses[1..2], 4.0, 8.0);
    assert_within(&pauses[2..], 6.0, 12.0);
    assert!(
        pauses[2..]
            .iter()
            .any(|pause| (pause - pauses[2]).abs() > 1.0)
    );
}

#[test]
fn cheap_attempts_do_not_back_off() {
    assert_within(&pauses(&mut Bench::new(0), accept_plain), 2.0, 2.4);
}

/// A proxy accepts each attempt, and hangs up on it after 10 s.
#[test]
fn late_hang_up_adds_no_pause() {
    let (mut bench, mut starts) = (Bench::new(0), Vec::new());
    for _ in 0..12_000 {
        if bench.transport().contains(&Transport::Connect) {
            bench.socket = *bench.open.last().unwrap();
            starts.push((bench.socket, bench.now));
            bench.node.on_step(bench.socket, DialStep::Tls, bench.now);
            bench.node.set_lacks_quorum(true, bench.now);
        }
        for &(socket, started) in &starts {
            if bench.now.since(started) == Duration::from_secs(10) {
                bench
                    .node
                    .disconnected(socket, FaultKind::ConnectionLost.into(), bench.now);
            }
        }
        bench.wait(STEP);
    }
    let pauses = starts
        .windows(2)
        .map(|pair| pair[1].1.since(pair[0].1).as_secs_f64());
    // A new client hurries only after the first hang-up.
    assert_within(&Vec::from_iter(pauses.skip(8)), 1.0, 2.4);
}

#[test]
fn client_without_quorum_hurries_four_times() {
    let mut bench = Bench::ready();
    bench.hang_up();
    bench.node.dialler.budget.is_costly = true;
    bench.node.set_lacks_quorum(true, bench.now);
    let pauses = pauses(&mut bench, accept);
    assert_within(&pauses[..4], 2.0, 2.4);
    assert_within(&pauses[4..], 6.0, 12.0);
}

#[test]
fn rejected_attempts_back_off() {
    for (kind, longest) in [(FaultKind::ServerError, 2.0), (FaultKind::Tls, 8.0)] {
        let pauses = pauses(&mut Bench::new(0), reject(kind));
        assert_within(&pauses[..6], 0.0, 0.5);
        assert_within(&pauses[pauses.len() - 8..], longest / 2.0, longest);
    }
}

/// A proxy hangs up while its server is down. A holder must be back before a new set has settled, and other clients
/// spare the proxy.
#[test]
fn hang_ups_back_off_less_for_a_holder() {
    let after_hang_ups = |bench: &mut Bench| {
        let mut pauses = pauses(bench, reject(FaultKind::ConnectionLost));
        // A hang-up on `HELLO` is followed at once by an attempt without that command.
        pauses.retain(|pause| *pause > 2.0 * STEP.as_secs_f64());
        pauses
    };
    let idle = after_hang_ups(&mut Bench::new(0));
    assert_within(&idle[idle.len() - 8..], 1.0, 2.0);
    let mut holder = Bench::new(0);
    holder.node.set_activity(Activity::Holding);
    let holding = after_hang_ups(&mut holder);
    assert_within(&holding, 0.0, 0.5);
    assert_within(&holding[holding.len() - 8..], 0.25, 0.5);
}

#[test]
fn refused_logins_back_off_less_for_a_holder() {
    let idle = pauses(&mut Bench::new(0), reject(FaultKind::Auth));
    assert!(idle.len() < 15, "{idle:?}");
    assert_within(&idle[7..], 15.0, 30.0);
    let mut holder = Bench::new(0);
    holder.node.set_activity(Activity::Holding);
    let holding = pauses(&mut holder, reject(FaultKind::Auth));
    assert_within(&holding[..6], 0.0, 0.5);
    assert_within(&holding, 0.0, 8.0);
}

/// The oldest attempt outlasts a slow lookup, and for longer a slow login.
#[test]
fn oldest_attempt_is_kept() {
    for (is_accepted, seconds) in [(false, 8), (true, 32)] {
        let mut bench = Bench::new(0);
        bench.transport();
        if is_accepted {
            accept(&mut bench);
        }
        for _ in 0..seconds {
            assert_eq!(bench.node.sockets().next(), Some(bench.socket));
            bench.wait(Duration::from_secs(1));
        }
        assert_ne!(bench.node.sockets().next(), Some(bench.socket));
    }
}

/// The server takes a second for every request. A handshake for each of these stalls would keep it slow.
#[test]
fn late_replies_do_not_renew_the_budget() {
    let (mut bench, mut attempts) = (Bench::ready(), 0);
    bench.node.dialler.budget.is_needed = true;
    for id in 0..60 {
        bench.ask(id, grant());
        let reply = |command: String| match &*command {
            "TIME" => TIME.to_owned(),
            "GETRANGE" => bulk(MARKER),
            _ => "+OK\r\n".to_owned(),
        };
        let replies: String = bench.commands().into_iter().map(reply).collect();
        bench.wait(2 * TIMEOUT);
        assert!(!bench.node.is_ready());
        let candidate = bench.node.sockets().nth(1);
        if let Some(socket) = candidate {
            bench.node.on_step(socket, DialStep::Tls, bench.now);
            bench
                .node
                .connected(socket, Credentials::default(), bench.now);
        }
        bench.says(&replies);
        if let Some(socket) = candidate {
            attempts += 1;
            bench.socket = socket;
            bench.says(&format!("%0\r\n{}{TIME}", introduction(MARKER)));
            bench.wait(Duration::ZERO);
            assert_eq!(bench.transport(), []);
        }
        assert!(bench.node.is_ready(), "{:?}", bench.events());
    }
    assert!((5..=12).contains(&attempts), "{attempts}");
}

/// A long outage behind a proxy says nothing about how long the restarted server will load.
#[test]
fn new_kind_of_rejection_starts_with_short_pauses() {
    let mut bench = Bench::new(0);
    pauses(&mut bench, reject(FaultKind::ConnectionLost));
    assert_within(
        &pauses(&mut bench, reject(FaultKind::Loading))[..4],
        0.0,
        0.5,
    );
}

/// Each lookup takes 10 s, as when the first two name servers are down. That is longer than a first attempt may take.
#[test]
fn very_slow_lookup_is_eventually_awaited() {
    let mut bench = Bench::new(0);
    let mut ages = std::collections::HashMap::new();
    for _ in 0..300 {
        bench.transport();
        for socket in &bench.open {
            *ages.entry(*socket).or_insert(Duration::ZERO) += 10 * STEP;
        }
        bench.wait(10 * STEP);
    }
    assert!(ages.values().any(|age| age.as_secs() >= 10), "{ages:?}");
}

/// The other nodes serve the locks, and a fleet's early handshakes would only add to this one's backlog.
#[test]
fn stalled_redundant_node_is_dialled_rarely() {
    let mut bench = Bench::ready();
    bench.node.settings.is_redundant = true;
    bench.node.dialler.budget.is_costly = true;
    bench.ask(1, grant());
    assert_within(&pauses(&mut bench, accept), 6.0, 12.0);
}

/// A closing client ends the pause to deliver its last releases.
#[test]
fn skipped_pause_starts_one_attempt() {
    let mut bench = Bench::new(0);
    bench.transport();
    reject(FaultKind::Auth)(&mut bench);
    assert_eq!(bench.transport(), []);
    (0..2).for_each(|_| bench.node.skip_pause(bench.now));
    assert_eq!(bench.transport(), [Transport::Connect]);
}
