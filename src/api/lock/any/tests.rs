//! Counts the requests to the engine when many tasks contend for one semaphore.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use crate::testing::world::World;
use crate::{AcquireError, Lock};

const PERMITS: usize = 100;
const TASKS: usize = 1_000;
const WORK: Duration = Duration::from_millis(100);

struct Crowd {
    /// The tasks that got a permit, in the order in which they got it.
    served: Vec<usize>,
    errors: Vec<AcquireError>,
    requests: usize,
    took: Duration,
}

/// Starts all tasks at once, in one client. Each calls `configure` itself, and holds its permit for [`WORK`].
fn crowd(mut configure: impl FnMut(Lock) -> Lock) -> Crowd {
    let world = World::new(1, 3, false);
    let (process, client) = world.client(world.cluster().config()).unwrap();
    let semaphore = client.semaphore("jobs", PERMITS);
    let served = Rc::new(RefCell::new(Vec::new()));
    let spawn = |task| {
        let semaphore = configure(semaphore.clone());
        let (clock, served) = (world.clone(), Rc::clone(&served));
        world.spawn(process, async move {
            let _permit = semaphore.acquire().await?;
            served.borrow_mut().push(task);
            clock.sleep(WORK).await;
            Ok(())
        })
    };
    let tasks: Vec<_> = (0..TASKS).map(spawn).collect();
    let results = tasks.iter().map(|it| world.run_until(it, WORK * 100));
    let errors = results.filter_map(|it| it.unwrap().err()).collect();
    let engine = semaphore.parts()[0].core.engine().unwrap();
    Crowd {
        served: served.take(),
        errors,
        requests: engine.new_waiter().get() as usize,
        took: world.elapsed(),
    }
}

/// 1,000 tasks wait for 100 permits. All must be served without idle permits, using fewer than six requests per task.
/// If every task requested every permit, the client's thread would fall behind and held locks would expire.
#[test]
fn semaphore_serves_many_waiters_with_few_requests() {
    let crowd = crowd(Lock::wait_forever);
    assert_eq!(crowd.served.len(), TASKS);
    assert!(crowd.requests < 6 * TASKS, "{} requests", crowd.requests);
    let work = WORK * (TASKS / PERMITS) as u32;
    assert!(crowd.took < work.mul_f64(1.3), "{:?}", crowd.took);
}

#[test]
fn concurrent_semaphore_tries_send_few_requests() {
    let crowd = crowd(|lock| lock.wait(Duration::ZERO));
    assert_eq!(crowd.served.len(), PERMITS);
    assert!(crowd.requests < 6 * TASKS, "{} requests", crowd.requests);
    let contended = |error| matches!(error, &AcquireError::Contended(_));
    assert!(crowd.errors.iter().all(contended), "{:?}", crowd.errors);
}

#[test]
fn semaphore_timeouts_send_few_requests_and_report_full_wait() {
    let crowd = crowd(|lock| lock.wait(WORK * 5 / 2));
    assert_eq!(crowd.served.len(), 3 * PERMITS);
    assert!(crowd.requests < 6 * TASKS, "{} requests", crowd.requests);
    for error in &crowd.errors {
        assert!(matches!(error, AcquireError::Contended(_)), "{error}");
        assert!(error.attempt().unwrap().waited() >= WORK * 5 / 2, "{error}");
    }
}

#[test]
fn callers_with_their_own_waits_share_one_queue() {
    let mut wait = WORK * 50;
    let crowd = crowd(|lock| {
        wait += Duration::from_nanos(1);
        lock.wait(wait)
    });
    assert_eq!(crowd.served.len(), TASKS);
    assert!(crowd.requests < 6 * TASKS, "{} requests", crowd.requests);
}

#[test]
fn callers_with_their_own_max_hold_share_one_queue() {
    let mut max_hold = WORK * 50;
    let crowd = crowd(|lock| {
        max_hold += Duration::from_millis(1);
        lock.max_hold(max_hold)
    });
    assert_eq!(crowd.served.len(), TASKS);
    assert!(crowd.requests < 6 * TASKS, "{} requests", crowd.requests);
}

/// A service that calls `Client::semaphore` for each request would otherwise keep a record of every permit for each.
#[test]
fn equal_semaphores_share_their_records() {
    let world = World::new(1, 1, false);
    let (_, client) = world.client(world.cluster().config()).unwrap();
    let records = |lock: &Lock| lock.parts().as_ptr();
    client.core().engine().unwrap();
    let first = client.semaphore("jobs", 3);
    assert_eq!(records(&first), records(&client.semaphore("jobs", 3)));
    assert_eq!(client.semaphore("jobs", 4).parts().len(), 4);
    assert_eq!(client.semaphore("mail", 3).resource(), b"mail/0");
}
