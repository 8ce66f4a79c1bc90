//! Cache fills through an outage, failing open and closed.

use std::cell::Cell;
use std::rc::Rc;

use quorumlock::FaultKind;

use super::*;
use crate::common::{acquire, heal, process, run, world};

/// A cache whose reads take 5 ms and whose fills take a second. It has the value once a fill has ended.
#[derive(Clone)]
struct Cache {
    world: World,
    fills: Rc<Cell<u32>>,
}

impl Cache {
    fn new(world: &World) -> Self {
        Cache {
            world: world.clone(),
            fills: Rc::default(),
        }
    }

    async fn look(&self) -> Result<Option<()>, ()> {
        let found = (self.fills.get() > 0).then_some(());
        self.world.sleep(ms(5)).await;
        Ok(found)
    }

    async fn fill(&self) -> Result<(), ()> {
        self.world.sleep(ms(1_000)).await;
        self.fills.set(self.fills.get() + 1);
        Ok(())
    }

    fn open(&self, who: &Process) -> Task<bool> {
        let (cache, lock) = (self.clone(), who.1.lock(JOB).fail_open());
        self.world.spawn(who.0, async move {
            lock.fill_once(|| cache.look(), |_| cache.fill())
                .await
                .is_ok()
        })
    }

    fn closed(&self, who: &Process, wait: Duration) -> Task<bool> {
        let (cache, lock) = (self.clone(), who.1.lock(JOB).wait(wait));
        self.world.spawn(who.0, async move {
            lock.fill_once(|| cache.look(), |_| cache.fill())
                .await
                .is_ok()
        })
    }
}

#[test]
fn thousand_misses_fill_once_in_each_client() {
    for (is_outage, fills) in [(false, 1), (true, 2)] {
        let world = world(5);
        let (clients, cache) = (
            [process(&world, TTL), process(&world, TTL)],
            Cache::new(&world),
        );
        if is_outage {
            on_majority(&world, |server| server.hang());
        }
        let calls: Vec<_> = clients
            .iter()
            .cycle()
            .take(1_000)
            .map(|who| cache.open(who))
            .collect();
        // One look after the other would take 2.5 s.
        run(&world, ms(1_700));
        assert!(calls.iter().all(|call| call.take() == Some(true)));
        assert_eq!(cache.fills.get(), fills);
    }
}

#[test]
fn waiters_fill_once_when_an_outage_begins_and_ends() {
    let world = world(5);
    let (holder, me, cache) = (
        process(&world, TTL),
        process(&world, TTL),
        Cache::new(&world),
    );
    let guard = acquire(&world, &holder);
    let calls = [(); 5].map(|()| cache.open(&me));
    run(&world, ms(2_000));
    on_majority(&world, |server| server.kill());
    run(&world, ms(100));
    heal(&world);
    drop(guard);
    run(&world, ms(950));
    assert!(calls.iter().all(|call| call.take() == Some(true)));
    run(&world, ms(2_000));
    assert_eq!((cache.fills.get(), world.cluster().copies(JOB)), (1, 0));
}

#[test]
fn waiters_fill_once_after_a_password_change() {
    let world = world(5);
    let (holder, me) = (process(&world, TTL), process(&world, TTL));
    let (_guard, cache) = (acquire(&world, &holder), Cache::new(&world));
    let calls = [(); 3].map(|()| cache.open(&me));
    run(&world, ms(1_000));
    on_majority(&world, |server| server.fail_with(FaultKind::Auth));
    assert!(calls.iter().all(|call| finish(&world, call, ms(5_000))));
    assert_eq!(cache.fills.get(), 1);
}

#[test]
fn lone_waiter_notices_busy_nodes() {
    let world = world(5);
    let (holder, me) = (process(&world, TTL), process(&world, TTL));
    let _guard = acquire(&world, &holder);
    let call = Cache::new(&world).open(&me);
    run(&world, ms(1_000));
    on_majority(&world, |server| {
        server.fail_with(quorumlock::FaultKind::Busy)
    });
    assert!(finish(&world, &call, ms(4_500)));
}

/// The waiter arrives before the outage, during it, or so that the fill ends during its first look.
#[test]
fn plain_waiter_sees_its_clients_fill_without_a_quorum() {
    for arrival in [100, 700].into_iter().chain(1_005..1_020) {
        let world = world(5);
        let (me, cache) = (process(&world, TTL), Cache::new(&world));
        let _filler = cache.closed(&me, 3 * TTL);
        let outside = world.clone();
        world.spawn_outside(async move {
            outside.sleep(ms(500)).await;
            on_majority(&outside, |server| server.kill());
        });
        run(&world, ms(arrival));
        assert!(finish(
            &world,
            &cache.closed(&me, 3 * TTL),
            ms(1_050 - arrival)
        ));
    }
}

#[test]
fn plain_fill_gives_up_as_soon_as_an_acquire() {
    for delay in (0..3_000).step_by(250) {
        let world = world(5);
        let (me, cache) = (process(&world, TTL), Cache::new(&world));
        on_majority(&world, |server| server.hang());
        world.spawn(me.0, me.1.lock("other").acquire());
        run(&world, ms(delay));
        // The last two looks take 10 ms.
        assert!(!finish(
            &world,
            &cache.closed(&me, ms(600)),
            ms(611) + NODE_TIMEOUT
        ));
    }
}

/// The oldest caller would be cancelled during its fill, and so would each one after it.
#[test]
fn newest_caller_fills_first_in_an_outage() {
    let world = world(3);
    let (me, cache) = (process(&world, TTL), Cache::new(&world));
    on_majority(&world, |server| server.hang());
    let mut calls = Vec::new();
    for number in 0..30 {
        calls.push(cache.open(&me));
        run(&world, ms(100));
        if number >= 12 {
            calls.remove(0).cancel();
        }
    }
    assert_eq!(cache.fills.get(), 1);
}

/// The newest caller has never waited long enough to go on by itself.
#[test]
fn newer_callers_do_not_hold_up_a_stalled_fill() {
    let (world, me, lock) = super::stalls::hasty_lock();
    let cache = Cache::new(&world);
    for _ in 0..30 {
        let (cache, lock) = (cache.clone(), lock.fail_open());
        world.spawn(me.0, async move {
            lock.fill_once(|| cache.look(), |_| cache.fill())
                .await
                .is_ok()
        });
        run(&world, ms(100));
    }
    assert_eq!(cache.fills.get(), 1);
}
