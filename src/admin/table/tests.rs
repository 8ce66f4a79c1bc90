use std::collections::BTreeMap;
use std::time::Duration;

use super::*;
use crate::api::verdict::{self, tests::keys};

#[test]
fn each_lock_state_is_shown_in_one_line() {
    let state = verdict::judge(&keys("777fx"));
    let status = Status {
        resource: "é{a}\n".into(),
        state: state.clone(),
        nodes: Vec::new(),
        needed: 3,
        label: None,
        holder: None,
        readers: Vec::new(),
        waiters: Vec::new(),
        last_run: None,
        unfinished: None,
        waiting: None,
        exceeded_max_ttl: None,
        fingerprint: String::new(),
        settings_fingerprint: String::new(),
    };
    let held = "held by a7a7a7a7… on 3 nodes, 7.0 s left";
    assert_eq!(status.to_string(), format!("lock \"é{{a}}\\n\": {held}"));
    let listed = |resource: &[u8], state| Listed {
        resource: resource.to_vec(),
        state,
        copies: 3,
        most_copies: 3,
        holder: None,
        left: None,
        label: None,
    };
    let listing = Listing {
        prefix: b"a".to_vec(),
        complete: false,
        truncation: Some(Truncation::Locks),
        needed: 3,
        fingerprint: String::new(),
        settings_fingerprint: String::new(),
        faults: BTreeMap::new(),
        locks: vec![listed(b"a\0\xff", state), listed(b"b", LockState::Split)],
    };
    let text = listing.to_string();
    assert!(text.starts_with("2 locks, 1 held\nINCOMPLETE"), "{text}");
    assert!(
        text.contains(&format!("\n\"a\\x00\\xff\": {held}\n\"b\": split")),
        "{text}"
    );
}

#[test]
fn durations_are_shown_in_a_suitable_unit() {
    for (millis, text) in [
        (1, "1.00 ms"),
        (900, "900 ms"),
        (7_205, "7.2 s"),
        (150_000, "2 min"),
        (7_200_000, "2 h"),
        (864_000_000, "10 days"),
    ] {
        assert_eq!(short(Duration::from_millis(millis)), text);
    }
}

#[test]
fn uptime_is_shown_in_whole_seconds() {
    let shown = [0, 7, 7_200].map(|seconds| coarse(Duration::from_secs(seconds)));
    assert_eq!(shown, ["<1 s", "7 s", "2 h"]);
}
