//! `scripts/time-limit`, with shell commands that print what a test program would.

use std::process::Command;

/// Returns the exit status and the output of `script` under a limit of `seconds`.
fn limited(seconds: &str, script: &str) -> (Option<i32>, String) {
    let mut command = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/scripts/time-limit"));
    let output = command.args([seconds, "sh", "-c", script]).output();
    let output = output.expect("the script runs");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    (output.status.code(), text)
}

const NOTICE: &str = "echo 'test a::slow has been running for over 60 seconds'";

#[test]
fn status_and_output_are_passed_on() {
    let failed = limited("60", "echo 'test a ... FAILED' >&2; exit 101");
    assert_eq!(failed, (Some(101), "test a ... FAILED\n".to_owned()));
}

#[test]
fn hanging_test_is_named_and_killed_although_it_prints() {
    let chatter = "for _ in $(seq 300); do echo waiting; sleep 0.1; done; echo survived";
    let (status, output) = limited("2", &format!("{NOTICE}; {chatter}"));
    assert_eq!(status, Some(124), "{output}");
    assert!(output.contains("TIME LIMIT of 2 s: a::slow\n"), "{output}");
    assert!(!output.contains("survived"));
}

#[test]
fn late_result_fails_only_beyond_the_limit() {
    let script = format!("{NOTICE}; echo 'test a::slow ... ok'");
    assert_eq!(limited("50", &script).0, Some(124));
    assert_eq!(limited("120", &script).0, Some(0));
}
