//! Connections that a proxy has dropped without notice, and the pacing of attempts.

use super::*;

const MS: Duration = Duration::from_millis(1);

fn after_idling(op: Op) -> Bench {
    let mut bench = Bench::ready();
    bench.wait(60_000 * MS);
    bench.ask(1, op);
    bench.commands();
    bench
}

#[test]
fn silent_idle_connection_is_probed_within_a_round() {
    let mut bench = after_idling(grant());
    assert!(bench.node.next_timeout() < Some(bench.now.after(TIMEOUT)));
    bench.wait(TIMEOUT - MS);
    let answers = bench.answers();
    assert!(matches!(&answers[..], [(1, Reply::Failed(why))] if why.is_after_idle()));
    assert!(bench.probes() && bench.transport().is_empty());
}

#[test]
fn release_on_dead_idle_connection_is_resent() {
    let mut bench = after_idling(release(Instant::from_nanos(u64::MAX / 2)));
    bench.hang_up();
    bench.connect();
    assert_eq!(bench.commands(), ["EVAL"]);
    bench.says(":1\r\n");
    let (deleted, listeners) = (true, 0);
    assert_eq!(
        bench.answers(),
        [(1, Reply::Released { deleted, listeners })]
    );
}

#[test]
fn first_reply_on_an_idle_connection_restores_the_normal_timeout() {
    let mut bench = after_idling(grant());
    bench.says(TIME);
    bench.wait(TIMEOUT - MS);
    assert_eq!(bench.transport(), []);
}

#[test]
fn hanging_connection_attempts_alternate_short_and_full_timeouts() {
    let mut bench = Bench::ready();
    bench.wait(1000 * MS);
    bench.hang_up();
    let connects = |bench: &mut Bench, steps| {
        let step = |_| {
            bench.wait(100 * MS);
            usize::from(bench.transport().contains(&connect()) | bench.probes())
        };
        (0..steps).map(step).sum::<usize>()
    };
    assert_eq!(connects(&mut bench, 19), 5);
    assert!(!(bench.events().iter()).any(|event| matches!(event, Event::Down(_))));
    assert_eq!(connects(&mut bench, 20), 1);
}

/// Refuses every login for two minutes. Returns the number of login attempts, and the last pause between two attempts.
fn refuse_logins(holds_a_lock: bool) -> (usize, Duration) {
    let mut bench = Bench::new(0);
    let (end, mut logins, mut pause) = (bench.now.after(120_000 * MS), 0, Duration::ZERO);
    while bench.now < end {
        assert_eq!(bench.transport(), [connect()]);
        bench.node.disconnected(FaultKind::Auth.into(), bench.now);
        if holds_a_lock {
            bench.node.on_lock_held();
        }
        (logins, pause) = (
            logins + 1,
            bench.node.next_timeout().unwrap().since(bench.now),
        );
        bench.wait(pause);
    }
    (logins, pause)
}

#[test]
fn refused_logins_back_off_unless_a_lock_is_held() {
    let (logins, pause) = refuse_logins(false);
    assert!(
        logins <= 15 && (15_000 * MS..=30_000 * MS).contains(&pause),
        "{logins} {pause:?}"
    );
    assert!(refuse_logins(true).1 <= 500 * MS);
}
