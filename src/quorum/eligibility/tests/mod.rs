//! Tests that the eligibility rule lets a server vote as early as the evidence allows. `model` checks that it never
//! lets a server vote too early.

use super::*;

mod model;

const NOW: Millis = 1_000_000;

fn primary(uptime_secs: u64) -> Facts {
    let process = Process {
        run_id: "b".into(),
        uptime_secs: Some(uptime_secs),
        replication_id: "1".into(),
        history: Some(History::default()),
        ..Process::default()
    };
    Facts {
        now: NOW,
        process: Some(process),
        ..Facts::default()
    }
}

fn promoted(uptime_secs: u64) -> Facts {
    let mut facts = primary(uptime_secs);
    let process = facts.process.as_mut().unwrap();
    process.promoted = true;
    process.history.as_mut().unwrap().replica_activity = 1;
    facts
}

fn with_marker_of(run_id: &str, mut facts: Facts) -> Facts {
    facts.stored.marker = Some(Marker {
        run_id: run_id.into(),
        since: 5_000,
        founded: 5_000,
    });
    facts
}

fn sentinels(tenure_secs: u64, failovers: u64) -> Location {
    let tenure = Duration::from_secs(tenure_secs);
    let reports = SentinelReports {
        majority_tenure: Some(tenure),
        longest_tenure: tenure,
        failovers: Some(failovers),
        run_id: None,
    };
    Location::Service("db:1".into(), reports)
}

/// A new client that excuses no eviction.
fn observer(location: &Location, expects_marker: bool) -> Observer {
    Observer {
        expects_marker,
        location: location.clone(),
        ..Observer::default()
    }
}

fn decision(facts: &Facts, location: &Location) -> Decision {
    match decide(facts, &observer(location, false)) {
        Some(decision) => decision,
        None => panic!("a replica"),
    }
}

/// Returns how many seconds of the restart delay already count as elapsed, and whether the server may be treated as
/// new.
fn credit(facts: &Facts, location: &Location) -> (u64, bool) {
    let marker = decision(facts, location).marker;
    ((NOW - marker.since) / 1000, marker.since <= marker.founded)
}

#[test]
fn restart_delay_counts_from_failover_reported_by_sentinels() {
    let facts = with_marker_of("a", promoted(900));
    assert_eq!(credit(&facts, &sentinels(300, 1)), (300, false));
    assert_eq!(
        decision(&facts, &sentinels(300, 1)).reason,
        Reason::NewPrimary
    );
    assert_eq!(credit(&facts, &Location::Slot("db:1".into())), (0, false));
}

#[test]
fn uptime_dates_the_stored_marker_only_with_sentinel_or_cluster() {
    assert_eq!(credit(&primary(31), &sentinels(300, 0)), (30, false));
    assert_eq!(
        credit(&primary(31), &Location::Slot("db:1".into())),
        (30, false)
    );
    let with_data = with_marker_of("a", primary(31));
    assert_eq!(credit(&with_data, &sentinels(300, 0)), (30, false));
    assert_eq!(credit(&with_data, &Location::Fixed), (0, false));
    assert_eq!(
        decision(&with_data, &Location::Fixed).reason,
        Reason::Restarted
    );
}

#[test]
fn freshly_deployed_server_is_treated_as_new() {
    assert!(credit(&primary(5), &sentinels(4, 0)).1);
    assert!(
        credit(&primary(3), &sentinels(4, 0)).1,
        "the sentinels started a second earlier"
    );
    let mut member = primary(5);
    (member.process.as_mut().unwrap().history.as_mut().unwrap()).slots_assigned = true;
    assert!(credit(&member, &Location::Slot("db:1".into())).1);
    assert!(credit(&primary(5), &Location::Fixed).1);
}

#[test]
fn vanished_restart_marker_is_treated_as_data_loss_just_now() {
    let observer = observer(&sentinels(800, 0), true);
    let Some(decision) = decide(&primary(900), &observer) else {
        panic!("a primary");
    };
    assert_eq!(
        (decision.marker.since, decision.marker.founded),
        (NOW, NOW - 1)
    );
}

#[test]
fn restart_marker_dated_in_the_future_is_reset_to_the_current_time() {
    let mut facts = with_marker_of("b", primary(900));
    assert!(decision(&facts, &Location::Fixed).is_stored(&facts.stored));
    facts.now = 4_000;
    assert_eq!(decision(&facts, &Location::Fixed).marker.since, 4_000);
}

#[test]
fn restart_marker_without_run_id_is_kept_if_the_server_started_before_it() {
    let facts = with_marker_of("", primary(999));
    assert!(decision(&facts, &Location::Fixed).is_stored(&facts.stored));
    assert_eq!(
        credit(&with_marker_of("", primary(900)), &Location::Fixed).0,
        0
    );
}

#[test]
fn new_replication_id_without_a_promotion_keeps_the_restart_marker() {
    let mut facts = with_marker_of("b", promoted(900));
    facts.stored.epoch = Some(Epoch::Promoted("1".into()));
    facts.stored.origin = decision(&facts, &sentinels(800, 1)).origin;
    let process = facts.process.as_mut().unwrap();
    (process.replication_id, process.promoted) = ("2".into(), false);
    let decision = decision(&facts, &sentinels(800, 1));
    assert!(decision.marker_is_stored(&facts.stored));
}

#[test]
fn uptime_is_lossless_only_without_a_flush_or_replication() {
    assert_eq!(primary(20).lossless_uptime(), Some(Duration::from_secs(19)));
    assert_eq!(promoted(20).lossless_uptime(), None);
    let flushed = History {
        flushed: true,
        ..History::default()
    };
    for history in [None, Some(flushed)] {
        let mut facts = primary(20);
        facts.process.as_mut().unwrap().history = history;
        assert_eq!(facts.lossless_uptime(), None);
    }
}
