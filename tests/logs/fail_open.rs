//! Work without its lock is never silent, and does not flood the log.

use std::time::Duration;

use futures::executor::block_on;
use quorumlock::FaultKind;
use quorumlock::testing::{Clock, Cluster};

use super::alert_table::Alert;
use super::capture::Log;
use support::eventually;

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn outage_warns_each_minute_and_logs_its_end() {
    let (log, clock) = (Log::start(), Clock::new());
    let cluster = Cluster::with_clock(1, &clock);
    let client = cluster.client();
    let lock = client.lock("job").fail_open();
    let is_locked = || {
        let is_locked = block_on(lock.run(async |held| held.is_some())).unwrap();
        // The node answers in order, so no request is in flight when the clock jumps.
        block_on(client.status("job")).unwrap();
        is_locked
    };
    let warnings = || log.alerts(Alert::Unlocked, &["out of memory"]);
    assert!(is_locked());
    cluster.node(0).fail_with(FaultKind::OutOfMemory);
    assert!(!is_locked());
    assert!(eventually(10 * SECOND, || warnings() == 1), "{}", log.all());
    for _ in 0..250 {
        clock.advance(SECOND / 4);
        assert!(!is_locked());
    }
    cluster.node(0).heal();
    let recoveries = || log.alerts(Alert::LockingResumed, &[]);
    assert!(eventually(10 * SECOND, || {
        clock.advance(SECOND / 4);
        is_locked()
    }));
    assert!(eventually(10 * SECOND, || recoveries() > 0));
    assert_eq!((warnings(), recoveries()), (2, 1), "{}", log.all());
}

#[test]
fn stalled_calls_warn_once_and_name_the_lock() {
    let log = Log::start();
    let cluster = Cluster::new(1);
    let client = cluster.client();
    let is_locked = |lock: quorumlock::Lock| {
        block_on(lock.fail_open().run(async |held| held.is_some())).unwrap()
    };
    cluster.node(0).delay(SECOND / 5);
    for _ in 0..2 {
        assert!(!is_locked(client.lock("hasty").ttl(SECOND / 8)));
        assert!(is_locked(client.lock("other")));
    }
    let warnings = || {
        log.warnings(&[
            "runs without its lock",
            "hasty",
            "no answer within 50 ms",
            "set node_timeout",
        ])
    };
    assert!(eventually(10 * SECOND, || warnings() > 0), "{}", log.all());
    // The log is shared with the test above, whose recovery follows hundreds of runs.
    let recoveries = log.count(&["takes its lock again", "runs=1 "]);
    assert_eq!((warnings(), recoveries), (1, 0), "{}", log.all());
}
