//! Keys that are deleted beside a slow node, by a forced release or by eviction.

use std::rc::Rc;

use quorumlock::Loss;
use quorumlock::testing::world::{Server, World};

use super::faults::{Fault, Place};
use super::loads::{Load, Service};
use crate::common::{finish, ms, run};

const PLACES: [Place; 2] = [Place::OneOfThree, Place::TwoOfFive];

/// A service whose slow nodes have served `capacity` words a second for `seconds`. It has just taken five young locks.
fn behind(place: Place, (load, capacity): (Load, f64), seconds: u64) -> (World, Rc<Service>) {
    let world = place.world(seconds);
    let service = Service::start(&world, load);
    for node in place.faulty() {
        Fault::Slow(1.0).apply(&world.server(node), 0, capacity);
    }
    run(&world, ms(1_000 * seconds));
    names("young").for_each(|name| service.hold(name));
    run(&world, ms(20));
    (world, service)
}

fn names(kind: &str) -> impl Iterator<Item = String> {
    (0..5).map(move |index| format!("{kind}:{index}"))
}

fn recover(world: &World, place: Place) {
    for node in place.faulty() {
        Fault::Slow(1.0).end(&world.server(node), 1e6);
    }
    run(world, ms(300));
}

/// Forces the release of the five locks of this `kind`. The slow nodes then recover, and the others meet `fail`. Asserts
/// that the holder learns of each release at its next extension.
fn assert_none_survives(load: (Load, f64), kind: &str, fail: fn(&Server)) {
    for (place, seconds) in PLACES
        .into_iter()
        .flat_map(|it| [(it, 20), (it, 21), (it, 40)])
    {
        let (world, service) = behind(place, load, seconds);
        // A load with a second client has an operator whose own window is closed.
        let idle = || world.client(world.cluster().config()).unwrap();
        let (process, operator) = service.clients.get(1).cloned().unwrap_or_else(idle);
        let releases = Vec::from_iter(names(kind).map(|name| {
            let operator = operator.clone();
            world.spawn(process, async move { operator.force_release(name).await })
        }));
        run(&world, ms(300));
        recover(&world, place);
        place.others().for_each(|node| fail(&world.server(node)));
        run(&world, load.0.ttl() / 3 + ms(500));
        let lost = service.lost.take();
        for (name, release) in names(kind).zip(releases) {
            drop(finish(&world, &release, ms(1_000)).unwrap());
            let is_lost = lost.contains(&format!("{name}: {}", Loss::Deleted));
            assert!(is_lost, "{place:?}, after {seconds} s: {name}");
        }
        world.end();
    }
}

/// The slow nodes have the keys, from which the holder would restore its locks.
#[support::tier(standard, "sweeps the moment of the release")]
#[test]
fn forced_release_passes_a_closed_window() {
    let load = (Load::AtLeast, 0.7 * Load::FREE_NAMES_DEMAND);
    assert_none_survives(load, "long", |server| server.kill());
}

/// The holder's skipped grants set their keys after the release has deleted the other keys.
#[support::tier(standard, "holds hundreds of locks")]
#[test]
fn late_key_alone_does_not_undo_a_forced_release() {
    assert_none_survives((Load::Held, 72.0), "young", |_| {});
}

/// Except for the tombstone, this looks like a forced release before the late key, and the lock must survive.
#[support::tier(standard, "sweeps the second fault")]
#[test]
fn evicted_key_beside_a_late_key_costs_no_lock() {
    let kill: fn(&Server) = |server| server.kill();
    for fail in [kill, |server| server.hang()] {
        for place in PLACES {
            let load = (Load::FreeNames, 0.25 * Load::FREE_NAMES_DEMAND);
            let (world, service) = behind(place, load, 20);
            let copies = || Vec::from_iter(names("young").map(|name| world.cluster().copies(name)));
            let nodes = place.others().end;
            assert_eq!(copies(), [nodes - place.faulty().len(); 5]);
            recover(&world, place);
            run(&world, ms(2_000));
            names("young").for_each(|name| world.server(place.faulty().end).delete(&name));
            place.others().for_each(|node| fail(&world.server(node)));
            run(&world, ms(3_000));
            place.others().for_each(|node| world.server(node).heal());
            run(&world, ms(20_000));
            assert_eq!(service.lost.take(), [""; 0], "{place:?}");
            assert_eq!(copies(), [nodes; 5]);
            world.end();
        }
    }
}
