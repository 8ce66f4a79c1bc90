//! Every retry setting does what it says, and a free lock is not refused (P12, P34).
//!
//! Random programs run under random settings while a minority of the nodes fails, and are judged to within a few round
//! trips. A seed that is replayed is first reduced to the calls that its violation needs. `tests/servers/refusals.rs`
//! runs the same programs on real servers.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use quorumlock::Config;
use quorumlock::testing::world::World;

use crate::seeds::{self, Tally};
use case::{Case, is_listed};

mod case;
mod judge;
mod orders;
mod program;
mod scenes;
mod settings;

/// The settings that the programs leave alone, each with the reason.
const IRRELEVANT: &[(&str, &str)] = &[
    ("nodes", "each case draws their number"),
    ("wait", "each call draws its own"),
    ("prefix", "it only renames keys"),
    ("client_name", "only operators see it"),
    (
        "max_ttl",
        "it only limits `ttl`, and gives `restart_delay` its default",
    ),
    ("long_leases", "it only lifts the limit on `ttl`"),
    ("restart_delay", "a majority keeps its votes throughout"),
    (
        "auto_extend",
        "it only decides when a hold ends, as `max_hold` does",
    ),
];

/// P34 lists the rare ways in which a contest can end without a winner, or find one late. At most one program in this many may show one.
const PROGRAMS_PER_STALEMATE: u64 = 1_000;

/// Runs one program, and counts it in `stalemates` if its only violations are those that the protocol lists.
fn check(dice: &World, stalemates: &AtomicU64) -> Result<Tally, String> {
    let case = Case::draw(dice);
    let Some((violation, call)) = case.verdict() else {
        return Ok(Tally::default());
    };
    if is_listed(violation) && !seeds::is_replay() {
        println!("{violation:?}: {call}");
        stalemates.fetch_add(1, Relaxed);
        return Ok(Tally::default());
    }
    if seeds::is_replay() {
        let small = case.shrink(violation);
        for record in small.run(true) {
            println!("{record}");
        }
        println!("{small:?}");
    }
    Err(format!("{violation:?}: {call}"))
}

#[support::tier(standard, "is too slow for the quick tier")]
#[test]
fn random_programs_keep_the_rules() {
    let dice = |seed, _| World::new(seed, 1, false);
    let (count, stalemates) = (seeds::count(40, 20_000), AtomicU64::new(0));
    seeds::all_pass("refusals::random", count, dice, |dice| {
        check(dice, &stalemates)
    });
    let stalemates = stalemates.into_inner();
    assert!(
        stalemates <= count.div_ceil(PROGRAMS_PER_STALEMATE),
        "{stalemates} of {count} programs have a contest with no winner, or with a late one"
    );
}

#[test]
fn every_setting_is_drawn_or_irrelevant() {
    let rows = Config::new(["redis://a"]).effective().unwrap();
    let all: BTreeSet<_> = rows
        .iter()
        .filter_map(|row| row.name().split('[').next())
        .collect();
    let drawn = settings::DRAWN.iter().map(|(name, _)| *name);
    let irrelevant = IRRELEVANT.iter().map(|(name, _)| *name);
    assert_eq!(all, drawn.chain(irrelevant).collect());
}
