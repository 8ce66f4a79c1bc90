//! What a job's timer costs the nodes.

use std::time::Duration;

use quorumlock::testing::world::World;
use quorumlock::{Held, Lock};

use crate::common::{JOB, acquire, connected, finish, ms, run, served, settings};

const TTL: Duration = ms(10_000);
const HOUR: Duration = Duration::from_hours(1);

async fn work(_held: Held) -> Result<(), &'static str> {
    Ok(())
}

/// The commands that one node executes in two minutes, while a client holds the lock and another makes `call`.
fn cost<F: Future + 'static>(has_queue: bool, call: impl FnOnce(Lock) -> F) -> u64 {
    let world = World::new(1, 3, false);
    let config = settings(&world, TTL).queue(has_queue);
    let [holder, other] = [(); 2].map(|()| connected(&world, config.clone()));
    // A timer joins the current tick only if the job has a mark.
    let earlier = holder.1.lock(JOB).once_for(std::time::UNIX_EPOCH + HOUR);
    let earlier = world.spawn(holder.0, earlier.run(work));
    finish(&world, &earlier, TTL).unwrap().unwrap();
    run(&world, HOUR);
    let _guard = acquire(&world, &holder);
    let call = world.spawn(other.0, call(other.1.lock(JOB)));
    run(&world, TTL);
    let before = served(&world);
    run(&world, 12 * TTL);
    assert!(!call.has_ended());
    (served(&world) - before) / 3
}

#[test]
fn standby_costs_no_more_than_a_waiter() {
    for has_queue in [true, false] {
        let nobody = cost(has_queue, |_lock| std::future::pending::<()>());
        let waiter = cost(has_queue, |lock| lock.wait(HOUR).acquire());
        let standby = cost(has_queue, |lock| lock.once_per(HOUR).run_forever(work));
        let costs = format!("{nobody}, {waiter} and {standby}");
        assert!(nobody < standby, "the timer does not stand by: {costs}");
        // The pauses of both are random.
        assert!(standby <= waiter + waiter / 10, "{costs}");
    }
}

#[test]
fn timers_send_nothing_between_ticks() {
    let world = World::new(1, 3, false);
    let (process, client) = connected(&world, settings(&world, TTL));
    for number in 0..20 {
        let job = client.lock(format!("job/{number}")).once_per(HOUR);
        drop(world.spawn(process, job.run_forever(work)));
    }
    run(&world, HOUR + 30 * TTL);
    let status = finish(
        &world,
        &world.spawn(process, async move { client.status("job/19").await }),
        TTL,
    );
    assert!(status.unwrap().last_run.is_some());
    run(&world, 30 * TTL);
    let before = served(&world);
    run(&world, HOUR / 2);
    assert_eq!(served(&world), before);
}
