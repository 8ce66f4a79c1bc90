//! The documentation agrees with the expectations of the matrix. These tests start no server.

use std::path::Path;

use super::event::Event;
use super::expected::{Expected, HeldLock, NewLocks, expected};
use super::setup::Setup;

/// The rows of the table in `docs/restarts.md`, with the set-ups that each stands for.
const ROWS: [(&str, &[Setup]); 6] = [
    (
        "3 or 5 independent servers",
        &[Setup::ThreeServers, Setup::FiveServers],
    ),
    (
        "[a cluster](stores/replicas.md#cluster) of three or more shards",
        &[Setup::ThreeShards],
    ),
    (
        "[Sentinel](stores/replicas.md#sentinel)",
        &[Setup::Sentinel],
    ),
    ("a cluster of one shard", &[Setup::OneShard]),
    (
        "[one address before replicas](stores/replicas.md#one-address-before-replicas)",
        &[Setup::OneAddress],
    ),
    ("one server", &[Setup::OneServer]),
];

const COLUMNS: [(&str, Event); 6] = [
    ("restart with AOF", Event::RestartWithAof),
    ("restart without data", Event::RestartEmpty),
    ("planned failover", Event::PlannedFailover),
    ("crash", Event::Crash),
    ("failover that misses a lock", Event::LossyFailover),
    ("`FLUSHALL`", Event::FlushAll),
];

/// The sentences of `docs/restarts.md` on restarts of all independent nodes, with the outcome that each states, and the
/// events that it stands for.
const RESTARTS: [(&str, &str, &[Event]); 2] = [
    (
        "If all independent servers restart, at once or in quick succession, new locks pause.",
        "pause",
        &[
            Event::AllInTurn,
            Event::AllAtOnce,
            Event::AllInTurnEmpty,
            Event::AllAtOnceEmpty,
        ],
    ),
    (
        "With append-only files and `\"trust-aof\"`, that has no effect.",
        "no effect",
        &[Event::AllInTurnTrusted, Event::AllAtOnceTrusted],
    ),
];

fn page(name: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("docs")
        .join(name);
    std::fs::read_to_string(path).expect("a page")
}

fn describe(cell: Option<Expected>) -> String {
    let (held, new) = match cell {
        None => return "–".into(),
        Some(Expected::Unsafe) => return "**two holders**".into(),
        Some(Expected::Safe(HeldLock::Kept, NewLocks::GoOn)) => return "no effect".into(),
        Some(Expected::Safe(held, new)) => (held, new),
    };
    let new = match new {
        NewLocks::GoOn => None,
        NewLocks::Pause => Some("pause"),
        NewLocks::Stop => Some("outage"),
    };
    let held = match held {
        HeldLock::Kept => None,
        HeldLock::AtRisk => Some("possible loss"),
        HeldLock::Lost => Some("loss"),
    };
    [new, held]
        .into_iter()
        .flatten()
        .collect::<Vec<_>>()
        .join(", ")
}

fn all_cells() -> impl Iterator<Item = (Setup, Event, Expected)> {
    let row = |setup| {
        let cell = move |event| Some((setup, event, expected(setup, event)?));
        Event::ALL.into_iter().filter_map(cell)
    };
    Setup::ALL.into_iter().flat_map(row)
}

#[test]
fn failover_table_in_redis_docs_matches_the_tested_outcomes() {
    let headings = COLUMNS.map(|(heading, _)| heading).join(" | ");
    let mut table = format!(
        "| set-up | {headings} |\n|{}\n",
        "---|".repeat(COLUMNS.len() + 1)
    );
    for (name, setups) in ROWS {
        let cells = |setup: &Setup| COLUMNS.map(|(_, event)| describe(expected(*setup, event)));
        assert!(
            setups.iter().all(|it| cells(it) == cells(&setups[0])),
            "{name}"
        );
        table += &format!("| {name} | {} |\n", cells(&setups[0]).join(" | "));
    }
    assert!(
        page("restarts.md").contains(&format!("\n\n{table}\n")),
        "docs/restarts.md must have\n{table}"
    );
}

#[test]
fn restarts_of_all_nodes_in_the_docs_match_the_tested_outcomes() {
    for (sentence, outcome, events) in RESTARTS {
        assert!(page("restarts.md").contains(sentence), "{sentence}");
        for setup in [Setup::ThreeServers, Setup::FiveServers] {
            for event in events {
                assert_eq!(describe(expected(setup, *event)), outcome, "{event:?}");
            }
        }
    }
}

#[test]
fn redis_docs_list_every_tested_event_that_allows_two_holders() {
    for (setup, event, cell) in all_cells() {
        let has_row = ROWS.iter().any(|(_, setups)| setups.contains(&setup));
        let has_column = COLUMNS.iter().any(|(_, shown)| *shown == event)
            || RESTARTS.iter().any(|(_, _, shown)| shown.contains(&event));
        let is_safe = matches!(cell, Expected::Safe(..));
        assert!(has_row && (has_column || is_safe), "{setup:?} {event:?}");
    }
}

/// The exception to mutual exclusion for which `docs/internals/evidence.md` cites this matrix must be the one that its
/// cells expect, and `docs/guarantees.md` must list it.
#[test]
fn documented_exceptions_to_mutual_exclusion_match_the_tested_ones() {
    const OPENING: &str = "| All Redis nodes lose their data";
    assert!(all_cells().any(|(_, _, cell)| cell == Expected::Unsafe));
    let evidence = page("internals/evidence.md");
    let (_, shown) = evidence.split_once("| exception | shown by |\n").unwrap();
    let page = page("guarantees.md");
    let section = page
        .split("\n## ")
        .find(|it| it.starts_with("Exceptions to mutual exclusion"));
    let section = section.expect("the list of exceptions");
    let rows = shown.lines().take_while(|row| !row.is_empty());
    let citing: Vec<_> = rows
        .filter(|row| row.contains("`tests/servers/redis/events/"))
        .collect();
    assert!(
        matches!(citing[..], [row] if row.starts_with(OPENING)),
        "{citing:#?}"
    );
    assert!(section.contains(OPENING));
}

#[test]
fn no_sentinel_or_cluster_scenario_is_expected_to_allow_two_holders() {
    for (setup, event, cell) in all_cells() {
        if matches!(
            setup,
            Setup::Sentinel | Setup::OneShard | Setup::ThreeShards
        ) {
            let is_safe = matches!(cell, Expected::Safe(..));
            assert!(is_safe, "{setup:?} {event:?}");
        }
    }
}
