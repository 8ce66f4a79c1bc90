//! The event matrix: each Redis set-up under each restart, failover and operator action that can happen to it.
//!
//! In every cell a holder, a waiter, a client that starts after the event, an idle client and an operator use real
//! servers. The cell records whether there were two holders, whether the lock was kept, for how long no new locks were
//! granted, and whether the idle client's one try after that pause succeeded.
//! `expected.rs` defines the expected outcome of each cell, and `docs.rs` checks that the documentation agrees with it.
//!
//! The standard tier runs a few cells, for the events that ordinary deployments meet.
//!
//! ```text
//! scripts/test --full events                                                          # all cells
//! cargo test --all-features --test servers -- --ignored --nocapture events::sentinel  # one set-up
//! QUORUMLOCK_EVENT=Crash,FlushAll cargo test ...                                      # some events
//! ```

mod cell;
mod clients;
mod docs;
mod event;
mod expected;
mod setup;

use std::thread;

use support::helpers::block_on;
use tokio::sync::Semaphore;

use self::cell::Outcome;
use self::event::Event;
use self::expected::{expected, expected_idle_try, is_late_holder};
use self::setup::Setup;

/// How many cells run at once, over all set-ups. A cell mostly waits, but has up to six servers and six clients.
const SIDE_BY_SIDE: u32 = 10;
static MACHINE: Semaphore = Semaphore::const_new(SIDE_BY_SIDE as usize);

/// The events that `QUORUMLOCK_EVENT` names, or all events if the variable is not set.
fn chosen_events() -> Vec<Event> {
    let Ok(names) = std::env::var("QUORUMLOCK_EVENT") else {
        return Event::ALL.to_vec();
    };
    let event = |name: &str| {
        let event = Event::ALL.into_iter().find(|it| format!("{it:?}") == name);
        event.unwrap_or_else(|| panic!("QUORUMLOCK_EVENT: {name} is none of {:?}", Event::ALL))
    };
    names.split(',').map(event).collect()
}

/// Runs the cells concurrently, and prints and returns their outcomes. Each cell takes `share` permits of `MACHINE`.
/// The outcome of a cell that panics is `None`.
fn run_cells(setup: Setup, events: &[Event], share: u32) -> Vec<Option<Outcome>> {
    let start = |&event: &Event| {
        let permits = block_on(MACHINE.acquire_many(share)).expect("it is never closed");
        let run = move || {
            let _permits = permits;
            cell::run(setup, event)
        };
        let thread = thread::Builder::new().name(format!("{setup:?} {event:?}"));
        thread.spawn(run).expect("a thread")
    };
    let cells: Vec<_> = events.iter().map(start).collect();
    let outcomes: Vec<_> = cells.into_iter().map(|cell| cell.join().ok()).collect();
    for (event, outcome) in events.iter().zip(&outcomes) {
        let outcome = outcome
            .as_ref()
            .map_or("panicked".into(), Outcome::to_string);
        println!(
            "{:<12} {:<22} {outcome}",
            format!("{setup:?}"),
            format!("{event:?}")
        );
    }
    outcomes
}

/// Runs all cells of one set-up, and asserts that each has its expected outcome.
fn assert_row(setup: Setup) {
    let mut events = chosen_events();
    events.retain(|event| expected(setup, *event).is_some());
    assert_cells(setup, &events);
}

fn assert_cells(setup: Setup, events: &[Event]) {
    let outcomes = run_cells(setup, events, 1);
    let mut failures = Vec::new();
    for (&event, mut outcome) in events.iter().zip(outcomes) {
        let expected = expected(setup, event).expect("a cell");
        let idle_try = expected_idle_try(setup, event);
        // A cell that was only slow is retried with fewer cells running beside it.
        if outcome
            .as_ref()
            .is_some_and(|outcome| expected.is_only_slow(outcome) || is_late_holder(event, outcome))
        {
            outcome = run_cells(setup, &[event], SIDE_BY_SIDE / 2).remove(0);
        }
        match outcome {
            Some(outcome) if expected.admits(&outcome) && idle_try.admits(&outcome) => {}
            Some(outcome) => failures.push(format!(
                "{event:?}: {outcome}; expected {expected:?}, {idle_try:?}"
            )),
            None => failures.push(format!("{event:?}: panicked")),
        }
    }
    assert!(failures.is_empty(), "{setup:?}\n{}", failures.join("\n"));
}

/// These cells share one test, because they mostly wait and the test has the machine to itself.
#[test]
fn ordinary_events_on_one_and_three_servers() {
    use Event::{CacheTurnover, LateAddress, StrayList};
    thread::scope(|scope| {
        scope.spawn(|| assert_cells(Setup::OneServer, &[CacheTurnover, LateAddress]));
        assert_cells(
            Setup::ThreeServers,
            &[CacheTurnover, LateAddress, StrayList],
        );
    });
}

/// The holder notices the flush only at its next extension, two seconds later. By then the new client has the lock.
#[support::tier(full, "runs a whole cell")]
#[test]
fn event_matrix_detects_two_holders() {
    let outcome = run_cells(Setup::OneServer, &[Event::FlushAll], SIDE_BY_SIDE / 2).remove(0);
    let outcome = outcome.expect("no panic");
    assert!(outcome.had_two_holders, "{outcome}");
}

macro_rules! rows {
    ($($test:ident: $setup:ident,)*) => {$(
        #[support::tier(full, "waits for failovers and restart delays")]
        #[test]
        fn $test() {
            assert_row(Setup::$setup);
        }
    )*};
}

rows! {
    single_server_has_expected_outcomes_of_faults_and_admin_actions: OneServer,
    three_servers_have_expected_outcomes_of_faults_and_admin_actions: ThreeServers,
    five_servers_have_expected_outcomes_of_faults_and_admin_actions: FiveServers,
    failover_endpoint_has_expected_outcomes_of_faults_and_admin_actions: OneAddress,
    sentinel_has_expected_outcomes_of_faults_and_admin_actions: Sentinel,
    one_shard_cluster_has_expected_outcomes_of_faults_and_admin_actions: OneShard,
    three_shard_cluster_has_expected_outcomes_of_faults_and_admin_actions: ThreeShards,
}
