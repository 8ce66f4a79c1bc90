//! While the nodes answer but have no vote, fail-open callers of different clients still exclude each other.

use std::cell::RefCell;
use std::future::ready;
use std::rc::Rc;
use std::sync::{Arc, OnceLock};

use quorumlock::WaitLimit;
use quorumlock::testing::world::World;

use super::{NODE_TIMEOUT, Process, TTL, assert_in_order, done, on_majority, run_job, start};
use crate::common::{JOB, acquire, connected, finish, heal, ms, run, with_random_latencies, world};

fn hosts(world: &World) -> [Process; 4] {
    [(); 4].map(|()| connected(world, world.cluster().config()))
}

fn restart_all(world: &World) {
    (0..world.nodes()).for_each(|node| world.server(node).restart_empty());
    run(world, ms(600));
}

#[test]
fn periodic_job_runs_once_in_each_period() {
    for nodes in [1, 3] {
        let world = world(nodes);
        let hosts = hosts(&world);
        restart_all(&world);
        for period in 0..9 {
            let calls = hosts.each_ref().map(|(process, client)| {
                let lock = client.lock(JOB).at_least(ms(900)).fail_open();
                world.spawn(*process, lock.try_run(async |held| held.is_some()))
            });
            run(&world, ms(1_000));
            let runs = calls
                .iter()
                .filter_map(|call| call.take().unwrap().unwrap());
            assert_eq!(Vec::from_iter(runs), [false], "{nodes} nodes, {period}");
        }
    }
}

/// The hosts reach the nodes in different orders, so a refused round does not always show the stand-in's holder.
#[test]
fn periodic_job_runs_once_after_split_votes() {
    for (nodes, minimum) in [(3, 800), (5, 800), (3, 4_800)] {
        let world = world(nodes);
        let hosts = hosts(&world);
        restart_all(&world);
        (0..nodes).for_each(|node| world.server(node).latency(ms(1), ms(10)));
        for period in 0..12 {
            let calls = hosts.each_ref().map(|(process, client)| {
                let lock = client.lock(JOB).at_least(ms(minimum)).fail_open();
                world.spawn(*process, lock.try_run(async |_| ()))
            });
            run(&world, ms(minimum + 200));
            let outcomes = calls.map(|call| call.take().map(Result::unwrap));
            let skips = outcomes.iter().filter(|&&outcome| outcome == Some(None));
            assert!(
                skips.count() == 3 && outcomes.contains(&Some(Some(()))),
                "{nodes} nodes, {minimum} ms, {period}: {outcomes:?}"
            );
        }
    }
}

#[test]
fn waiting_callers_work_in_turn() {
    let world = world(3);
    let hosts = hosts(&world);
    restart_all(&world);
    let both = hosts.iter().chain(&hosts);
    let calls = Vec::from_iter(both.map(|who| start(&world, who, &who.1.lock(JOB), ms(1_500))));
    let mut runs = Vec::from_iter(calls.iter().map(|call| done(&world, call)));
    runs.sort_by_key(|run| run.began);
    assert_in_order(&runs);
    assert!(runs.iter().all(|run| !run.is_locked));
}

#[test]
fn hosts_work_in_order_of_arrival() {
    for nodes in [1, 3] {
        let world = world(nodes);
        let hosts = [(); 6].map(|()| connected(&world, world.cluster().config()));
        restart_all(&world);
        let calls = hosts.each_ref().map(|who| {
            run(&world, ms(170));
            start(&world, who, &who.1.lock(JOB), ms(1_300))
        });
        let runs = calls.map(|call| done(&world, &call));
        assert_in_order(&runs);
        assert!(runs.iter().all(|run| !run.is_locked));
    }
}

#[test]
fn one_host_at_most_works_unlocked_after_the_votes_return() {
    let world = world(1);
    let hosts = [(); 8].map(|()| connected(&world, world.cluster().config()));
    restart_all(&world);
    run(&world, TTL - ms(500));
    let were_locked = Rc::new(RefCell::new(Vec::new()));
    for (process, client) in &hosts {
        let lock = client.lock(JOB).fail_open();
        let (clock, were_locked) = (world.clone(), Rc::clone(&were_locked));
        drop(world.spawn(*process, async move {
            loop {
                let work = async |held: Option<_>| {
                    were_locked.borrow_mut().push(held.is_some());
                    clock.sleep(ms(30)).await;
                };
                lock.run(work).await.unwrap();
            }
        }));
    }
    run(&world, ms(3_000));
    world.end();
    let were_locked = were_locked.take();
    let first = were_locked.iter().position(|&is_locked| is_locked).unwrap();
    let late = were_locked[first..].iter().filter(|&&is_locked| !is_locked);
    assert!(first > 8 && late.count() <= 1, "{were_locked:?}");
}

/// The obstacle is another host's stand-in, or a holder that has restored its key.
#[test]
fn wait_ends_with_the_callers_limits() {
    for has_holder in [false, true] {
        let world = world(3);
        let [first, me, ..] = hosts(&world);
        let _guard = has_holder.then(|| acquire(&world, &first));
        restart_all(&world);
        let _working = (!has_holder).then(|| start(&world, &first, &first.1.lock(JOB), 3 * TTL));
        run(&world, TTL / 2);
        for (lock, limit, within) in [
            (
                me.1.lock(JOB).retry_attempts(2),
                WaitLimit::Attempts(2),
                ms(200),
            ),
            (
                me.1.lock(JOB).wait(ms(2_500)),
                WaitLimit::Time(ms(2_500)),
                ms(2_600),
            ),
        ] {
            let call = start(&world, &me, &lock, ms(1));
            let error = finish(&world, &call, within).unwrap_err();
            assert!(error.is_contended(), "{error}");
            assert_eq!(error.attempt().unwrap().limit(), Some(limit));
        }
    }
}

/// The minimum rests on two of three nodes, of which one then fails. No host can see the holder, or get the lock.
#[test]
fn one_host_repeats_the_work_of_a_hidden_holder() {
    let world = world(3);
    let hosts = hosts(&world);
    let has_run = |(process, client): &Process| {
        let lock = client.lock(JOB).at_least(5 * TTL).fail_open();
        let call = world.spawn(*process, lock.try_run(async |_| ()));
        finish(&world, &call, TTL).unwrap().is_some()
    };
    world.link(hosts[0].0, 2).swallow();
    assert!(has_run(&hosts[0]));
    run(&world, ms(1_000));
    world.server(1).kill();
    run(&world, ms(300));
    assert_eq!(
        Vec::from_iter(hosts[1..].iter().map(has_run)),
        [true, false, false]
    );
}

/// The stand-in then rests on the node whose grant came after the quorum.
#[test]
fn long_work_keeps_the_stand_in_when_a_node_fails() {
    let world = world(3);
    let [first, second, ..] = hosts(&world);
    restart_all(&world);
    let working = start(&world, &first, &first.1.lock(JOB), 2 * TTL);
    run(&world, ms(100));
    world.server(0).kill();
    let waiting = start(&world, &second, &second.1.lock(JOB), ms(1));
    assert_in_order(&[done(&world, &working), done(&world, &waiting)]);
}

#[test]
fn caller_waits_for_a_holder_that_has_restored_its_key() {
    let world = world(3);
    let [holder, other, ..] = hosts(&world);
    let guard = acquire(&world, &holder);
    restart_all(&world);
    let call = start(&world, &other, &other.1.lock(JOB), ms(1));
    run(&world, TTL);
    assert!(guard.is_held() && !call.has_ended());
    drop(guard);
    assert!(!finish(&world, &call, ms(600)).unwrap().is_locked);
}

/// The wait for the holder outlasts `max_hold`, or most of it.
#[test]
fn wait_for_a_holder_does_not_use_up_max_hold() {
    for wait in [ms(1_500), ms(5_000)] {
        let world = world(3);
        let [holder, waiters @ ..] = hosts(&world);
        let guard = acquire(&world, &holder);
        restart_all(&world);
        run(&world, TTL / 2);
        let calls = waiters
            .each_ref()
            .map(|who| start(&world, who, &who.1.lock(JOB).max_hold(ms(2_000)), ms(1_500)));
        run(&world, wait);
        drop(guard);
        let mut runs = calls.map(|call| done(&world, &call));
        runs.sort_by_key(|run| run.began);
        assert_in_order(&runs);
    }
}

/// If the caller took the lock's own key, the holder would find it taken.
#[test]
fn stand_in_leaves_the_key_to_a_late_holder() {
    let world = world(3);
    let [holder, other, ..] = hosts(&world);
    let guard = acquire(&world, &holder);
    world.freeze(holder.0, ms(2_000));
    restart_all(&world);
    let call = start(&world, &other, &other.1.lock(JOB), TTL);
    assert!(!done(&world, &call).is_locked);
    assert!(guard.is_held());
}

#[test]
fn stand_in_is_not_listed() {
    let world = world(3);
    let [worker, (process, operator), ..] = hosts(&world);
    restart_all(&world);
    let _call = start(&world, &worker, &worker.1.lock(JOB), 9 * TTL);
    run(&world, 7 * TTL);
    let listing = world.spawn(process, async move { operator.list("").await });
    let listing = finish(&world, &listing, ms(100));
    assert!(listing.locks.is_empty(), "{listing:?}");
}

#[test]
fn waiting_caller_goes_on_when_the_nodes_fail() {
    let world = world(3);
    let [first, second, ..] = hosts(&world);
    restart_all(&world);
    let _working = start(&world, &first, &first.1.lock(JOB), 3 * TTL);
    run(&world, ms(100));
    let call = start(&world, &second, &second.1.lock(JOB), ms(1));
    run(&world, ms(2_500));
    assert!(!call.has_ended());
    (0..2).for_each(|node| world.server(node).kill());
    assert!(!finish(&world, &call, ms(1_100)).unwrap().is_locked);
}

#[test]
fn waiting_caller_takes_the_lock_when_the_votes_return() {
    let world = world(1);
    let [first, second, ..] = hosts(&world);
    restart_all(&world);
    let _working = start(&world, &first, &first.1.lock(JOB), 3 * TTL);
    run(&world, ms(100));
    let call = start(&world, &second, &second.1.lock(JOB), ms(1));
    assert!(finish(&world, &call, TTL + ms(2_000)).unwrap().is_locked);
}

/// The minimum needs an extension between the stand-in's grant and the work, whose repeats must not delay the work.
#[test]
fn second_fault_at_any_step_does_not_delay_work_with_a_minimum() {
    let faults: [fn(&World); 2] = [
        |world| on_majority(world, |server| server.hang()),
        // A quorum still answers, but only one node has the key.
        |world| {
            world.server(0).restart_empty();
            world.server(1).kill();
        },
    ];
    for (kind, fault) in faults.into_iter().enumerate() {
        for begins in 0..12 {
            let world = world(3);
            let [me, ..] = hosts(&world);
            restart_all(&world);
            run_job(&world, &me);
            let lock = me.1.lock(JOB).wait(ms(0)).at_least(2 * TTL);
            let call = start(&world, &me, &lock, ms(1));
            run(&world, ms(begins));
            fault(&world);
            let work = done(&world, &call);
            assert!(
                work.waited() < 4 * NODE_TIMEOUT,
                "{kind}, {begins} ms: {work:?}"
            );
        }
    }
}

/// Only the first host fills the cache, so the others must not wait for a minimum each.
#[test]
fn fill_that_finds_its_value_keeps_no_minimum() {
    let world = world(3);
    let hosts = hosts(&world);
    restart_all(&world);
    let cache = Arc::new(OnceLock::new());
    let calls = hosts.each_ref().map(|(process, client)| {
        let (read, write, clock) = (Arc::clone(&cache), Arc::clone(&cache), world.clone());
        let look = move || ready(Ok::<_, ()>(read.get().copied()));
        let fill = move |_| async move {
            clock.sleep(ms(100)).await;
            Ok(*write.get_or_init(|| 42))
        };
        let lock = client.lock(JOB).at_least(ms(5_000)).fail_open();
        world.spawn(*process, lock.fill_once(look, fill))
    });
    run(&world, ms(7_000));
    let values = calls.map(|call| call.take().map(Result::unwrap));
    assert_eq!(values, [Some(Ok(42)); 4]);
}

#[test]
fn slow_nodes_keep_the_minimum() {
    let world = world(3);
    let [first, second, ..] = hosts(&world);
    restart_all(&world);
    for node in 0..3 {
        world
            .server(node)
            .latency(NODE_TIMEOUT / 3, NODE_TIMEOUT / 3);
    }
    let runs = [first, second].map(|(process, client)| {
        let lock = client.lock(JOB).at_least(2 * TTL).fail_open();
        let call = world.spawn(process, lock.try_run(async |held| held.is_some()));
        run(&world, TTL + TTL / 2);
        call.take().unwrap().unwrap()
    });
    assert_eq!(runs, [Some(false), None]);
}

/// The nodes hang from just after the stand-in's grant until the work has begun.
#[test]
fn unconfirmed_minimum_is_set_at_the_release() {
    let world = world(3);
    let [me, (process, other), ..] = hosts(&world);
    restart_all(&world);
    run_job(&world, &me);
    run(&world, ms(100));
    let lock = me.1.lock(JOB).wait(ms(0)).at_least(2 * TTL);
    let call = start(&world, &me, &lock, ms(3_000));
    run(&world, ms(7));
    on_majority(&world, |server| server.hang());
    run(&world, 3 * NODE_TIMEOUT);
    heal(&world);
    let work = done(&world, &call);
    assert!(work.waited() >= 2 * NODE_TIMEOUT, "{work:?}");
    run(&world, TTL);
    let call = world.spawn(process, other.lock(JOB).fail_open().try_run(async |_| ()));
    assert_eq!(finish(&world, &call, TTL).unwrap(), None);
}

/// The scenario of the unconfirmed minimum is left out, because it times its fault by the fixed latencies.
#[support::tier(standard, "repeats other tests")]
#[test]
fn scenarios_hold_with_random_latencies() {
    with_random_latencies(&[
        periodic_job_runs_once_in_each_period,
        periodic_job_runs_once_after_split_votes,
        waiting_callers_work_in_turn,
        hosts_work_in_order_of_arrival,
        one_host_at_most_works_unlocked_after_the_votes_return,
        wait_ends_with_the_callers_limits,
        one_host_repeats_the_work_of_a_hidden_holder,
        long_work_keeps_the_stand_in_when_a_node_fails,
        caller_waits_for_a_holder_that_has_restored_its_key,
        wait_for_a_holder_does_not_use_up_max_hold,
        stand_in_leaves_the_key_to_a_late_holder,
        stand_in_is_not_listed,
        waiting_caller_goes_on_when_the_nodes_fail,
        waiting_caller_takes_the_lock_when_the_votes_return,
        second_fault_at_any_step_does_not_delay_work_with_a_minimum,
        fill_that_finds_its_value_keeps_no_minimum,
        slow_nodes_keep_the_minimum,
    ]);
}
