//! Leader election. A watcher must see leaders promptly, and never go back to an earlier one (P36).

use std::cell::RefCell;
use std::future::pending;
use std::rc::Rc;
use std::time::Duration;

use futures::FutureExt;
use quorumlock::testing::world::{ProcessId, Task, World};
use quorumlock::{Client, Leadership};
use support::pick;

use crate::common::*;

const TTL: Duration = ms(1_000);

/// Changes of leadership, each with its time.
type Log = Rc<RefCell<Vec<(Duration, Leadership)>>>;

fn watch(world: &World, who: &(ProcessId, Client)) -> (Log, Task<()>) {
    let mut watcher = who.1.watch(JOB).unwrap();
    let (log, clock) = (Log::default(), world.clone());
    let seen = log.clone();
    let task = world.spawn(who.0, async move {
        while let Some(change) = watcher.next().await {
            seen.borrow_mut().push((clock.elapsed(), change));
        }
    });
    (log, task)
}

/// Starts a candidate that leads repeatedly. Each term publishes "0" and then "1", and records both in `log`.
fn campaign(world: &World, log: &Log) -> Task<()> {
    let who = process(world, TTL);
    let (clock, log) = (world.clone(), log.clone());
    world.spawn(who.0, async move {
        loop {
            let term = who.1.lock(JOB).lead("0", async |leader| {
                for value in ["0", "1"] {
                    let _ = leader.publish(value).await;
                    let (term, value) = (leader.term(), value.to_owned());
                    let change = Leadership::Leader { term, value };
                    log.borrow_mut().push((clock.elapsed(), change));
                    clock.sleep(clock.span(ms(30), ms(60))).await;
                }
            });
            term.await.unwrap();
        }
    })
}

fn leaders(log: &Log) -> Vec<(u64, String)> {
    let leader = |(_, change): &(Duration, Leadership)| match change {
        Leadership::Leader { term, value } => Some(((*term).into(), value.clone())),
        _ => None,
    };
    log.borrow().iter().filter_map(leader).collect()
}

fn terms(log: &Log) -> usize {
    leaders(log).chunk_by(|a, b| a.0 == b.0).count()
}

fn last(log: &Log) -> Leadership {
    log.borrow().last().unwrap().1.clone()
}

#[support::tier(standard, "is too slow for the quick tier")]
#[test]
fn watchers_see_terms_in_order_under_faults() {
    let world = World::new(11, 5, false);
    let led = Log::default();
    let _candidates = [(); 3].map(|()| campaign(&world, &led));
    let watchers = [(); 3].map(|()| watch(&world, &process(&world, TTL)));
    let changes = pick(30, 1_000);
    for _ in 0..changes * 2 {
        if terms(&led) > changes {
            break;
        }
        // Slow links make nodes disagree, and make old replies arrive after new ones.
        for _ in 0..8 {
            let link = world.link(world.chance(6) as usize, world.chance(5) as usize);
            link.latency(ms(1), world.span(ms(2), ms(120)));
        }
        let (node, process) = (world.chance(5) as usize, world.chance(6) as usize);
        match world.chance(12) {
            0 => world.server(node).restart_with_data(),
            1 if world.elapsed().as_secs().is_multiple_of(8) => world.server(node).restart_empty(),
            2 => world.freeze(process, world.span(ms(10), TTL * 2)),
            3 => (0..5).for_each(|node| world.link(process, node).silence()),
            4 => (0..5).for_each(|node| world.server(node).delete(JOB)),
            5 | 6 => world.server(node).hang(),
            _ => {}
        }
        run(&world, world.span(ms(100), TTL * 3 / 2));
        heal(&world);
    }
    assert!(terms(&led) > changes, "only {} terms", terms(&led));
    for (log, _) in &watchers {
        let seen = leaders(log);
        println!("a watcher saw {} of {} terms", terms(log), terms(&led));
        assert!(seen.is_sorted(), "{seen:?}");
        assert!(terms(log) > changes / 3, "{} terms", terms(log));
    }
}

#[support::tier(standard, "is too slow for the quick tier")]
#[test]
fn watchers_see_changes_within_two_round_trips() {
    let world = world(5);
    let watchers = [(); 3].map(|()| watch(&world, &process(&world, TTL)));
    let led = Log::default();
    let _candidates = [(); 3].map(|()| campaign(&world, &led));
    run(&world, ms(100) * pick(30, 1_000));
    let changes = led.borrow().clone();
    run(&world, ms(50));
    assert!(terms(&led) >= pick(20, 800), "{} terms", terms(&led));
    for (log, _) in &watchers {
        let log = log.borrow();
        assert!(log.iter().all(|(_, seen)| *seen != Leadership::Unknown));
        for (published, change) in &changes {
            let (seen, _) = log.iter().find(|(_, seen)| seen == change).unwrap();
            assert!(*seen < *published + ms(13), "{change:?} at {seen:?}");
        }
    }
}

#[test]
fn partitioned_leader_stops_and_leads_again() {
    let world = world(3);
    let (leader, observer) = (process(&world, TTL), process(&world, TTL));
    let (log, _watching) = watch(&world, &observer);
    let at_work = Rc::new(());
    let counter = Rc::downgrade(&at_work);
    let campaign = leader.1.lock(JOB).lead("me", async move |_leader| {
        let _working = counter.upgrade();
        pending::<()>().await;
    });
    let _campaign = world.spawn(leader.0, campaign);
    run(&world, ms(100));
    assert_eq!((terms(&log), Rc::strong_count(&at_work)), (1, 2));

    (0..3).for_each(|node| world.link(leader.0, node).swallow());
    run(&world, TTL + ms(50));
    assert_eq!(Rc::strong_count(&at_work), 1);
    assert_eq!(last(&log), Leadership::Nobody);

    (1..3).for_each(|node| world.server(node).kill());
    run(&world, ms(100));
    assert_eq!(last(&log), Leadership::Unknown);

    (1..3).for_each(|node| world.server(node).restart_with_data());
    heal(&world);
    run(&world, ms(10_000));
    assert_eq!((terms(&log), Rc::strong_count(&at_work)), (2, 2));
}

#[test]
fn watcher_neither_waits_for_the_lock_nor_polls() {
    let world = world(3);
    let (holder, observer) = (process(&world, TTL), process(&world, ms(30_000)));
    let (log, _watching) = watch(&world, &observer);
    run(&world, ms(100));
    let before = served(&world);
    run(&world, ms(9_000));
    assert!(served(&world) - before < 30, "{}", served(&world) - before);
    assert!((0..3).all(|node| world.server(node).listeners(JOB) == 0));

    // A holder that has published nothing is reported as `Unknown`, and not as a leader or as `Nobody`.
    let _guard = acquire(&world, &holder);
    run(&world, ms(4_000));
    assert_eq!(last(&log), Leadership::Unknown);
}

#[test]
fn watchers_are_not_delayed_by_a_lagging_node() {
    let world = world(5);
    let observer = process(&world, ms(30_000));
    world.link(observer.0, 0).latency(ms(200), ms(200));
    let (log, _watching) = watch(&world, &observer);
    let led = Log::default();
    let _candidates = [(); 2].map(|()| campaign(&world, &led));
    run(&world, ms(1_500));
    let changes = leaders(&led);
    run(&world, ms(20));
    assert!(leaders(&log).starts_with(&changes), "{:?}", leaders(&log));
}

/// The guard has the client's last handle, so the client ends with the release, whether or not the caller awaits it.
#[test]
fn last_guard_of_a_client_removes_its_label_and_tells_watchers() {
    for is_awaited in [true, false] {
        let world = world(3);
        let (log, _watching) = watch(&world, &process(&world, ms(30_000)));
        let (holder, client) = process(&world, ms(30_000));
        let clock = world.clone();
        let task = world.spawn(holder, async move {
            let guard = client.lock(JOB).label("host").acquire().await.unwrap();
            drop(client);
            clock.sleep(ms(50)).await;
            match is_awaited {
                true => guard.release().await.unwrap(),
                false => assert!(guard.release().now_or_never().is_none()),
            }
        });
        finish(&world, &task, ms(1_000));
        run(&world, ms(50));
        assert_eq!(terms(&log), 1);
        assert_eq!(last(&log), Leadership::Nobody, "awaited: {is_awaited}");
        for node in 0..3 {
            let keys = world.server(node).keys();
            assert!(!keys.iter().any(|key| key.ends_with(":label")), "{keys:?}");
        }
    }
}

/// The leader's second value reaches only one node, which dies after the watcher has read it. The watcher must not go
/// back to the first value, which the other nodes still have.
#[test]
fn watcher_never_reverts_to_an_older_value() {
    let world = world(3);
    let (leader, observer) = (process(&world, ms(30_000)), process(&world, TTL));
    let (log, _watching) = watch(&world, &observer);
    let network = world.clone();
    let campaign = leader.1.lock(JOB).lead("0", async move |term| {
        network.sleep(ms(50)).await;
        (1..3).for_each(|node| network.link(leader.0, node).hold());
        let _ = term.publish("1").await;
        pending::<()>().await;
    });
    let _campaign = world.spawn(leader.0, campaign);
    run(&world, ms(100));
    world.server(0).kill();
    run(&world, ms(100));
    let values: Vec<_> = leaders(&log).into_iter().map(|(_, value)| value).collect();
    assert_eq!(values, ["0", "1"]);
}
