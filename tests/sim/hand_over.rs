//! Lock cohorting: a released lock is handed over to the same client's next waiter without a request to the nodes,
//! within limits. A cohort is the series of holders that share one lease in this way. Each of them has its own guard,
//! its own loss signal and its own fencing token.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use quorumlock::testing::world::{ProcessId, Task, World};
use quorumlock::{Client, Config, FencingToken, Guard, Loss};

use crate::common::{
    JOB, acquire, acquiring, assert_clean, finish, ms, run, served, settings, time_left, world,
};

const TTL: Duration = ms(3_000);

/// A process that hands a lock over between its own callers at most `handoffs` times, and for at most `time`.
fn cohort(world: &World, handoffs: u32, time: Duration) -> (ProcessId, Client) {
    let config = settings(world, TTL).cohort_max_handoffs(handoffs);
    world.client(config.cohort_max_time(time)).unwrap()
}

/// Two processes that each hand a lock over between their own callers for up to `time`. If `queue` is false, the nodes
/// keep no queue of waiters, so a client gets the lock only because the last holder yields to it.
fn rivals(world: &World, time: Duration, queue: bool) -> [(ProcessId, Client); 2] {
    let config = settings(world, TTL).queue(queue).cohort_max_handoffs(126);
    [(); 2].map(|()| world.client(config.clone().cohort_max_time(time)).unwrap())
}

fn waiter(world: &World, who: &(ProcessId, Client)) -> Task<Guard> {
    let lock = who.1.lock(JOB).wait_forever();
    world.spawn(who.0, async move { lock.acquire().await.unwrap() })
}

#[test]
fn handover_within_a_client_sends_no_request_and_increases_the_token() {
    let world = world(5);
    let me = cohort(&world, 8, TTL);
    let first = acquire(&world, &me);
    let (held, lost, token) = (first.held(), first.lost(), first.fencing_token());
    let second = waiter(&world, &me);
    run(&world, ms(30));
    let (before, began) = (served(&world), world.elapsed());
    let released = world.spawn(me.0, first.release());
    let released = finish(&world, &released, ms(10));
    assert_eq!(released, Ok(()));
    let second = finish(&world, &second, ms(10));
    assert_eq!(world.elapsed(), began);
    assert_eq!(served(&world), before);
    assert_eq!(
        second.fencing_token(),
        FencingToken::from_u64(u64::from(token) + 1)
    );
    assert!(second.is_held() && !held.is_held());
    let lost = world.spawn(me.0, lost);
    assert_eq!(finish(&world, &lost, ms(10)), Loss::Released);
    // The lease continues to be extended for the second holder, and is released when that holder drops its guard.
    run(&world, TTL * 3);
    assert!(second.is_held());
    assert_eq!(world.cluster().holders(JOB), [5]);
    drop(second);
    run(&world, ms(100));
    assert_clean(&world, "after the last holder");
}

/// Lets `tasks` tasks of one process take the lock `rounds` times each, and returns the fencing tokens in order.
fn take_turns(world: &World, who: &(ProcessId, Client), tasks: u32, rounds: u32) -> Vec<u64> {
    let tokens = Rc::new(RefCell::new(Vec::new()));
    let task = |_| {
        let lock = who.1.lock(JOB).wait_forever();
        let (sleeper, tokens) = (world.clone(), Rc::clone(&tokens));
        world.spawn(who.0, async move {
            for _ in 0..rounds {
                let guard = lock.acquire().await.unwrap();
                tokens.borrow_mut().push(u64::from(guard.fencing_token()));
                sleeper.sleep(ms(1)).await;
                drop(guard);
            }
        })
    };
    let tasks: Vec<Task<()>> = (0..tasks).map(task).collect();
    for task in &tasks {
        finish(world, task, ms(60_000));
    }
    tokens.take()
}

#[test]
fn lock_is_released_after_max_handoffs() {
    for (handoffs, grants) in [(0, 24), (1, 12), (3, 6), (100, 1)] {
        let world = world(5);
        let me = cohort(&world, handoffs, TTL);
        let tokens = take_turns(&world, &me, 4, 6);
        assert!(
            tokens.windows(2).all(|pair| pair[0] < pair[1]),
            "{tokens:?}"
        );
        // Six commands for each grant and release, plus an allowance for the connection's setup.
        let each = served(&world) / 5;
        assert!(
            each <= 6 * grants + 15,
            "{handoffs}: {each} commands a node"
        );
        run(&world, ms(100));
        assert_clean(&world, "after all turns");
    }
}

#[test]
fn cancel_during_handover_passes_the_lock_on() {
    let world = world(3);
    let me = cohort(&world, 8, TTL);
    let first = acquire(&world, &me);
    let (second, third) = (waiter(&world, &me), waiter(&world, &me));
    run(&world, ms(30));
    drop(first);
    second.cancel();
    let third = finish(&world, &third, ms(10));
    assert!(third.is_held());
    drop(third);
    run(&world, ms(100));
    assert_clean(&world, "after the last holder");
}

#[test]
fn extension_in_flight_at_handover_keeps_the_lock_held() {
    let world = world(3);
    let me = cohort(&world, 8, TTL);
    let first = Rc::new(acquire(&world, &me));
    let second = waiter(&world, &me);
    run(&world, ms(30));
    // An extension is in flight when the lock is handed over.
    let extending = Rc::clone(&first);
    let extended = world.spawn(me.0, async move { extending.extend().await });
    run(&world, Duration::ZERO);
    extended.cancel();
    drop(Rc::try_unwrap(first).unwrap());
    let second = finish(&world, &second, ms(100));
    run(&world, TTL * 2);
    assert!(second.is_held());
}

/// Whether a client with `config` hands its lock directly to its next waiter, whose lock settings are changed by
/// `other`.
fn is_handed_over(
    config: impl Fn(Config) -> Config,
    other: fn(quorumlock::Lock) -> quorumlock::Lock,
) -> bool {
    let world = world(3);
    let me = world.client(config(settings(&world, TTL))).unwrap();
    let first = acquire(&world, &me);
    let lock = other(me.1.lock(JOB).wait_forever());
    let second = world.spawn(me.0, async move { lock.acquire().await.unwrap() });
    run(&world, ms(30));
    let began = world.elapsed();
    drop(first);
    drop(finish(&world, &second, TTL));
    world.elapsed() == began
}

#[test]
fn handover_needs_matching_lock_settings() {
    assert!(is_handed_over(|config| config, |lock| lock));
    assert!(is_handed_over(|config| config, |lock| lock.max_hold(TTL)));
    assert!(!is_handed_over(|config| config, |lock| lock.ttl(TTL / 2)));
    assert!(!is_handed_over(
        |config| config,
        |lock| lock.auto_extend(false)
    ));
    assert!(!is_handed_over(
        |config| config.auto_extend(false),
        |lock| lock
    ));
    assert!(!is_handed_over(
        |config| config.cohort_max_handoffs(0),
        |lock| lock
    ));
    assert!(!is_handed_over(
        |config| config.cohort_max_time(ms(0)),
        |lock| lock
    ));
}

#[test]
fn handover_works_without_fencing() {
    assert!(is_handed_over(|config| config.fencing(false), |lock| lock));
}

#[test]
fn lease_with_failing_extensions_is_not_handed_over() {
    let world = world(3);
    let me = cohort(&world, 8, TTL);
    let first = acquire(&world, &me);
    let second = waiter(&world, &me);
    run(&world, ms(30));
    (0..2).for_each(|node| world.server(node).hang());
    run(&world, TTL * 2 / 3);
    assert!(first.is_held());
    drop(first);
    run(&world, ms(100));
    assert!(!second.has_ended());
    (0..2).for_each(|node| world.server(node).resume());
    assert!(finish(&world, &second, TTL * 4).is_held());
}

#[test]
fn max_hold_restarts_at_each_handover() {
    let world = world(3);
    let config = settings(&world, TTL).max_hold(TTL).cohort_max_time(TTL);
    let me = world.client(config).unwrap();
    let first = acquire(&world, &me);
    let second = waiter(&world, &me);
    run(&world, TTL / 2);
    drop(first);
    let second = finish(&world, &second, ms(10));
    run(&world, TTL - ms(50));
    assert!(second.is_held());
    run(&world, ms(100));
    assert_eq!(second.loss(), Some(Loss::MaxHold));
}

#[test]
fn ticket_keeps_its_fencing_token_after_handover() {
    let world = world(3);
    let me = cohort(&world, 8, TTL);
    let first = acquire(&world, &me);
    let second = waiter(&world, &me);
    run(&world, ms(30));
    drop(first);
    let second = finish(&world, &second, ms(10));
    let token = second.fencing_token();
    let detached = world.spawn(me.0, second.detach());
    let ticket = finish(&world, &detached, ms(100)).unwrap();
    let client = me.1.clone();
    let attached = world.spawn(me.0, async move { client.attach(&ticket).await.unwrap() });
    let adopted = finish(&world, &attached, ms(100));
    assert_eq!(adopted.fencing_token(), token);
    // The client does not know which fencing tokens of an attached lease are unused, so it releases the lease instead
    // of handing it over.
    let third = waiter(&world, &me);
    run(&world, ms(30));
    drop(adopted);
    assert!(finish(&world, &third, TTL).fencing_token() > token);
}

#[support::tier(standard, "is too slow for the quick tier")]
#[test]
fn long_local_handovers_do_not_starve_another_client() {
    for queue in [true, false] {
        let served = served_beside_long_cohorts(queue);
        assert!(served >= 10, "queue = {queue}: {served} of 20");
    }
}

/// A rival waits 20 times for up to a second, while a busy process keeps handing the lock over between its own tasks.
/// Returns how many of the waits succeed.
fn served_beside_long_cohorts(queue: bool) -> u32 {
    let world = world(5);
    // A release reports whether other clients are waiting, and the client remembers that for a limited time. Each
    // series of local handovers here lasts longer than that time.
    let [me, rival] = rivals(&world, ms(400), queue);
    let busy: Vec<Task<()>> = (0..2)
        .map(|_| {
            let (lock, sleeper) = (me.1.lock(JOB).wait_forever(), world.clone());
            world.spawn(me.0, async move {
                loop {
                    let guard = lock.acquire().await.unwrap();
                    sleeper.sleep(ms(5)).await;
                    drop(guard);
                }
            })
        })
        .collect();
    run(&world, ms(500));
    // The busy client learns of the rival at the release that ends one series of handovers, and yields at the next
    // release.
    let mut count = 0;
    for _ in 0..20 {
        if let Ok(guard) = acquiring(&world, &rival, ms(1_000)) {
            count += 1;
            drop(guard);
        }
        run(&world, ms(20));
    }
    busy.into_iter().for_each(Task::cancel);
    count
}

#[test]
fn busy_process_does_not_starve_another_process() {
    assert_served_beside_a_busy_process(ms(1_000), |_, _| {});
}

/// The distant client is notified late of each release, and its request also arrives late. It must still get the lock,
/// although a near client wants it constantly.
#[support::tier(standard, "is too slow for the quick tier")]
#[test]
fn distant_client_is_not_starved_by_a_near_one() {
    assert_served_beside_a_busy_process(ms(3_000), |world, rival| {
        for node in 0..5 {
            world.server(node).latency(ms(1) / 4, ms(1) / 4);
            world.link(rival, node).latency(ms(20), ms(20));
        }
    });
}

fn assert_served_beside_a_busy_process(limit: Duration, prepare: fn(&World, ProcessId)) {
    for queue in [true, false] {
        let longest = longest_wait(queue, prepare);
        assert!(longest < limit, "queue = {queue}: {longest:?}");
    }
}

fn longest_wait(queue: bool, prepare: fn(&World, ProcessId)) -> Duration {
    let world = world(5);
    let [me, rival] = rivals(&world, ms(50), queue);
    prepare(&world, rival.0);
    let busy: Vec<Task<()>> = (0..4)
        .map(|_| {
            let (lock, sleeper) = (me.1.lock(JOB).wait_forever(), world.clone());
            world.spawn(me.0, async move {
                loop {
                    let guard = lock.acquire().await.unwrap();
                    sleeper.sleep(ms(5)).await;
                    drop(guard);
                }
            })
        })
        .collect();
    run(&world, ms(500));
    let mut longest = Duration::ZERO;
    for _ in 0..10 {
        let began = world.elapsed();
        let guard = finish(&world, &waiter(&world, &rival), TTL * 10);
        longest = longest.max(world.elapsed() - began);
        drop(guard);
        run(&world, ms(20));
    }
    busy.into_iter().for_each(Task::cancel);
    longest
}

/// The holder has extended the lease beyond the next holder's TTL. The lease must not be handed over: if the next
/// holder died, the lock would stay blocked for longer than its TTL.
#[test]
fn lease_extended_beyond_its_ttl_is_not_handed_over() {
    let world = world(3);
    let me = world
        .client(settings(&world, TTL).max_ttl(TTL * 4))
        .unwrap();
    let guard = acquire(&world, &me);
    let longer = world.spawn(me.0, async move {
        guard.extend_to(TTL * 4).await.unwrap();
        guard
    });
    let guard = finish(&world, &longer, ms(100));
    let next = waiter(&world, &me);
    run(&world, ms(30));
    drop(guard);
    let next = finish(&world, &next, ms(1_000));
    assert!(next.is_held());
    let left = time_left(&world);
    assert!(left.iter().flatten().all(|left| *left <= TTL), "{left:?}");
}

/// The first holder's `max_hold` ends before the lease's first extension is due.
#[test]
fn next_holder_outlasts_the_previous_max_hold() {
    let world = world(3);
    let config = settings(&world, TTL).extend_every(ms(2_100));
    let me = world.client(config).unwrap();
    let lock = me.1.lock(JOB).max_hold(ms(1_800));
    let first = finish(&world, &world.spawn(me.0, lock.into_future()), TTL).unwrap();
    let second = waiter(&world, &me);
    run(&world, ms(1));
    drop(first);
    let second = finish(&world, &second, ms(1));
    run(&world, TTL * 2);
    assert_eq!(second.loss(), None);
}
