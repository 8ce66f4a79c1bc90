//! Of several clients that try a free lock at the same moment, exactly one gets it (P34).

use std::time::Duration;

use quorumlock::testing::world::{Reset, World};
use quorumlock::{AcquireError, Client, Guard, Lock};
use support::pick;

use crate::common::{acquire, finish, ms, process, run, served, world};

/// With this TTL the node timeout is 500 ms.
const TTL: Duration = ms(10_000);
const NODE_TIMEOUT: Duration = ms(500);

/// Lets up to eight clients race repeatedly, each with a random latency to every node. `lock` is given the client's
/// number.
fn races(nodes: usize, down: usize, lock: fn(&Client, usize) -> Lock) {
    let world = World::new(nodes as u64, nodes, false);
    let clients = [(); 8].map(|()| process(&world, TTL));
    (0..down).for_each(|node| world.server(node).kill());
    run(&world, ms(100));
    for race in 0..pick(21, 10_000) {
        // Every other race has constant latencies, which keep the contenders in lockstep.
        let jitter = ms(2) * (race % 2);
        for (process, _) in &clients {
            for node in 0..nodes {
                let least = world.span(ms(1), ms(4));
                world.link(*process, node).latency(least, least + jitter);
            }
        }
        let began = world.elapsed();
        let contenders = clients.iter().enumerate().take(2 + race as usize % 7);
        let tries = contenders.map(|(number, (process, client))| {
            let lock = lock(client, number);
            world.spawn(*process, async move { lock.try_acquire().await })
        });
        let tries: Vec<_> = tries.collect();
        let results: Vec<_> = tries.iter().map(|it| finish(&world, it, TTL)).collect();
        let winners = results.iter().flatten().count();
        assert_eq!(winners, 1, "race {race}: {results:#?}");
        assert!(world.elapsed() - began < NODE_TIMEOUT, "race {race}");
        drop(results);
        run(&world, ms(50));
    }
}

/// Lets clients at uneven distances race just after `fault` has been called for a minority of the nodes.
fn races_after(fault: fn(&World, usize)) {
    for seed in 0..pick(60, 3_000) {
        let nodes = [3, 5][seed as usize % 2];
        let world = World::new(seed, nodes, false);
        let clients: Vec<_> = (0..2 + seed % 3).map(|_| process(&world, TTL)).collect();
        // A connection that was idle times out a little earlier.
        run(&world, ms(500) * (seed % 5) as u32);
        for (process, _) in &clients {
            for node in 0..nodes {
                let latency =
                    world.span(ms(1), ms(2)) * world.span(ms(1), ms(4)).subsec_millis().pow(2);
                world.link(*process, node).latency(latency, latency);
            }
        }
        (0..nodes / 2).for_each(|node| fault(&world, node));
        let start = |(process, client): &(usize, Client)| {
            let lock = client.lock("job");
            world.spawn(*process, async move { lock.try_acquire().await })
        };
        let tries: Vec<_> = clients.iter().map(start).collect();
        let results: Vec<_> = tries.iter().map(|task| finish(&world, task, TTL)).collect();
        assert_eq!(
            results.iter().flatten().count(),
            1,
            "seed {seed}: {results:#?}"
        );
        let mut errors = results.iter().filter_map(|result| result.as_ref().err());
        assert!(
            errors.all(AcquireError::is_contended),
            "seed {seed}: {results:#?}"
        );
    }
}

#[support::tier(standard, "is too slow for the quick tier")]
#[test]
fn tries_have_a_winner_after_a_restart() {
    races_after(|world, node| {
        world.server(node).restart_empty();
        run(world, ms(1_000));
    });
}

/// A rival with keys on a majority expects the first client to yield, but that client sees only some of those keys.
#[support::tier(standard, "is too slow for the quick tier")]
#[test]
fn tries_have_a_winner_if_one_misses_a_restarted_node() {
    races_after(|world, node| {
        world.server(node).kill();
        run(world, ms(100));
        world.link(0, node).swallow();
        world.server(node).restart_empty();
        run(world, ms(3_000));
        // Each client is nearest to another node, so that the vote is split.
        for (process, distant) in [(0, world.nodes() - 1), (1, world.nodes() - 2)] {
            world.link(process, distant).latency(ms(20), ms(20));
        }
    });
}

#[support::tier(standard, "is too slow for the quick tier")]
#[test]
fn tries_have_a_winner_just_after_a_hang() {
    races_after(|world, node| world.server(node).hang());
}

/// The first client does not wait for the hung nodes, and so is still contending when the others run out of time.
#[support::tier(standard, "is too slow for the quick tier")]
#[test]
fn tries_have_a_winner_if_one_knows_of_the_hang() {
    races_after(|world, node| {
        world.server(node).hang();
        world.link(0, node).reset(Reset::Before);
        run(world, ms(100));
    });
}

/// One round trip fits into the node timeout, but a split vote needs two or three.
#[test]
fn tries_have_a_winner_on_slow_links() {
    races_after(|world, _| {
        for process in 0..world.processes() {
            for node in 0..world.nodes() {
                let latency = world.span(ms(90), ms(200));
                world.link(process, node).latency(latency, latency);
            }
        }
    });
}

#[test]
fn simultaneous_tries_for_a_lock_have_one_winner() {
    for (nodes, down) in [(2, 0), (3, 0), (5, 0), (5, 2)] {
        races(nodes, down, |client, _| client.lock("job"));
    }
}

/// The case of one node represents PostgreSQL, etcd or ZooKeeper. Even there each lock of the set may have a different
/// winner, and exactly one client must end up with the whole set.
#[test]
fn simultaneous_tries_for_a_set_have_one_winner() {
    for nodes in [1, 5] {
        races(nodes, 0, |client, _| client.lock_all(["a", "b", "c"]));
    }
}

#[test]
fn tries_for_overlapping_sets_have_one_winner() {
    races(3, 0, |client, number| {
        client.lock_all([["a", "b"], ["b", "c"], ["a", "c"]][number % 3])
    });
}

#[test]
fn tries_for_the_only_permit_have_one_winner() {
    races(5, 0, |client, _| client.semaphore("job", 1));
}

#[test]
fn try_for_a_partly_held_set_fails_fast() {
    let world = world(3);
    let (holder, me) = (process(&world, TTL), process(&world, TTL));
    let lock = holder.1.lock("b");
    let held = world.spawn(holder.0, async move { lock.acquire().await });
    let _held = finish(&world, &held, TTL).unwrap();
    let set = me.1.lock_all(["a", "b", "c"]);
    let attempt = world.spawn(me.0, async move { set.try_acquire().await });
    // One round trip to a quorum takes 4.6 ms, so the limit allows for three.
    let error = finish(&world, &attempt, ms(15)).unwrap_err();
    assert!(matches!(error, AcquireError::Contended(_)), "{error}");
    run(&world, ms(10));
    assert_eq!(["a", "c"].map(|it| world.cluster().copies(it)), [0, 0]);
}

/// The holder's key is left on only one reachable node, so the holder looks like a contender that is about to give up.
/// A try must not wait for that forever: it ends within the node timeout, after a bounded number of requests.
#[test]
fn try_ends_in_time_if_holder_has_keys_on_a_minority() {
    let world = world(3);
    let (holder, me) = (process(&world, TTL), process(&world, TTL));
    let lock = holder.1.lock("job");
    let held = world.spawn(holder.0, async move { lock.acquire().await });
    let _held = finish(&world, &held, TTL).unwrap();
    run(&world, ms(10));
    world.server(0).delete("job");
    world.server(1).kill();
    let before = served(&world);
    for _ in 0..4 {
        let lock = me.1.lock("job");
        let attempt = world.spawn(me.0, async move { lock.try_acquire().await });
        let error = finish(&world, &attempt, NODE_TIMEOUT + ms(1)).unwrap_err();
        assert!(matches!(error, AcquireError::Contended(_)), "{error}");
    }
    assert!(served(&world) - before < 1_000);
}

/// Slow links earn the same try further rounds, which must not change its answer.
#[test]
fn holder_on_a_minority_reads_as_contended_on_slow_links() {
    let world = world(3);
    let (holder, me) = (process(&world, TTL), process(&world, TTL));
    let _held = acquire(&world, &holder);
    run(&world, ms(10));
    world.link(holder.0, 0).swallow();
    world.server(0).delete("job");
    world.link(me.0, 1).swallow();
    for node in [0, 2] {
        world.link(me.0, node).latency(ms(100), ms(100));
    }
    for _ in 0..20 {
        let attempt = world.spawn(me.0, me.1.lock("job").try_acquire());
        let error = finish(&world, &attempt, ms(2_001)).unwrap_err();
        assert!(error.is_contended(), "{error}");
    }
}

/// Of three nodes, gives the first the key of a rival that every try outranks but that never yields, and kills the second.
fn block_two_nodes(world: &World) {
    let guard = acquire(world, &process(world, TTL));
    run(world, ms(10));
    world.server(0).overwrite("job", &"0".repeat(40), TTL);
    drop(guard);
    world.server(1).kill();
    run(world, ms(100));
}

/// Each of `retry.attempts` is a try. The round that repeats it must not keep the caller beyond its time limit.
#[support::tier(standard, "is too slow for the quick tier")]
#[test]
fn repeated_attempt_ends_within_the_wait_and_one_timeout() {
    for seed in 0..60 {
        let world = World::new(seed, 3, false);
        let me = process(&world, TTL);
        block_two_nodes(&world);
        for node in [0, 2] {
            world.link(me.0, node).latency(ms(100), ms(100));
        }
        let wait = ms(2_000 + seed * 20);
        let lock = me.1.lock("job").retry_attempts(100).wait(wait);
        let attempt = world.spawn(me.0, lock.acquire());
        let error = finish(&world, &attempt, wait + NODE_TIMEOUT + ms(1)).unwrap_err();
        assert!(error.is_contended(), "seed {seed}: {error}");
    }
}

/// No answer of the only healthy node can decide the round, so the try must not keep asking it.
#[test]
fn try_does_not_poll_a_minority() {
    let world = world(3);
    let me = process(&world, TTL);
    block_two_nodes(&world);
    world.server(2).hang();
    let before = served(&world);
    let attempt = world.spawn(me.0, me.1.lock("job").try_acquire());
    let error = finish(&world, &attempt, TTL).unwrap_err();
    assert!(matches!(error, AcquireError::Unavailable(_)), "{error}");
    let commands = served(&world) - before;
    assert!(commands < 60, "{commands}");
}

/// One node has a dead client's key, and a second node is down. The lock cannot be granted, but it has no holder.
/// `acquire_unless_held` must get the lock if the key expires soon, and otherwise report `Unavailable`, never
/// `Contended`.
#[test]
fn leftover_keys_are_not_reported_as_a_holder() {
    for (key_lasts, expected) in [(ms(300), "acquired"), (ms(60_000), "unavailable")] {
        let world = world(3);
        let (dead, me) = (process(&world, TTL), process(&world, TTL));
        let _guard = acquire(&world, &dead);
        run(&world, ms(10));
        (0..3).for_each(|node| world.link(dead.0, node).silence());
        world.server(0).overwrite("job", &"f".repeat(40), key_lasts);
        world.server(1).kill();
        world.server(2).delete("job");
        let lock = me.1.lock("job").wait(Duration::ZERO);
        let attempt = world.spawn(me.0, async move { lock.acquire_unless_held().await });
        let outcome = match finish(&world, &attempt, 2 * TTL) {
            Ok(_) => "acquired",
            Err(AcquireError::Unavailable(attempt)) => {
                // The error describes all tries, and not only the last.
                assert!(
                    attempt.rounds() > 10 && attempt.waited() > ms(1_000),
                    "{attempt}"
                );
                "unavailable"
            }
            Err(error) => panic!("{error}"),
        };
        assert_eq!(outcome, expected);
    }
}

/// The losers of a split vote must not pause until the work has ended, and then find the set free.
#[test]
fn short_work_under_a_set_runs_once() {
    let world = World::new(3, 3, false);
    let hosts = [(); 10].map(|()| process(&world, TTL));
    (0..3).for_each(|node| world.server(node).latency(ms(1), ms(3)));
    let runs = (0..60).map(|_| {
        let calls = hosts.each_ref().map(|(process, client)| {
            let (clock, set) = (world.clone(), client.lock_all(["a", "b"]));
            world.spawn(*process, async move {
                clock.sleep(clock.span(ms(0), ms(3))).await;
                set.try_run(async |_| clock.sleep(ms(40)).await).await
            })
        });
        let outcomes = calls.iter().map(|call| finish(&world, call, TTL).unwrap());
        let runs = outcomes.flatten().count();
        run(&world, ms(100));
        runs
    });
    // A try that has met no holder is repeated after a random pause, which now and then outlasts the work.
    let runs = Vec::from_iter(runs);
    assert!(runs.iter().all(|runs| (1..=2).contains(runs)), "{runs:?}");
    assert!(runs.iter().sum::<usize>() <= 62, "{runs:?}");
}

/// The only permit without a holder has the keys of two dead clients, so each try takes several node timeouts.
#[test]
fn try_run_starts_no_try_after_four_seconds() {
    let world = world(3);
    let (holder, me) = (process(&world, TTL), process(&world, TTL));
    let take = |name| world.spawn(holder.0, holder.1.lock(name).acquire());
    let mut held =
        Vec::from(["job/1", "job/2", "job/0"].map(|name| finish(&world, &take(name), TTL)));
    run(&world, ms(10));
    for (node, digit) in ["0", "1"].into_iter().enumerate() {
        world
            .server(node)
            .overwrite("job/0", &digit.repeat(40), ms(60_000));
    }
    held.pop();
    run(&world, ms(100));
    let once = world.spawn(me.0, me.1.semaphore("job", 3).try_acquire());
    let one_try = finish(&world, &once, TTL)
        .unwrap_err()
        .attempt()
        .unwrap()
        .waited();
    let call = world.spawn(me.0, me.1.semaphore("job", 3).try_run(async |_| ()));
    let outcome = finish(&world, &call, ms(4_100) + one_try);
    assert!(outcome.is_err_and(|error| !error.is_contended()));
}

#[test]
fn held_lock_is_contended_for_lock_set_and_semaphore() {
    let world = world(3);
    let (holder, me) = (process(&world, TTL), process(&world, TTL));
    let held = world.spawn(holder.0, holder.1.lock("job/0").into_future());
    let _held = finish(&world, &held, TTL).unwrap();
    let client = &me.1;
    let set = client.lock_all(["free", "job/0"]);
    for lock in [client.lock("job/0"), set, client.semaphore("job", 1)] {
        let lock = lock.wait(Duration::ZERO);
        let attempt = world.spawn(me.0, async move { lock.acquire_unless_held().await });
        let error = finish(&world, &attempt, ms(100)).unwrap_err();
        assert!(error.is_contended(), "{error}");
    }
}

#[test]
fn try_waits_for_restarted_nodes_only_within_its_limit() {
    for (limit, is_acquired) in [(ms(0), false), (ms(1_000), false), (2 * TTL, true)] {
        let world = world(3);
        let me = process(&world, TTL);
        (0..2).for_each(|node| world.server(node).restart_empty());
        run(&world, ms(2_000));
        let lock = me.1.lock("job").wait_for_votes(limit);
        let attempt = world.spawn(me.0, async move { lock.try_acquire().await });
        let outcome = finish(&world, &attempt, 2 * TTL);
        assert_eq!(outcome.is_ok(), is_acquired, "{limit:?}: {outcome:?}");
    }
}

#[test]
fn repeats_are_paced() {
    for micros in [50, 500, 2_000, 10_000] {
        let world = world(3);
        let me = process(&world, TTL);
        block_two_nodes(&world);
        let latency = Duration::from_micros(micros);
        (0..3).for_each(|node| world.link(me.0, node).latency(latency, latency));
        let before = world.server(0).served();
        let attempt = world.spawn(me.0, me.1.lock("job").try_acquire());
        assert!(finish(&world, &attempt, TTL).unwrap_err().is_contended());
        // A repeat is two commands, with the read of the marker. The first request and its scripts take the rest.
        let commands = world.server(0).served() - before;
        assert!(commands <= 2 * 11 + 10, "{commands} at {latency:?}");
    }
}

/// Acquires the lock on the first two of three nodes, while the third has the key of a loser.
fn hold_bare_majority(world: &World) -> Guard {
    for node in 0..3 {
        world.server(node).latency(ms(1) / 2, ms(1));
    }
    let holder = process(world, TTL);
    let loser = acquire(world, &holder);
    run(world, ms(10));
    world.server(2).overwrite("job", &"0".repeat(40), TTL);
    drop(loser);
    run(world, ms(10));
    acquire(world, &holder)
}

/// The third node becomes free only as the first one fails. The holder then looks like a contender to the pollers.
#[support::tier(standard, "is too slow for the quick tier")]
#[test]
fn pollers_leave_room_for_a_bare_holder() {
    for seed in 0..pick(1, 200) {
        let world = World::new(seed, 3, false);
        let pollers = [(); 20].map(|()| process(&world, TTL));
        let guard = hold_bare_majority(&world);
        let _tasks = pollers.map(|(process, client)| {
            let clock = world.clone();
            world.spawn(process, async move {
                while client.lock("job").try_acquire().await.is_err() {
                    clock.sleep(clock.span(ms(50), ms(150))).await;
                }
            })
        });
        run(&world, ms(800));
        world.server(2).delete("job");
        world.server(0).kill();
        run(&world, TTL / 2);
        assert!(guard.remaining() > TTL / 2, "seed {seed}");
        world.end();
    }
}

#[test]
fn contested_winner_repairs_only_a_long_hold() {
    let world = world(3);
    let _guard = hold_bare_majority(&world);
    run(&world, ms(10));
    world.server(2).delete("job");
    let before = served(&world);
    run(&world, ms(200));
    assert_eq!(served(&world), before);
    run(&world, ms(100));
    assert_eq!(world.cluster().copies("job"), 3);
}

/// The first try takes the key for a contender's, and occupies the free node while it asks again. A holder would need
/// that node for its extension, so later tries give it back at once.
#[test]
fn key_that_outlasts_a_round_is_not_contested_again() {
    for is_reader in [false, true] {
        let world = world(3);
        let (holder, me) = (process(&world, TTL), process(&world, TTL));
        let lock = holder.1.lock("job");
        let lock = if is_reader { lock.shared() } else { lock };
        let _held = finish(&world, &world.spawn(holder.0, lock.acquire()), TTL).unwrap();
        run(&world, ms(10));
        if !is_reader {
            // Every try outranks this owner, as it does any reader.
            world.server(0).overwrite("job", &"00000001".repeat(5), TTL);
        }
        world.server(1).kill();
        world.server(2).delete("job");
        run(&world, ms(100));
        let is_contested = [(); 3].map(|()| {
            let attempt = world.spawn(me.0, me.1.lock("job").try_acquire());
            run(&world, ms(20));
            let is_occupied = world.server(2).owner_of("job").is_some();
            assert!(finish(&world, &attempt, TTL).unwrap_err().is_contended());
            run(&world, NODE_TIMEOUT);
            is_occupied
        });
        assert_eq!(is_contested, [true, false, false], "reader: {is_reader}");
    }
}
