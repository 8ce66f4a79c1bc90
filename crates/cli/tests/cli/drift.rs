//! The output and the exit statuses of `check --drift`, and the warning of `run`.

use std::fs::{self, File};

use crate::common::*;
use support::helpers::*;
use support::*;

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
        let causes = done.out.matches("connection refused").count();
        assert_eq!(causes, 1, "{done:?}");
    }
    for wrong in ["10ms", "--restart"] {
        assert_eq!(site.run(&["check", "--drift", wrong]).code(), 64);
    }
}

#[test]
fn run_warns_once_of_fast_clocks() {
    let sites = [80_000, 10_000, -80_000].map(|millionths| {
        let site = Site {
            cluster: Cluster::with(3, |_, server| running_fast(server, millionths)),
            dir: tempfile::tempdir().expect("a directory"),
            ttl: TTL,
        };
        // A large factor needs less precision, and so shortens the measurement.
        let text = format!("nodes = {:?}\ndrift.factor = 0.05", site.cluster.urls());
        fs::write(site.path("quorumlock.toml"), text).expect("a file");
        site
    });
    let [fast, covered, slow] = &sites;
    let cases = [
        (fast, "exclusive", 1),
        (fast, "json", 1),
        (fast, "quiet", 0),
        (covered, "exclusive", 0),
        (slow, "exclusive", 0),
    ];
    let mut runs = cases.map(|(site, flag, _)| {
        let mut command = site.command(&["run", &format!("--{flag}"), flag, "sleep", "600"]);
        command.stderr(File::create(site.path(flag)).expect("a file"));
        Running::start(command)
    });
    let warnings = |site: &Site, flag| site.read(flag).matches("check --drift").count();
    for (site, flag, expected) in cases {
        assert!(
            eventually(LIMIT, || warnings(site, flag) >= expected),
            "{flag}"
        );
    }
    // The measurements of the other nodes and runs may end a little later.
    std::thread::sleep(3_000 * MS);
    for (site, flag, expected) in cases {
        assert_eq!(warnings(site, flag), expected, "{}", site.read(flag));
    }
    assert!(fast.read("json").contains(r#""event":"warning""#));
    assert!(!runs.iter_mut().any(Running::has_ended));
}
