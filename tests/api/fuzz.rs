//! The corpora of `tests/fuzz/`, and what becomes of them by chance, through the same functions as under
//! cargo-fuzz: for everybody, without a nightly toolchain.
//!
//! A failure leaves its input below `target/fuzz/`; put it into `tests/fuzz/corpus/` with the fix, so
//! that it is tried for good. Tier: some thousands of inputs for each kind in everyday runs, a
//! million under QUORUMLOCK_FULL=1; QUORUMLOCK_FUZZ_INPUTS names another number, and
//! QUORUMLOCK_FUZZ_SEED other chances.

use std::fs;
use std::panic::catch_unwind;

use quorumlock::testing::fuzz::replies;

use support::fuzz::{Mutator, once, run, settings};

#[test]
fn configuration_files_are_read_or_refused_without_a_word_of_their_passwords() {
    run("config", settings::config);
}

#[test]
fn urls_are_read_or_refused_without_a_word_of_their_passwords() {
    run("addresses", settings::address);
}

#[test]
fn whatever_a_server_sends_is_read_alike_in_any_pieces_and_noise_is_no_vote() {
    run("replies", replies);
}

/// A target that never fails proves nothing: this one must.
#[test]
fn an_input_that_breaks_a_promise_is_found_and_kept() {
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
