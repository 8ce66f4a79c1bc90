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

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Onset {
    First,
    /// The node has had the fault before, and was healthy for only a few seconds.
    Relapse,
}

/// Lets `fault` last for `seconds`, then fails the other nodes, and returns the locks that are lost within two TTLs.
fn losses(
    (place, fault, onset): (Place, Fault, Onset),
    rivals: Rivals,
    seconds: u64,
    fail: fn(&Server),
) -> Vec<String> {
    let world = place.world(seconds);
    let service = Service::start(&world, Load::FreeNames);
    let others = [(); 2].map(|()| connected(&world, world.cluster().config()));
    let begin = || {
        for node in place.faulty() {
            fault.apply(&world.server(node), 0, Load::FREE_NAMES_DEMAND);
        }
    };
    if onset == Onset::Relapse {
        begin();
        run(&world, ms(20_000));
        for node in place.faulty() {
            fault.end(&world.server(node), 1e6);
        }
        run(&world, ms(5_000));
    }
    begin();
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

fn assert_none_lost(scene: (Place, Fault, Onset), rivals: Rivals, moments: &[u64]) {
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

#[support::tier(standard, "is too slow for the quick tier")]
#[test]
fn slow_node_keeps_locks_when_others_fail() {
    let scene = (Place::OneOfFive, Fault::Slow(0.5), Onset::First);
    assert_none_lost(scene, Rivals::None, &[40]);
}

/// After a relapse, the moments cover the time before the window closes, the first backlog, and the steady state. The
/// first onset is judged only in the steady state. Before that the node cannot be told from one whose route grows, so it
/// gets every request, and may be too late to keep a lock.
#[support::tier(standard, "sweeps the moment of the failure")]
#[test]
fn slow_node_keeps_locks_beside_rivals() {
    let moments = support::pick(&[4, 7, 8, 20][..], &[3, 4, 5, 6, 7, 8, 10, 12, 15, 20, 30]);
    let steady = support::pick(&[30][..], &[30, 35, 45]);
    // Without optimization, all places together come near the time limit of a test on a slow core.
    let places = [Place::OneOfThree, Place::OneOfFive, Place::TwoOfFive];
    for place in places.into_iter().take(support::pick(1, 3)) {
        for rivals in [Rivals::Try, Rivals::Wait] {
            assert_none_lost((place, Fault::Slow(0.7), Onset::Relapse), rivals, moments);
            assert_none_lost((place, Fault::Slow(0.7), Onset::First), rivals, steady);
        }
    }
}

/// The first backlog keeps the leases waiting for most of a TTL, but renews their keys meanwhile. Restoring extensions
/// cost several times as much, so the keys would then expire in earnest.
#[support::tier(standard, "holds hundreds of locks")]
#[test]
fn keys_that_a_backlog_renews_are_not_restored() {
    for share in [0.4, 0.6] {
        let world = Place::OneOfFive.world(1);
        let _service = Service::start(&world, Load::Held);
        Fault::Slow(share).apply(&world.server(0), 0, 290.0);
        for _ in 0..6 {
            run(&world, ms(10_000));
            let has_key = |index: &usize| world.cluster().copies(format!("long:{index}")) == 5;
            let keys = (0..Load::Held.held()).filter(has_key).count();
            assert_eq!(keys, Load::Held.held(), "{share}, {:?}", world.elapsed());
        }
        world.end();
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
    run(&world, ms(93_400));
    // The node then serves 2.8 times the load, because a restoring extension also names the tombstone and the register.
    // With less, or at about every second moment, it cannot restore all keys in time.
    fault.end(&world.server(0), 1.4 * demand);
    (3..5).for_each(|node| world.server(node).kill());
    run(&world, ms(20_000));
    assert_eq!(service.lost.take(), [""; 0]);
    world.end();
}

/// The window is small until the delay has turned out to be distance, so the leases wait for longer than a TTL allows.
/// A key that the node renewed recently can still expire before the next request has travelled there.
#[support::tier(standard, "sweeps the moment of the failure")]
#[test]
fn overloaded_node_that_turns_distant_keeps_locks() {
    for &seconds in support::pick(&[12, 15, 18][..], &[11, 12, 13, 14, 15, 16, 17, 18, 19]) {
        let world = Place::OneOfThree.world(seconds);
        let service = Service::start(&world, Load::FreeNames);
        for index in 0..55 {
            service.hold(format!("more:{index}"));
            run(&world, ms(50));
        }
        let fault = Fault::Slow(0.8);
        fault.apply(&world.server(0), 0, Load::FREE_NAMES_DEMAND + 20.0);
        run(&world, ms(60_000));
        fault.end(&world.server(0), 1e6);
        Fault::Distant(3_000).apply(&world.server(0), 0, 0.0);
        run(&world, ms(1_000 * seconds));
        world.server(2).kill();
        run(&world, ms(15_000));
        let lost = service.lost.take();
        assert!(lost.is_empty(), "{seconds} s: {lost:?}");
        world.end();
    }
}

#[support::tier(standard, "sweeps the distance")]
#[test]
fn distant_node_keeps_locks_beside_rivals() {
    for millis in [400, 1_200, 2_400] {
        let scene = (Place::OneOfThree, Fault::Distant(millis), Onset::First);
        assert_none_lost(scene, Rivals::Try, &[20]);
    }
}

/// While it grows, a route looks like a queue. But up to half of the TTL the node can keep locks, so no key may wait.
#[support::tier(standard, "sweeps the growth and the distance")]
#[test]
fn node_whose_route_grows_gets_every_key_at_once() {
    for (growth, longest) in [(200, 4_900), (500, 3_000), (1_000, 4_000), (2_000, 4_900)] {
        let world = Place::OneOfThree.world(1);
        let service = Service::start(&world, Load::FreeNames);
        // A key needs half a round trip, which is at most this many steps.
        let under_way = longest / 2 / 100 + 1;
        for step in 0..350 {
            let round_trip = ms((growth * step / 10).min(longest));
            world.server(0).latency(round_trip / 2, round_trip / 2);
            if step % 5 == 0 {
                service.hold(format!("young:{step}"));
            }
            run(&world, ms(100));
            for taken in (0..step.saturating_sub(under_way)).step_by(5) {
                let copies = world.cluster().copies(format!("young:{taken}"));
                assert_eq!(copies, 3, "{growth} ms a second, lock {taken}, step {step}");
            }
        }
        world.end();
    }
}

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
