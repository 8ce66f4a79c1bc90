//! A seed always gives the same history: on a second run, and with and without debug assertions
//! (`scripts/soak --same`).

use crate::seeds::busy_by_seed;
use crate::swarm::{Plan, run, world_of};

fn history(seed: u64) -> String {
    let world = busy_by_seed(world_of(seed, true), seed);
    run(&world, Plan::SOUND).unwrap();
    world.log()
}

#[support::tier(standard, "is too slow for the quick tier")]
#[test]
fn same_seed_gives_an_identical_log() {
    for seed in 0..support::pick(3, 10) {
        let first = history(seed);
        assert!(first.lines().count() > 200, "seed {seed}");
        assert!(first == history(seed), "seed {seed}");
    }
}

#[test]
fn another_seed_gives_another_log() {
    assert!(history(1) != history(2));
}

/// The variable that says how many timelines go into the digest.
const TIMELINES: &str = "QUORUMLOCK_TIMELINES";

/// Prints a digest of the first timelines, which `scripts/soak --same` compares between builds. The digest is not
/// hard-coded, because it changes with the library's behaviour.
#[support::tier(standard, "is too slow for the quick tier")]
#[test]
fn timeline_digest_is_reproducible() {
    let count = std::env::var(TIMELINES).map_or(4, |text| text.parse().unwrap());
    let digest = || (0..count).fold(FNV, |sum, seed| mixed(sum, history(seed).as_bytes()));
    let first = digest();
    println!("timelines of {count} seeds: {first:016x}");
    assert_eq!(first, digest());
}

const FNV: u64 = 0xcbf2_9ce4_8422_2325;

fn mixed(sum: u64, bytes: &[u8]) -> u64 {
    let mix = |sum: u64, byte: &u8| (sum ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
    bytes.iter().fold(sum, mix)
}
