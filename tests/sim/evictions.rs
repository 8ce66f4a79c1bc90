//! Nodes that are also caches, and evict the keys of the restart guard (P10).

use std::time::Duration;

use quorumlock::Client;
use quorumlock::testing::world::{ProcessId, Restart, Server, World};

use crate::common::{JOB, acquire, acquiring, connected, finish, ms, run, world};

/// Longer than any node waits with the default settings.
const WAIT: Duration = ms(70_000);

type Process = (ProcessId, Client);

fn caches(nodes: usize) -> World {
    let world = world(nodes);
    on_all(&world, Server::make_cache);
    world
}

fn on_all(world: &World, act: impl Fn(&Server)) {
    (0..world.nodes()).for_each(|node| act(&world.server(node)));
}

fn running(world: &World) -> Process {
    connected(world, world.cluster().config())
}

fn new_process(world: &World) -> Process {
    world.client(world.cluster().config()).unwrap()
}

#[track_caller]
fn assert_served(world: &World, who: &Process) {
    let call = world.spawn(who.0, who.1.lock("free").try_run(async |_| ()));
    assert_eq!(finish(world, &call, ms(1_500)).unwrap(), Some(()));
    run(world, ms(50));
}

#[test]
fn turnovers_cost_neither_a_try_nor_a_lock() {
    for nodes in [1, 3, 5] {
        let world = caches(nodes);
        let idle = running(&world);
        let guard = acquire(&world, &running(&world));
        run(&world, WAIT);
        for is_new_first in [false, true, true, false] {
            on_all(&world, |cache| cache.turn_over(""));
            let mut callers = [idle.clone(), new_process(&world)];
            callers.rotate_left(usize::from(is_new_first));
            for caller in &callers {
                assert_served(&world, caller);
                let refused = acquiring(&world, caller, Duration::ZERO).unwrap_err();
                assert!(refused.is_contended(), "{refused}");
            }
            run(&world, ms(5_000));
            assert!(guard.is_held(), "{nodes} nodes");
        }
    }
}

#[test]
fn turnover_costs_no_try_after_an_idle_hour() {
    let world = caches(3);
    let idle = running(&world);
    on_all(&world, |cache| cache.turn_over(""));
    run(&world, ms(3_600_000));
    assert_served(&world, &idle);
}

/// The holder is paused, so it restores nothing. The second flush shows that the client compares counts.
#[test]
fn running_client_waits_after_a_loss_on_full_caches() {
    let losses: [fn(&Server); 2] = [|cache| cache.wipe(), |cache| cache.restart(Restart::Empty)];
    for nodes in [1, 3] {
        for loss in losses {
            let world = caches(nodes);
            on_all(&world, |cache| cache.wipe());
            let [holder, rival] = [(); 2].map(|()| running(&world));
            let guard = acquire(&world, &holder);
            world.freeze(holder.0, WAIT);
            on_all(&world, loss);
            on_all(&world, |cache| cache.turn_over(""));
            let call = world.spawn(rival.0, rival.1.lock(JOB).wait(WAIT).acquire());
            let _second = finish(&world, &call, WAIT).unwrap();
            assert!(!guard.is_held(), "{nodes} nodes");
        }
    }
}

/// Single caches turn over at random, while running and new clients take turns at one lock.
#[support::tier(standard, "is too slow for the quick tier")]
#[test]
fn random_evictions_refuse_no_free_lock() {
    for seed in 0..support::pick(10, 500) {
        let world = World::new(seed, 3, true);
        on_all(&world, Server::make_cache);
        let clients = [(); 2].map(|()| running(&world));
        run(&world, WAIT);
        let mut token = None;
        for _ in 0..15 {
            for _ in 0..world.chance(4) {
                let ending = ["", "since", "founders"][world.chance(3) as usize];
                world.server(world.chance(3) as usize).turn_over(ending);
            }
            let running = clients.get(world.chance(3) as usize).cloned();
            let caller = running.unwrap_or_else(|| new_process(&world));
            let guard = acquiring(&world, &caller, Duration::ZERO);
            let guard = guard.unwrap_or_else(|error| panic!("seed {seed}: {error}"));
            assert!(Some(guard.fencing_token()) > token, "seed {seed}");
            token = Some(guard.fencing_token());
            drop(guard);
            run(&world, world.span(ms(50), ms(20_000)));
        }
    }
}
