//! A forced release ends a lock for which a slow node has a key, or has yet to be sent one.

use super::faults::{Fault, Place};
use super::loads::{Load, Service};
use crate::common::{connected, ms, run};

/// Forces the release of ten locks beside slow nodes, which then recover and are needed. Returns the locks whose release
/// has succeeded, and whose holder has not learnt of it at its next extension.
fn survivors(place: Place, (load, capacity): (Load, f64), seconds: u64) -> Vec<String> {
    let world = place.world(seconds);
    let service = Service::start(&world, load);
    // A load with a second client has an operator whose own window is closed.
    let idle = || connected(&world, world.cluster().config());
    let (process, operator) = service.clients.get(1).cloned().unwrap_or_else(idle);
    for node in place.faulty() {
        Fault::Slow(1.0).apply(&world.server(node), 0, capacity);
    }
    run(&world, ms(1_000 * seconds));
    let young = (0..5).map(|index| format!("young:{index}"));
    young.clone().for_each(|name| service.hold(name));
    run(&world, ms(20));
    let names = young.chain((0..5).map(|index| format!("long:{index}")));
    let releases = Vec::from_iter(names.map(|name| {
        let operator = operator.clone();
        let release = async move { operator.force_release(&name).await.map(|_| name) };
        world.spawn(process, release)
    }));
    run(&world, ms(300));
    for node in place.faulty() {
        Fault::Slow(1.0).end(&world.server(node), 1_000.0 * capacity);
    }
    run(&world, ms(300));
    place.others().for_each(|node| world.server(node).kill());
    run(&world, load.ttl() / 3 + ms(500));
    let lost = service.lost.take();
    let freed = releases.iter().map(|release| {
        let result = world.run_until(release, ms(1_000)).unwrap();
        result.expect("all nodes have answered")
    });
    let is_lost = |name: &str| lost.iter().any(|it| it.starts_with(&format!("{name}: ")));
    let survivors = freed.filter(|name| !is_lost(name)).collect();
    world.end();
    survivors
}

/// The slow nodes serve `capacity` words a second.
fn assert_none_survives(load: Load, capacity: f64) {
    let mut errors = Vec::new();
    for place in [Place::OneOfThree, Place::TwoOfFive] {
        for seconds in [20, 21, 22, 40] {
            let names = survivors(place, (load, capacity), seconds);
            if !names.is_empty() {
                errors.push(format!("{place:?}, after {seconds} s: {names:?}"));
            }
        }
    }
    assert!(errors.is_empty(), "{}", errors.join("\n"));
}

/// The holder's skipped grants and extensions set the key after the release has deleted the other keys.
#[support::tier(standard, "holds hundreds of locks")]
#[test]
fn skipped_request_does_not_undo_a_forced_release() {
    assert_none_survives(Load::Held, 72.0);
}

/// Keys that were set late count as evidence of a deletion, but one evicted key is none.
#[test]
fn evicted_key_beside_slow_nodes_costs_no_lock() {
    for place in [Place::OneOfThree, Place::TwoOfFive] {
        let world = place.world(1);
        let service = Service::start(&world, Load::FreeNames);
        for node in place.faulty() {
            Fault::Slow(0.5).apply(&world.server(node), 0, Load::FREE_NAMES_DEMAND);
        }
        run(&world, ms(20_000));
        let names = (0..5).map(|index| format!("young:{index}"));
        names.clone().for_each(|name| service.hold(name));
        run(&world, ms(2_000));
        names.clone().for_each(|name| world.server(2).delete(&name));
        run(&world, ms(20_000));
        assert_eq!(service.lost.take(), [""; 0]);
        let nodes = place.others().end;
        assert!(names.clone().all(|it| world.cluster().copies(it) == nodes));
        world.end();
    }
}

#[support::tier(standard, "sweeps the moment of the release")]
#[test]
fn forced_release_passes_a_closed_window() {
    assert_none_survives(Load::AtLeast, 0.7 * Load::FREE_NAMES_DEMAND);
}
