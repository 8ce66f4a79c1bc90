//! A slow or distant node is still a reserve: when other nodes fail, it keeps the held locks alive.

use quorumlock::testing::world::Server;

use super::faults::{Fault, Place};
use super::loads::{Load, Service};
use crate::common::{connected, ms, run};

/// How many locks are taken in the seconds before the other nodes fail.
const YOUNG_LOCKS: usize = 6;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rivals {
    None,
    /// Two other clients try for every second young lock about every four seconds.
    Try,
    /// They wait for it instead.
    Wait,
}

/// Lets `fault` last for `seconds`, then fails the other nodes, and returns the locks that are lost within two TTLs.
fn losses(
    (place, fault): (Place, Fault),
    rivals: Rivals,
    seconds: u64,
    fail: fn(&Server),
) -> Vec<String> {
    let world = place.world(seconds);
    let service = Service::start(&world, Load::FreeNames);
    let others = [(); 2].map(|()| connected(&world, world.cluster().config()));
    for node in place.faulty() {
        fault.apply(&world.server(node), 0, Load::FREE_NAMES_DEMAND);
    }
    run(
        &world,
        ms(1_000 * seconds) - ms(400) * (YOUNG_LOCKS + 1) as u32,
    );
    for index in 0..YOUNG_LOCKS {
        let name = format!("young:{index}");
        service.hold(name.clone());
        run(&world, ms(400));
        // Without a quorum, the retries for all six locks would be twice what the slow node can serve.
        let has_rivals = rivals != Rivals::None && index % 2 == 1;
        for (process, client) in others.iter().filter(|_| has_rivals) {
            let wait = ms(if rivals == Rivals::Wait { 60_000 } else { 0 });
            let (lock, clock) = (client.lock(&name).wait(wait), world.clone());
            drop(world.spawn(*process, async move {
                while lock.acquire().await.is_err() {
                    clock.sleep(clock.span(ms(2_000), ms(6_000))).await;
                }
            }));
        }
    }
    // A skipped key is sent when the node has answered enough, and this node answers only a few requests a second.
    run(&world, ms(400));
    place.others().for_each(|node| fail(&world.server(node)));
    run(&world, ms(20_000));
    let lost = service.lost.take();
    world.end();
    lost
}

fn assert_none_lost(scene: (Place, Fault), rivals: Rivals, moments: &[u64]) {
    let kill: fn(&Server) = |server| server.kill();
    for (how, fail) in [("die", kill), ("hang", |server| server.hang())] {
        for &seconds in moments {
            let lost = losses(scene, rivals, seconds, fail);
            assert!(
                lost.is_empty(),
                "{scene:?}, rivals: {rivals:?}, the others {how} after {seconds} s: {lost:?}"
            );
        }
    }
}

#[test]
fn slow_node_keeps_locks_when_others_fail() {
    let scene = (Place::OneOfFive, Fault::Slow(0.5));
    assert_none_lost(scene, Rivals::None, &[40]);
}

/// The moments cover the time before the window closes, the first backlog, and the steady state.
#[support::tier(standard, "sweeps the moment of the failure")]
#[test]
fn slow_node_keeps_locks_beside_rivals() {
    let moments = support::pick(&[4, 7, 8, 20][..], &[3, 4, 5, 6, 7, 8, 10, 12, 15, 20, 30]);
    for place in [Place::OneOfFive, Place::TwoOfFive, Place::OneOfThree] {
        for rivals in [Rivals::Try, Rivals::Wait] {
            assert_none_lost((place, Fault::Slow(0.7)), rivals, moments);
        }
    }
}

/// The node can extend only a few of the locks, so most keys there expire while their leases wait for room.
#[support::tier(standard, "holds hundreds of locks")]
#[test]
fn recovered_node_gets_its_expired_keys_back_in_time() {
    let world = Place::OneOfFive.world(1);
    let service = Service::start(&world, Load::Held);
    let (fault, demand) = (Fault::Slow(0.25), 290.0);
    fault.apply(&world.server(0), 0, demand);
    run(&world, ms(90_000));
    // The node then serves 2.5 times the load. With less, or at an unlucky moment, it cannot restore all keys in time.
    fault.end(&world.server(0), 1.25 * demand);
    (3..5).for_each(|node| world.server(node).kill());
    run(&world, ms(20_000));
    assert_eq!(service.lost.take(), [""; 0]);
    world.end();
}

#[support::tier(standard, "sweeps the distance")]
#[test]
fn distant_node_keeps_locks_beside_rivals() {
    for millis in [400, 1_200, 2_400] {
        let scene = (Place::OneOfThree, Fault::Distant(millis));
        assert_none_lost(scene, Rivals::Try, &[20]);
    }
}

/// The growth closes the window, which must open again before the keys of the skipped leases expire.
#[support::tier(standard, "sweeps the growth and the moment of the failure")]
#[test]
fn node_whose_route_grows_keeps_locks() {
    for (growth, seconds) in [(500, 14), (500, 16), (1_000, 10), (1_000, 12), (2_000, 11)] {
        let world = Place::OneOfThree.world(1);
        let service = Service::start(&world, Load::FreeNames);
        for tick in 0..100 * seconds {
            let round_trip = ms(growth * tick / 100).min(ms(2_400));
            world.server(0).latency(round_trip / 2, round_trip / 2);
            if (100..155).contains(&tick) {
                service.hold(format!("young:{tick}"));
            }
            run(&world, ms(10));
        }
        world.server(2).hang();
        run(&world, ms(20_000));
        let lost = service.lost.take();
        assert!(
            lost.is_empty(),
            "{growth} ms a second, {seconds} s: {lost:?}"
        );
        world.end();
    }
}
