//! The nodes' queue of waiting clients (P32, P33): its order, its cost, and waiters or nodes that fail.
//!
//! A client with `queue = false` sends exactly the same requests as version 0.1.0, which has no queue. These tests use
//! it as a "released client".

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use quorumlock::testing::world::{ProcessId, Reset, Restart, Task, World};
use quorumlock::{Client, Guard, LockState, Vote};

use crate::common::{
    JOB, acquire, acquiring, connected, finish, ms, process, run, served, settings, world,
};

type Who = (ProcessId, Client);

/// With this TTL a waiter's periodic check comes only every 10 s, so it cannot hide a missing message.
const TTL: Duration = ms(30_000);

/// How long a lock stays reserved for the client whose turn it is.
const TURN: Duration = ms(100);

/// The time for a release, its notification and a round on the slowest node, with some slack.
const HAND_OVER: Duration = ms(25);

/// The longest time for which a lock may stay free while a live client waits for it.
const MAX_IDLE: Duration = ms(2_000);

fn released_client(world: &World) -> Who {
    connected(world, settings(world, TTL).queue(false))
}

fn queued(world: &World) -> Vec<usize> {
    (0..world.nodes())
        .map(|node| world.server(node).queued(JOB))
        .collect()
}

/// Starts a caller that waits for the lock, and runs the world until the caller has entered the queue.
fn wait(world: &World, who: &Who, shared: bool) -> Task<Guard> {
    let lock = who.1.lock(JOB).wait_forever();
    let lock = if shared { lock.shared() } else { lock };
    let task = world.spawn(who.0, async move { lock.acquire().await.unwrap() });
    run(world, ms(40));
    task
}

/// A held lock, and `count` clients that wait for it in this order.
fn line_up(world: &World, count: usize) -> (Guard, Vec<Who>, Vec<Task<Guard>>) {
    let holder = process(world, TTL);
    let clients: Vec<_> = (0..count).map(|_| process(world, TTL)).collect();
    let guard = acquire(world, &holder);
    let tasks = clients.iter().map(|who| wait(world, who, false)).collect();
    assert_eq!(queued(world), vec![count; world.nodes()]);
    (guard, clients, tasks)
}

/// Releases `guard`, and asserts that `tasks` get the lock in order, each within `limit` after the previous release.
#[track_caller]
fn assert_served_in_order(world: &World, mut guard: Guard, tasks: &[Task<Guard>], limit: Duration) {
    for task in tasks {
        drop(guard);
        guard = finish(world, task, limit);
    }
}

/// Lets each client take the lock for 2 ms again and again, and returns the order of the holders.
fn take_turns(world: &World, clients: &[Who]) -> Rc<RefCell<Vec<usize>>> {
    let order = Rc::new(RefCell::new(Vec::new()));
    for (index, who) in clients.iter().enumerate() {
        let (lock, order, clock) = (
            who.1.lock(JOB).wait_forever(),
            Rc::clone(&order),
            world.clone(),
        );
        drop(world.spawn(who.0, async move {
            loop {
                let guard = lock.acquire().await.unwrap();
                order.borrow_mut().push(index);
                clock.sleep(ms(2)).await;
                drop(guard);
            }
        }));
    }
    order
}

/// The largest number of consecutive holds by other clients that any one client had to wait through. The holds before
/// its first turn and after its last count too.
fn longest_wait(order: &[usize], clients: usize) -> usize {
    let of = |client| order.split(|&it| it == client).map(<[_]>::len).max();
    (0..clients).filter_map(of).max().unwrap()
}

#[test]
fn clients_are_served_in_order_of_arrival() {
    for nodes in [1, 3, 5] {
        let world = world(nodes);
        let (guard, _clients, tasks) = line_up(&world, 8);
        assert_served_in_order(&world, guard, &tasks, HAND_OVER);
        run(&world, ms(20));
        assert_eq!(queued(&world), vec![0; nodes]);
        assert!(world.cluster().holders(JOB).is_empty());
    }
}

#[test]
fn status_counts_the_waiting_clients() {
    let world = world(3);
    let (_guard, clients, mut tasks) = line_up(&world, 3);
    let waiting = || {
        let client = clients[0].1.clone();
        let status = world.spawn(clients[0].0, async move { client.status(JOB).await });
        finish(&world, &status, ms(100)).unwrap().waiting
    };
    assert_eq!(waiting(), Some(3));
    tasks.remove(1).cancel();
    run(&world, ms(20));
    assert_eq!(waiting(), Some(2));
}

#[test]
fn busy_client_goes_to_the_back_after_its_turn() {
    let world = world(5);
    let busy = connected(&world, settings(&world, TTL).cohort_max_time(ms(1)));
    // The busy client's release reserves the lock for `a` in any case. Only the turn after `a` shows whether the busy
    // client went to the back of the queue, so the test also needs `b`.
    let [holder, a, b] = [(); 3].map(|()| process(&world, TTL));
    let guard = acquire(&world, &holder);
    let [first, second, a, b] = [&busy, &busy, &a, &b].map(|who| wait(&world, who, false));
    drop(guard);
    let guard = finish(&world, &first, HAND_OVER);
    // Wait until `cohort_max_time` is over, so that the lock is released on the nodes and not handed to the same
    // client's second caller.
    run(&world, ms(40));
    drop(guard);
    let guard = finish(&world, &a, HAND_OVER);
    // The busy client enters the queue again meanwhile.
    run(&world, ms(40));
    assert_served_in_order(&world, guard, &[b, second], HAND_OVER);
}

#[test]
fn holder_that_reacquires_at_once_goes_to_the_back_of_the_queue() {
    let world = world(5);
    let (holder, other) = (process(&world, TTL), process(&world, TTL));
    let guard = acquire(&world, &holder);
    let waiting = wait(&world, &other, false);
    drop(guard);
    let again = wait(&world, &holder, false);
    assert!(waiting.has_ended() && !again.has_ended());
    assert_served_in_order(&world, waiting.take().unwrap(), &[again], HAND_OVER);
}

#[support::tier(standard, "is too slow for the quick tier")]
#[test]
fn hand_over_costs_the_same_for_any_number_of_clients() {
    let cost = |count: usize| {
        let world = world(5);
        let clients: Vec<_> = (0..count).map(|_| process(&world, TTL)).collect();
        let order = take_turns(&world, &clients);
        run(&world, ms(600));
        let (before, start) = (served(&world), order.take().len());
        run(&world, ms(1_000));
        let order = order.take();
        assert!(start > 0 && order.len() > 60, "{count}: {}", order.len());
        assert_eq!(longest_wait(&order, count), count - 1, "{order:?}");
        (served(&world) - before) as f64 / order.len() as f64
    };
    let (few, many) = (cost(2), cost(24));
    assert!(many <= few * 1.5, "{few} and {many} commands");
}

#[test]
fn waiters_that_died_are_skipped_at_once() {
    let world = world(5);
    let (guard, clients, tasks) = line_up(&world, 5);
    for dead in &clients[..3] {
        world.freeze(dead.0, TTL * 100);
        (0..5).for_each(|node| world.link(dead.0, node).reset(Reset::Before));
    }
    run(&world, ms(20));
    assert_served_in_order(&world, guard, &tasks[3..], HAND_OVER);
}

#[test]
fn dead_waiters_are_swept_while_lock_is_held() {
    let world = world(3);
    let (_guard, clients, _tasks) = line_up(&world, 4);
    for dead in [&clients[0], &clients[2]] {
        world.freeze(dead.0, TTL * 100);
        (0..3).for_each(|node| world.link(dead.0, node).reset(Reset::Before));
    }
    run(&world, ms(2_200));
    assert_eq!(queued(&world), [2; 3]);
}

#[test]
fn paused_first_waiter_is_skipped_and_keeps_its_place() {
    let world = world(5);
    let (guard, clients, tasks) = line_up(&world, 3);
    world.freeze(clients[0].0, ms(300));
    drop(guard);
    let second = finish(&world, &tasks[1], TURN + HAND_OVER);
    run(&world, ms(300));
    drop(second);
    let first = finish(&world, &tasks[0], HAND_OVER);
    assert_served_in_order(&world, first, &tasks[2..], HAND_OVER);
}

/// The release comes at several points between two checks of the live waiters, which must also keep their order.
#[support::tier(standard, "is too slow for the quick tier")]
#[test]
fn lock_is_taken_within_two_seconds_behind_any_number_of_paused_waiters() {
    for (nodes, paused, phase) in [(5, 2, 0), (5, 4, 950), (3, 30, 400), (1, 30, 1_850)] {
        let world = world(nodes);
        let (guard, clients, tasks) = line_up(&world, paused + 3);
        for who in &clients[..paused] {
            world.freeze(who.0, TTL * 100);
        }
        run(&world, ms(phase));
        drop(guard);
        let guard = finish(&world, &tasks[paused], MAX_IDLE);
        assert_served_in_order(&world, guard, &tasks[paused + 1..], HAND_OVER);
    }
}

/// The writer's intent blocks new readers, and outlasts the writer.
#[test]
fn reader_takes_a_free_lock_within_two_seconds_behind_a_paused_writer() {
    let world = world(3);
    let [holder, writer, reader] = [(); 3].map(|()| process(&world, TTL));
    let guard = wait(&world, &holder, true).take().unwrap();
    let _paused = wait(&world, &writer, false);
    let behind = wait(&world, &reader, true);
    world.freeze(writer.0, TTL * 100);
    assert_served_in_order(&world, guard, &[behind], MAX_IDLE);
}

#[test]
fn cancelled_waiter_passes_its_turn_on() {
    for micros in (0..12_000).step_by(750) {
        let world = world(5);
        let (guard, _clients, mut tasks) = line_up(&world, 2);
        drop(guard);
        run(&world, Duration::from_micros(micros));
        let first = tasks.remove(0);
        drop(first.take());
        first.cancel();
        drop(finish(&world, &tasks[0], HAND_OVER));
    }
}

#[test]
fn next_waiter_takes_over_from_a_dead_holder() {
    let world = world(5);
    let ttl = ms(600);
    let clients: Vec<_> = (0..3).map(|_| process(&world, ttl)).collect();
    let guard = acquire(&world, &clients[0]);
    let tasks = [1, 2].map(|index| wait(&world, &clients[index], false));
    drop(guard);
    let _dead = finish(&world, &tasks[0], HAND_OVER);
    world.freeze(clients[1].0, TTL);
    drop(finish(&world, &tasks[1], ttl + HAND_OVER));
}

#[test]
fn queues_that_differ_between_nodes_serve_everybody() {
    let world = world(5);
    let holder = process(&world, TTL);
    let clients: Vec<_> = (0..5).map(|_| process(&world, TTL)).collect();
    let guard = acquire(&world, &holder);
    // Each client misses two different nodes, so that no client stays first on a quorum for long.
    let mut tasks = Vec::new();
    for (index, who) in clients.iter().enumerate() {
        let missed = [index, (index + 1) % 5].map(|node| world.link(who.0, node));
        missed.iter().for_each(|link| link.swallow());
        tasks.push(wait(&world, who, false));
        missed.iter().for_each(|link| link.mend());
    }
    assert_eq!(queued(&world), [3; 5]);
    let mut guard = Some(guard);
    for _ in 0..tasks.len() {
        drop(guard.take());
        run(&world, (TURN + HAND_OVER) * 3);
        guard = tasks.iter().find_map(Task::take);
        assert!(guard.is_some(), "{}", world.log());
    }
}

#[test]
fn order_survives_the_loss_of_a_minority() {
    let world = world(5);
    let (guard, _clients, tasks) = line_up(&world, 4);
    world.server(0).restart(Restart::Empty);
    world.server(1).hang();
    run(&world, ms(100));
    assert_served_in_order(&world, guard, &tasks, HAND_OVER * 2);
}

#[test]
fn waiter_that_missed_its_notification_acquires_after_reconnecting() {
    let world = world(3);
    let (guard, clients, tasks) = line_up(&world, 1);
    world.freeze(clients[0].0, ms(50));
    (0..3).for_each(|node| world.link(clients[0].0, node).reset(Reset::Before));
    run(&world, ms(10));
    assert_served_in_order(&world, guard, &tasks, ms(300));
}

#[test]
fn order_survives_a_flush_of_the_script_cache() {
    let world = world(3);
    let (guard, _clients, tasks) = line_up(&world, 3);
    (0..3).for_each(|node| world.server(node).forget_scripts());
    // The first release by `EVALSHA` fails, and the client sends it again with the script's text.
    assert_served_in_order(&world, guard, &tasks, HAND_OVER * 3);
}

#[test]
fn forced_release_and_deletion_wake_first_waiter() {
    let world = world(5);
    let (_guard, clients, tasks) = line_up(&world, 3);
    let operator = clients[2].1.clone();
    let forced = world.spawn(
        clients[2].0,
        async move { operator.force_release(JOB).await },
    );
    assert!(finish(&world, &forced, ms(100)).unwrap().was_held);
    let first = finish(&world, &tasks[0], HAND_OVER * 2);
    run(&world, TURN * 2);
    (0..5).for_each(|node| world.server(node).delete(JOB));
    assert_served_in_order(&world, first, &tasks[1..], HAND_OVER * 2);
}

#[test]
fn consecutive_readers_are_admitted_together() {
    let world = world(5);
    let clients: Vec<_> = (0..7).map(|_| process(&world, TTL)).collect();
    let guard = acquire(&world, &clients[6]);
    let kinds = [true, true, true, false, true, true]
        .into_iter()
        .enumerate();
    let tasks: Vec<_> = kinds
        .map(|(index, shared)| wait(&world, &clients[index], shared))
        .collect();
    let mut guards = vec![guard];
    for group in [0..3, 3..4, 4..6] {
        guards.clear();
        run(&world, HAND_OVER);
        assert!(
            tasks[group.clone()].iter().all(Task::has_ended),
            "{group:?}\n{}",
            world.log()
        );
        guards.extend(tasks[group.clone()].iter().filter_map(Task::take));
        run(&world, TURN * 3);
        assert!(!tasks[group.end..].iter().any(Task::has_ended), "{group:?}");
    }
}

#[test]
fn semaphore_permits_go_to_clients_in_order_of_arrival() {
    let world = world(3);
    let clients: Vec<_> = (0..7).map(|_| process(&world, TTL)).collect();
    let wait = |who: &Who| {
        let permit = who.1.semaphore("uploads", 3).wait_forever();
        let task = world.spawn(who.0, async move { permit.acquire().await.unwrap() });
        run(&world, ms(100));
        task
    };
    let tasks: Vec<_> = clients.iter().map(wait).collect();
    for (holder, next) in tasks.iter().zip(&tasks[3..]) {
        assert!(!next.has_ended());
        drop(holder.take().unwrap());
        run(&world, HAND_OVER);
        assert!(next.has_ended(), "{}", world.log());
        run(&world, ms(50));
    }
}

/// One client holds every permit, and `count` others wait for one in this order.
fn line_up_for_permits(
    world: &World,
    permits: usize,
    count: usize,
) -> (Vec<Guard>, Vec<Who>, Vec<Task<Guard>>) {
    let ask = |who: &Who| {
        let permit = who.1.semaphore("uploads", permits).wait_forever();
        let task = world.spawn(who.0, async move { permit.acquire().await.unwrap() });
        run(world, ms(100));
        task
    };
    let holder = process(world, TTL);
    let guards = (0..permits).map(|_| ask(&holder).take().unwrap()).collect();
    let clients: Vec<_> = (0..count).map(|_| process(world, TTL)).collect();
    let tasks = clients.iter().map(ask).collect();
    (guards, clients, tasks)
}

/// A client that waits for a permit is in the queue of every permit. Checking each queue every 2 s would put too much
/// load on the nodes, so clients further back must check less often.
#[test]
fn idle_semaphore_waiters_check_less_often_further_back() {
    let world = world(1);
    let (permits, count, seconds) = (8, 12, 32);
    let (mut guards, _clients, tasks) = line_up_for_permits(&world, permits, count);
    run(&world, ms(2_100));
    let before = served(&world);
    run(&world, ms(1_000) * seconds);
    // Each check costs two commands: a script, and a read of the marker key that detects data loss.
    let every_two_seconds = 2 * (permits * count) as u64 * u64::from(seconds) / 2;
    // In between, all waiters but the first send a plain `PTTL` for each permit and second. Without those a permit could
    // stay free for half a minute.
    let peeks = (permits * (count - 1)) as u64 * u64::from(seconds);
    let commands = (served(&world) - before).saturating_sub(peeks);
    assert!(commands * 3 < every_two_seconds, "{commands} commands");
    assert_served_in_order(&world, guards.pop().unwrap(), &tasks, HAND_OVER);
}

#[test]
fn permit_is_taken_within_two_seconds_behind_any_number_of_paused_waiters() {
    let world = world(1);
    let (mut guards, clients, tasks) = line_up_for_permits(&world, 8, 21);
    run(&world, ms(2_100));
    (clients[..20].iter()).for_each(|who| world.freeze(who.0, TTL * 100));
    assert_served_in_order(&world, guards.pop().unwrap(), &tasks[20..], MAX_IDLE);
}

/// The count is that of the commands that a client sends. A round is three of them, and about twelve more inside its
/// script, so the bound leaves no room for more than a few rounds.
#[support::tier(standard, "takes a large sample")]
#[test]
fn semaphore_waiter_costs_as_much_as_a_standby() {
    for permits in [10, 100] {
        let [one, two] = [1, 2].map(|count| {
            let world = world(1);
            let _waiting = line_up_for_permits(&world, permits, count);
            run(&world, ms(30_000));
            let before = served(&world);
            run(&world, ms(120_000));
            (served(&world) - before) / 2
        });
        assert!(two - one <= 90, "{permits} permits: {one}, {two}");
    }
}

#[support::tier(standard, "simulates many minutes")]
#[test]
fn semaphore_standbys_keep_their_order_and_pass_paused_ones() {
    let world = world(3);
    let (mut guards, clients, tasks) = line_up_for_permits(&world, 6, 5);
    run(&world, ms(400_000));
    assert_eq!(world.server(0).queued("uploads/0"), 5);
    clients[..3]
        .iter()
        .for_each(|who| world.freeze(who.0, TTL * 100));
    drop(guards.pop());
    let guard = finish(&world, &tasks[3], MAX_IDLE);
    assert_served_in_order(&world, guard, &tasks[4..], HAND_OVER);
}

#[test]
fn semaphore_standby_takes_over_when_a_permit_expires() {
    for phase in [0, 300, 7_700, 15_000] {
        let world = world(3);
        let [dying, other, standby] = [(); 3].map(|()| process(&world, TTL));
        let _guards = [&dying, &other, &other]
            .into_iter()
            .enumerate()
            .map(|(number, who)| {
                let lock = who.1.lock(format!("uploads/{number}"));
                let task = world.spawn(who.0, async move { lock.acquire().await.unwrap() });
                finish(&world, &task, TURN)
            })
            .collect::<Vec<_>>();
        run(&world, ms(450));
        let permit = standby.1.semaphore("uploads", 3).wait_forever();
        let task = world.spawn(standby.0, async move { permit.acquire().await.unwrap() });
        run(&world, ms(60_000 + phase));
        world.freeze(dying.0, TTL * 100);
        run(&world, HAND_OVER);
        let left = world.server(1).time_left("uploads/0").unwrap();
        drop(finish(&world, &task, left + HAND_OVER));
    }
}

/// The clients keep a quorum throughout, so nothing but their checks can repair the queue.
#[support::tier(standard, "is too slow for the quick tier")]
#[test]
fn semaphore_waiters_regain_lost_places_within_a_minute() {
    let world = world(3);
    let _waiting = line_up_for_permits(&world, 10, 2);
    run(&world, ms(100_000));
    world.server(0).kill();
    run(&world, ms(90_000));
    world.server(0).restart(Restart::Empty);
    // The clients need up to 2 s to reconnect.
    run(&world, ms(63_000));
    for permit in 0..10 {
        assert_eq!(world.server(0).queued(&format!("uploads/{permit}")), 2);
    }
}

/// No connection ends, so only the waiter's peeks show that the node has lost its queues.
#[test]
fn semaphore_waiter_regains_its_places_on_a_flushed_node() {
    let world = world(3);
    let _waiting = line_up_for_permits(&world, 6, 1);
    run(&world, ms(100_000));
    world.server(0).wipe();
    run(&world, ms(63_000));
    for permit in 0..6 {
        assert_eq!(world.server(0).queued(&format!("uploads/{permit}")), 1);
    }
}

fn distant_client(world: &World, rtt: Duration) -> Who {
    let who = process(world, TTL);
    (0..world.nodes()).for_each(|node| world.link(who.0, node).latency(rtt / 2, rtt / 2));
    who
}

/// The reservation for a distant waiter must last until that waiter's request arrives. Otherwise the waiter starves,
/// and each of its unused reservations delays the other clients.
#[test]
fn distant_waiter_is_served_in_its_turn() {
    for (nodes, rtt) in [(1, ms(130)), (3, ms(250))] {
        let world = world(nodes);
        let near: Vec<_> = (0..2).map(|_| process(&world, TTL)).collect();
        let guard = acquire(&world, &near[0]);
        let distant = wait(&world, &distant_client(&world, rtt), false);
        run(&world, rtt * 4);
        let behind = wait(&world, &near[1], false);
        assert_served_in_order(&world, guard, &[distant, behind], rtt * 2);
    }
}

/// A distant reader, a near reader and a writer queue in this order. The near reader could finish, and the writer take
/// the lock, before the distant reader's request arrives. The distant reader must still be served before the writer.
#[test]
fn distant_reader_is_not_overtaken_by_a_writer() {
    let (world, rtt) = (world(3), ms(250));
    let [holder, reader, writer] = [(); 3].map(|()| process(&world, TTL));
    let guard = acquire(&world, &holder);
    let distant = wait(&world, &distant_client(&world, rtt), true);
    run(&world, rtt * 4);
    let lock = reader.1.lock(JOB).shared().wait_forever();
    let near = world.spawn(reader.0, async move { drop(lock.acquire().await.unwrap()) });
    run(&world, ms(40));
    let writer = wait(&world, &writer, false);
    drop(guard);
    let guard = finish(&world, &distant, rtt * 2);
    assert!(near.has_ended());
    assert_served_in_order(&world, guard, &[writer], rtt);
}

#[test]
fn paused_high_latency_waiter_delays_the_queue_by_only_one_turn() {
    let (world, rtt) = (world(3), ms(250));
    let (holder, near) = (process(&world, TTL), process(&world, TTL));
    let (guard, distant) = (acquire(&world, &holder), distant_client(&world, rtt));
    let _paused = wait(&world, &distant, false);
    run(&world, rtt * 4);
    let behind = wait(&world, &near, false);
    world.freeze(distant.0, TTL);
    assert_served_in_order(&world, guard, &[behind], TURN + rtt * 2 + HAND_OVER);
}

/// A release has reserved the lock for a paused waiter. Errors and `status` must report the reservation, and not a
/// shared hold, an ordinary free lock, or a failure of the nodes.
#[test]
fn errors_and_status_show_a_lock_reserved_for_the_next_waiter() {
    for nodes in [1, 3] {
        let world = world(nodes);
        let (process, client) = process(&world, TTL);
        let (guard, clients, _tasks) = line_up(&world, 1);
        world.freeze(clients[0].0, TTL);
        drop(guard);
        run(&world, ms(10));
        let asked = world.spawn(process, async move {
            let lock = client.lock(JOB).wait(Duration::ZERO);
            let error = lock.acquire_unless_held().await.unwrap_err();
            (error, client.status(JOB).await.unwrap())
        });
        let (error, status) = finish(&world, &asked, TURN);
        assert!(error.is_contended(), "{error}");
        let first = &error.attempt().unwrap().votes()[0];
        assert!(matches!(first.vote, Vote::Promised { .. }), "{error}");
        assert!(status.is_reserved() && status.state == LockState::Free);
        for text in [error.to_string(), status.to_string()] {
            assert!(text.contains("reserved for the next waiting"), "{text}");
            assert!(!text.contains("shared"), "{text}");
        }
    }
}

/// The holder releases before its `at_least` time is over, which shortens the keys' expiry to that time. The waiter
/// must wake when the keys expire, and not only at its periodic check.
#[test]
fn waiter_acquires_as_soon_as_the_holders_minimum_hold_time_ends() {
    let minimum = ms(1_000);
    for (holder_queues, waiter_queues) in [(true, true), (true, false), (false, true)] {
        let world = world(3);
        let [holder, waiter] = [holder_queues, waiter_queues]
            .map(|queue| connected(&world, settings(&world, TTL).queue(queue)));
        let lock = holder.1.lock(JOB).at_least(minimum);
        let guard = finish(&world, &world.spawn(holder.0, lock.into_future()), TURN).unwrap();
        let end = world.elapsed() + minimum;
        let waiting = wait(&world, &waiter, false);
        run(&world, ms(300));
        drop(guard);
        drop(finish(&world, &waiting, minimum));
        let late = world.elapsed().abs_diff(end);
        assert!(
            late < HAND_OVER,
            "{holder_queues} {waiter_queues}: {late:?}"
        );
    }
}

#[test]
fn release_by_a_non_queueing_client_wakes_the_queue() {
    for shared in [false, true] {
        let world = world(5);
        let holder = released_client(&world);
        let clients: Vec<_> = (0..3).map(|_| process(&world, TTL)).collect();
        let guard = wait(&world, &holder, shared).take().unwrap();
        let tasks: Vec<_> = clients.iter().map(|who| wait(&world, who, false)).collect();
        assert_eq!(world.server(0).listeners(JOB), 1, "only the first waiter");
        assert_served_in_order(&world, guard, &tasks, HAND_OVER);
    }
}

/// The first waiter subscribes behind a holder outside the queue, and a client that uses the queue becomes the next
/// holder. A release reserves nothing while a client is subscribed, so the waiter must end its subscription.
#[test]
fn turn_is_reserved_again_after_a_non_queueing_holder() {
    let world = world(3);
    let [waiter, successor, latecomer] = [(); 3].map(|()| process(&world, TTL));
    let holder = released_client(&world);
    let guard = acquire(&world, &holder);
    let task = wait(&world, &waiter, false);
    assert_eq!(world.server(0).listeners(JOB), 1);
    world.freeze(waiter.0, 2 * HAND_OVER);
    drop(guard);
    run(&world, HAND_OVER);
    let guard = acquiring(&world, &successor, ms(0)).unwrap();
    run(&world, 4 * HAND_OVER);

    world.freeze(waiter.0, TURN / 2);
    drop(guard);
    run(&world, HAND_OVER);
    let refusal = acquiring(&world, &latecomer, ms(0)).unwrap_err();
    assert!(refusal.is_contended(), "{refusal}");
    drop(finish(&world, &task, TURN));
}

#[support::tier(standard, "takes a large sample")]
#[test]
fn queueing_and_non_queueing_clients_do_not_starve() {
    for &(old, new) in support::pick(&[(1, 6), (6, 1)][..], &[(1, 6), (6, 1), (4, 4)]) {
        let world = world(3);
        let mut clients: Vec<_> = (0..old).map(|_| released_client(&world)).collect();
        clients.extend((0..new).map(|_| process(&world, TTL)));
        let order = take_turns(&world, &clients);
        run(&world, ms(4_000));
        let (order, count) = (order.take(), old + new);
        assert!(order.len() > 150, "{old} and {new}: {}", order.len());
        assert!(
            longest_wait(&order, count) <= 12 * count,
            "{old} and {new}: {order:?}"
        );
    }
}

/// Clients with uneven latencies are paused and cut off at random. While one client is healthy, the lock must keep
/// changing hands, and in the end every client must acquire it.
#[support::tier(standard, "is too slow for the quick tier")]
#[test]
fn free_lock_with_a_live_waiter_is_always_taken() {
    for seed in 0..crate::seeds::count(2, 300) {
        let world = World::new(seed, 3 + 2 * (seed as usize % 2), true);
        let world = crate::seeds::busy_by_seed(world, seed);
        (0..world.nodes()).for_each(|node| world.server(node).latency(ms(1), ms(6)));
        let connect = |_| {
            connected(
                &world,
                settings(&world, ms(1_000)).queue(world.chance(5) > 0),
            )
        };
        let clients: Vec<_> = (0..6).map(connect).collect();
        let order = take_turns(&world, &clients);
        for _ in 0..4 {
            // The first client gets no faults, so there is always one healthy waiter.
            for who in clients[1..].iter().filter(|_| world.chance(2) == 0) {
                run(&world, world.span(ms(0), ms(20)));
                let node = world.chance(world.nodes() as u64) as usize;
                match world.chance(3) {
                    0 => world.link(who.0, node).reset(Reset::After),
                    1 => world.link(who.0, node).silence(),
                    _ => world.freeze(who.0, world.span(ms(50), ms(4_000))),
                }
            }
            order.take();
            // The limit is a paused holder's TTL, plus one check interval, plus a reservation for each paused waiter.
            let limit = world.elapsed() + ms(1_000 + 2_000) + (TURN + HAND_OVER) * 6;
            while order.borrow().len() < 2 {
                assert!(world.elapsed() < limit, "seed {seed}\n{}", world.log());
                run(&world, ms(50));
            }
        }
        order.take();
        let limit = world.elapsed() + ms(10_000);
        while !(0..6).all(|client| order.borrow().contains(&client)) {
            assert!(world.elapsed() < limit, "seed {seed}: {:?}", order.borrow());
            run(&world, ms(100));
        }
        world.end();
    }
}

/// The count is that of the commands that clients send, without those inside scripts.
#[test]
fn standby_sends_little_more_than_its_peeks() {
    let [alone, with_standbys] = [0, 2].map(|count| {
        let world = world(1);
        let _waiting = line_up(&world, count);
        run(&world, ms(120_000));
        let before = served(&world);
        run(&world, ms(60_000));
        served(&world) - before
    });
    assert!(with_standbys - alone <= 2 * 80, "{alone}, {with_standbys}");
}

#[test]
fn standby_takes_over_when_the_lease_expires() {
    for phase in [0, 300, 700, 45_000] {
        let world = world(3);
        let [holder, standby] = [(); 2].map(|()| process(&world, TTL));
        let _guard = acquire(&world, &holder);
        let task = wait(&world, &standby, false);
        run(&world, ms(100_000 + phase));
        world.freeze(holder.0, TTL * 100);
        run(&world, HAND_OVER);
        let left = world.server(1).time_left(JOB).unwrap();
        drop(finish(&world, &task, left + HAND_OVER));
    }
}

#[support::tier(standard, "is too slow for the quick tier")]
#[test]
fn standbys_keep_their_order_and_pass_paused_ones() {
    for (paused, phase) in [(0, 0), (2, 300), (4, 29_900)] {
        let world = world(3);
        let (guard, clients, tasks) = line_up(&world, paused + 3);
        run(&world, ms(200_000 + phase));
        assert_eq!(queued(&world), [paused + 3; 3]);
        for who in &clients[..paused] {
            world.freeze(who.0, TTL * 100);
        }
        drop(guard);
        let guard = finish(&world, &tasks[paused], MAX_IDLE);
        assert_served_in_order(&world, guard, &tasks[paused + 1..], HAND_OVER);
    }
}

/// The lock stays held by a reader, so no peek shows that the writer has gone.
#[test]
fn standby_reader_joins_soon_after_the_writer_dies() {
    let world = world(3);
    let [holder, writer, reader] = [(); 3].map(|()| process(&world, TTL));
    let _guard = wait(&world, &holder, true).take().unwrap();
    let _dead = wait(&world, &writer, false);
    let behind = wait(&world, &reader, true);
    run(&world, ms(100_000));
    world.freeze(writer.0, TTL * 100);
    (0..3).for_each(|node| world.link(writer.0, node).reset(Reset::Before));
    drop(finish(&world, &behind, 2 * MAX_IDLE));
}
