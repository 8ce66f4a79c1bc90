//! Selects between the quick test run and the full tier (`QUORUMLOCK_FULL=1`), and reports tests that cannot run on
//! this machine.
//!
//! A test that does not run must not pass silently:
//!
//! - A test that runs only in the full tier is `#[ignore = "reason"]`, and its name starts with `slow_`.
//! - A test with a short and a long form chooses between them with [`pick`] or [`full`].
//! - A test that finds a tool missing calls [`skip`] before it returns.

use std::fs::OpenOptions;
use std::io::{self, Write};
use std::panic::Location;

/// Whether this is the full tier: `QUORUMLOCK_FULL=1`. No other code reads that variable.
pub fn full() -> bool {
    std::env::var("QUORUMLOCK_FULL").is_ok_and(|value| value == "1")
}

/// Returns `complete` if `QUORUMLOCK_FULL=1` is set, and `quick` otherwise.
pub fn pick<T>(quick: T, complete: T) -> T {
    if full() { complete } else { quick }
}

/// Reports that the calling test, or a part of it, cannot run on this machine.
///
/// The test harness cannot mark a running test as ignored. So the reason is written to stderr, bypassing the harness's
/// capture, and to the file that `QUORUMLOCK_SKIPPED` names, which `scripts/test` prints in its last line.
#[track_caller]
pub fn skip(reason: &str) {
    let thread = std::thread::current();
    // The harness names a test's thread after the test, unless it runs one test at a time.
    let test = match thread.name() {
        Some(name) if name.contains("::") => name.to_owned(),
        _ => Location::caller().to_string(),
    };
    let line = format!("{test} ({reason})\n");
    let _ = io::stderr().write_all(format!("SKIPPED {line}").as_bytes());
    if let Some(path) = std::env::var_os("QUORUMLOCK_SKIPPED") {
        let file = OpenOptions::new().create(true).append(true).open(path);
        file.and_then(|mut file| file.write_all(line.as_bytes()))
            .expect("the list of skipped tests is writable");
    }
}
