//! Mutual exclusion under random faults: two guards never report the lock as held at once, and no loss is reported
//! late.

use quorumlock::RestartGuard;

use crate::common::{JOB, finish, ms, process, settings, world};
use crate::seeds::{Tally, all_pass, count, search};
use crate::swarm::{Plan, run, world_of};

#[test]
fn random_fault_simulation_violates_no_invariant() {
    let seeds = count(50, 20_000);
    let test = "exclusion::random_fault_simulation_violates_no_invariant";
    let tally = all_pass(test, seeds, world_of, |world| run(world, Plan::SOUND));
    let Tally {
        granted,
        faults,
        steps,
        events,
    } = tally;
    println!(
        "{seeds} seeds: {faults} faults, {events} node events, {granted} grants, {steps} steps"
    );
    // The test would prove nothing if hardly any locks were granted.
    assert!(tally.granted > seeds * 5, "{tally:?}");
}

/// If nodes evict keys, mutual exclusion cannot hold, but the other invariants must: the holder learns of its loss, no
/// key is left, and every waiter eventually acquires the lock.
#[support::tier(standard, "takes a large sample")]
#[test]
fn evictions_violate_no_invariant_except_exclusion() {
    let plan = Plan {
        evictions: true,
        ..Plan::SOUND
    };
    let test = "exclusion::evictions";
    all_pass(test, count(15, 5_000), world_of, |world| run(world, plan));
}

/// Asserts that the swarm finds two holders under a plan that breaks the library's assumptions.
fn finds_two_holders(first: u64, plan: Plan) {
    let (found, _) = search(first, 1_000, world_of, |world| run(world, plan));
    let (seed, error) = found.unwrap();
    println!("found by seed {seed}");
    assert!(error.contains("two holders"), "seed {seed}: {error}");
}

#[test]
fn random_fault_simulation_finds_two_holders_without_restart_guard() {
    let guard = Some(RestartGuard::Off);
    let plan = Plan {
        guard,
        ..Plan::SOUND
    };
    finds_two_holders(0, plan);
}

#[test]
fn random_fault_simulation_finds_two_holders_with_clock_jumps() {
    let stepped_clocks = true;
    let plan = Plan {
        stepped_clocks,
        ..Plan::SOUND
    };
    // Few seeds produce two holders, so the search starts near a seed that does.
    finds_two_holders(445, plan);
}

#[test]
fn lease_ends_before_fast_servers_expire_it() {
    let ttl = ms(3_000);
    // `fast` is the servers' clock error in parts per million. It stays just within the drift allowance, which is 1 %
    // of the TTL plus 2 ms.
    for fast in [-9_900, 0, 9_900] {
        let world = world(5);
        for node in 0..5 {
            world.server(node).run_fast(fast);
        }
        let me = process(&world, ttl);
        let lock = me.1.lock(JOB).auto_extend(false);
        let task = world.spawn(me.0, async move { lock.acquire().await });
        let guard = finish(&world, &task, ms(1_000)).unwrap();
        // The rival retries every few milliseconds, so it gets the lock as soon as the keys expire.
        let eager = settings(&world, ttl).retry_delay(ms(1));
        let rival = world.client(eager.retry_max_delay(ms(1))).unwrap();
        let lock = rival.1.lock(JOB).wait_forever();
        let task = world.spawn(rival.0, async move { lock.acquire().await });
        let until = world.elapsed() + guard.remaining();
        let theirs = finish(&world, &task, ttl * 2).unwrap();
        let granted = world.elapsed();
        assert!(granted >= until, "{fast}: {granted:?}, {until:?}");
        // The rival must also not wait much longer than the drift allowance requires.
        assert!(granted < until + ms(90), "{fast}: {granted:?}, {until:?}");
        assert!(!guard.is_held() && theirs.is_held());
        world.end();
    }
}
