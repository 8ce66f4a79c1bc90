//! The output and the exit statuses of `check --drift`. The library's tests have the clocks that drift.

use crate::common::*;

#[test]
fn drift_check_prints_rates_as_json() {
    let site = Site::start(1);
    let done = site
        .spawn_patient(&["check", "--drift", "1s", "--json"])
        .finish();
    assert_eq!(done.code(), 0, "{done:?}");
    let report: serde_json::Value = serde_json::from_str(&done.out).expect("JSON");
    let number = |name: &str| report["nodes"][0][name].as_f64().expect("a number");
    assert!(number("rate").abs() <= number("error"), "{report}");
    assert_eq!(report["config"], serde_json::json!([]));
}

#[test]
fn drift_check_fails_with_its_nodes() {
    let site = Site::start(3);
    for (node, code) in [(0, 1), (1, 69)] {
        site.cluster[node].kill();
        let done = site.spawn_patient(&["check", "--drift", "1s"]).finish();
        assert_eq!(done.code(), code, "{done:?}");
        assert!(done.out.contains("connection refused"), "{done:?}");
    }
    for wrong in ["10ms", "--restart"] {
        assert_eq!(site.run(&["check", "--drift", wrong]).code(), 64);
    }
}
