//! Runs the fuzz targets on the corpora of `tests/fuzz/` and on random mutations of them, without cargo-fuzz or a
//! nightly toolchain.
//!
//! A failure saves its input under `target/fuzz/`. Commit it to `tests/fuzz/corpus/` with the fix, as a regression
//! test. Each target gets a few thousand inputs, or a million in the full tier. QUORUMLOCK_FUZZ_INPUTS overrides
//! the number, and QUORUMLOCK_FUZZ_SEED the seed.

use std::fs;
use std::panic::catch_unwind;

use quorumlock::testing::fuzz::replies;

use support::fuzz::{Mutator, once, run, settings};

#[test]
fn config_parser_never_panics_or_leaks_passwords() {
    run("config", settings::config);
}

#[test]
fn url_parser_never_panics_or_leaks_passwords() {
    run("addresses", settings::address);
}

#[test]
fn reply_parser_handles_any_chunking_and_noise() {
    run("replies", replies);
}

/// Tests the harness with a target that has a planted bug.
#[test]
fn harness_finds_and_saves_a_failing_input() {
    let broken = |data: &[u8]| assert!(!data.windows(2).any(|two| two == b"::"));
    let found = catch_unwind(|| {
        let mut mutator = Mutator::new(1, vec![b"redis://a:1".to_vec()]);
        for at in 0..100_000 {
            once("planted", broken, &mutator.next_input(), &format!("{at}"));
        }
    });
    let text = found.expect_err("a doubled colon in 100,000 inputs");
    let text = text.downcast_ref::<String>().expect("a message");
    let kept = text.split('"').nth(1).expect("the name of a file");
    let input = fs::read(kept).expect("the input");
    assert!(input.windows(2).any(|two| two == b"::"));
    fs::remove_file(kept).expect("a file of ours");
}
