//! Faults that stay, under loads that go on. A bad minority must cost no more than the same nodes do when they are down.
//!
//! `case` judges each load beside each fault. `reserve` then lets other nodes die, so that the quorum needs the bad ones.
//! `scenes` looks at single calls, and `forced` at deleted keys.

mod case;
mod faults;
mod forced;
mod loads;
mod reserve;
mod scenes;

use case::Case;
use faults::{Fault, Place};
use loads::Load;

/// Judges each of `faults` beside each of `loads`, and reports all cases that break a rule.
fn assert_all_hold(place: Place, loads: &[Load], faults: &[Fault]) {
    let mut errors = Vec::new();
    for &load in loads {
        let case = |fault| Case { load, fault, place };
        let dead = case(Fault::Down).control(1);
        let judged = faults.iter().map(|&fault| case(fault).judge(2, &dead));
        errors.extend(judged.filter_map(Result::err));
    }
    assert!(errors.is_empty(), "{}", errors.join("\n"));
}

#[support::tier(standard, "is too slow for the quick tier")]
#[test]
fn slow_node_costs_no_more_than_a_dead_one() {
    assert_all_hold(Place::OneOfFive, &[Load::FreeNames], &[Fault::Slow(0.5)]);
}

/// All loads take six minutes of a slow core without optimization, so the standard tier runs every fourth.
#[support::tier(standard, "runs each load for minutes")]
#[test]
fn no_load_grows_beside_a_slow_node() {
    let loads = Vec::from_iter(Load::ALL.into_iter().step_by(support::pick(4, 1)));
    assert_all_hold(Place::OneOfFive, &loads, &[Fault::Slow(0.5)]);
}

#[support::tier(standard, "runs each fault for minutes")]
#[test]
fn no_fault_makes_held_locks_grow() {
    assert_all_hold(Place::OneOfThree, &[Load::HeldBriefly], &Fault::ALL);
}

#[support::tier(full, "runs every load beside every fault")]
#[test]
fn lasting_faults_of_one_node_cost_nothing() {
    for place in [Place::OneOfFive, Place::OneOfThree] {
        assert_all_hold(place, &Load::ALL, &Fault::ALL);
    }
}

#[support::tier(full, "runs every load beside every fault")]
#[test]
fn lasting_faults_of_two_nodes_cost_nothing() {
    for place in [Place::TwoOfFive, Place::BesideADeadNode] {
        assert_all_hold(place, &Load::ALL, &Fault::ALL);
    }
}
