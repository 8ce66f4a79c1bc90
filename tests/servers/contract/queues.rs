//! A queue is never much worse than no queue (P32): a free lock with a live waiter is taken within 2 s, and no kind of
//! lock overtakes the waiters.

use std::time::{Duration, Instant};

use futures::future::join_all;
use quorumlock::{Client, Guard, Lock};
use support::Proxy;
use support::helpers::*;

use super::fixture::{Fixture, TTL, soon};
use crate::order::{
    LONG, await_waiters, config, distant_client, prefix, tcp_urls, through_proxies,
};

const MAX_IDLE: Duration = Duration::from_secs(2);

/// So many waiters that one turn for each would take longer than [`MAX_IDLE`] on every store.
const CROWD: usize = 25;

const PERMITS: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Plain,
    Set,
    Semaphore,
    /// The live client reads, and all others write.
    Shared,
}

impl Kind {
    const ALL: [Kind; 4] = [Kind::Plain, Kind::Set, Kind::Semaphore, Kind::Shared];

    fn of(fixture: &Fixture) -> &'static [Kind] {
        let has_readers = matches!(fixture, Fixture::Redis(_));
        &Kind::ALL[..if has_readers { 4 } else { 3 }]
    }

    fn exclusive(self, client: &Client, case: &str) -> Lock {
        let name = format!("{case}-{self:?}");
        let lock = match self {
            Kind::Plain | Kind::Shared => client.lock(name),
            Kind::Set => client.lock_all([format!("{name}/0"), format!("{name}/1")]),
            Kind::Semaphore => client.semaphore(&name, PERMITS),
        };
        lock.wait(2 * LONG)
    }

    fn live(self, client: &Client, case: &str) -> Lock {
        let lock = self.exclusive(client, case);
        if self == Kind::Shared {
            lock.shared()
        } else {
            lock
        }
    }

    /// The names of the locks in whose queues a waiter stands.
    fn queues(self, case: &str) -> Vec<String> {
        let member = |number| format!("{case}-{self:?}/{number}");
        match self {
            Kind::Plain | Kind::Shared => vec![format!("{case}-{self:?}")],
            Kind::Set => vec![member(0)],
            Kind::Semaphore => (0..PERMITS).map(member).collect(),
        }
    }

    /// Takes the lock, or all permits.
    async fn occupy(self, client: &Client, case: &str) -> Vec<Guard> {
        let mut guards = Vec::new();
        for _ in self.queues(case) {
            guards.push(
                self.exclusive(client, case)
                    .acquire()
                    .await
                    .expect("it is free"),
            );
        }
        guards
    }

    async fn await_waiters(self, observer: &Client, case: &str, count: usize) {
        for name in self.queues(case) {
            await_waiters(observer, &name, count).await;
        }
    }
}

fn client(fixture: &Fixture) -> Client {
    open(config(tcp_urls(fixture), prefix(fixture)))
}

/// Releases the last of `guards`, and returns the time just before.
async fn release_one(guards: &mut Vec<Guard>) -> Instant {
    let (guard, releasing) = (guards.pop().expect("a guard"), Instant::now());
    guard.release().await.expect("in time");
    releasing
}

/// Asserts that `measure`, which gets a new name each time, returns an idle time within the limit. It gets three
/// attempts, because on a busy machine rounds are slow, and waiters then claim longer turns.
async fn assert_taken_in_time(what: &str, measure: impl AsyncFn(&str) -> Duration) {
    let mut idle = Vec::new();
    while idle.last().is_none_or(|idle| *idle > MAX_IDLE) {
        assert!(idle.len() < 3, "{what}: free for {idle:?}");
        idle.push(measure(&format!("{what}-{}", idle.len())).await);
    }
    println!("{what}: free for {idle:?}");
}

/// Lets `count` clients of another process queue for the lock, and then sends that process `signal`.
async fn stopped_waiters(
    fixture: &Fixture,
    kind: Kind,
    case: &str,
    count: usize,
    signal: i32,
) -> Worker {
    let settings = [
        ("WORKER_URLS", &*tcp_urls(fixture).join(" ")),
        ("WORKER_PREFIX", prefix(fixture)),
        ("WORKER_CASE", case),
        ("WORKER_KIND", &(kind as usize).to_string()),
        ("WORKER_CLIENTS", &count.to_string()),
    ];
    let mut worker = Worker::start("contract::queues::child_process_queues", &settings);
    worker.hear("queued", EVENTS_LIMIT);
    worker.signal(signal);
    soon(async || matches!(support::state_of(worker.pid()), Some('T' | 'Z') | None)).await;
    worker
}

#[test]
#[ignore = "runs as a child process of other tests"]
fn child_process_queues() {
    let number = |name| told(name).parse::<usize>().expect("a number");
    let (kind, case) = (Kind::ALL[number("WORKER_KIND")], told("WORKER_CASE"));
    block_on(async {
        let mut waiters = Vec::new();
        for count in 1..=number("WORKER_CLIENTS") {
            let client = open(config(told_urls(), &told("WORKER_PREFIX")));
            waiters.push(tokio::spawn(kind.exclusive(&client, &case).into_future()));
            kind.await_waiters(&client, &case, count).await;
        }
        eprintln!("queued");
        join_all(waiters).await;
    });
}

pub fn lock_is_taken_behind_stopped_waiters(fixture: &Fixture, signal: i32) {
    let (holder, live) = (client(fixture), client(fixture));
    for &kind in Kind::of(fixture) {
        block_on(assert_taken_in_time(
            &format!("{kind:?}-{signal}"),
            async |case: &str| {
                let mut guards = kind.occupy(&holder, case).await;
                let _worker = stopped_waiters(fixture, kind, case, CROWD, signal).await;
                let waiting = tokio::spawn(kind.live(&live, case).into_future());
                tokio::time::sleep(TTL / 5).await;
                let released = release_one(&mut guards).await;
                drop(waiting.await.expect("no panic").expect("its turn"));
                released.elapsed()
            },
        ));
    }
}

/// The wait is just long enough for the caller of a lock or set to yield to the queue.
pub fn call_does_not_time_out_on_a_free_lock(fixture: &Fixture) {
    let (holder, live) = (client(fixture), client(fixture));
    block_on(async {
        live.ready().await.expect("a healthy store");
        for &kind in Kind::of(fixture) {
            let mut guards = kind.occupy(&holder, "late").await;
            let _worker = stopped_waiters(fixture, kind, "late", CROWD, libc::SIGSTOP).await;
            release_one(&mut guards).await;
            tokio::time::sleep(TTL).await;
            let outcome = kind.live(&live, "late").wait(1_100 * MS).acquire().await;
            assert!(outcome.is_ok(), "{kind:?}: {outcome:?}");
        }
    });
}

/// The rounds take so long that some of these waits end during one that goes through the queue.
pub fn distant_call_does_not_time_out_on_a_free_lock(fixture: &Fixture) {
    let (holder, (live, _proxies)) = (client(fixture), distant_client(fixture));
    block_on(async {
        drop(take(&live, "connected").await);
        for wait in [1_100, 1_300, 1_500] {
            let (kind, case) = (Kind::Plain, &format!("distant-{wait}"));
            let mut guards = kind.occupy(&holder, case).await;
            let _worker = stopped_waiters(fixture, kind, case, 6, libc::SIGSTOP).await;
            release_one(&mut guards).await;
            tokio::time::sleep(TTL).await;
            let outcome = kind.live(&live, case).wait(wait * MS).acquire().await;
            assert!(outcome.is_ok(), "{outcome:?}");
        }
    });
}

/// No release announces these permits, and the waiters that would check at their expiry are dead.
pub fn expired_permit_is_taken_behind_dead_waiters(fixture: &Fixture) {
    let (holder, live, kind) = (client(fixture), client(fixture), Kind::Semaphore);
    block_on(assert_taken_in_time("expired", async |case: &str| {
        let mut guards = kind.occupy(&holder, case).await;
        let worker = stopped_waiters(fixture, kind, case, CROWD, libc::SIGSTOP).await;
        let waiting = tokio::spawn(kind.live(&live, case).into_future());
        kind.await_waiters(&holder, case, CROWD + 1).await;
        let left = holder.leave(guards.pop().expect("a guard"), TTL, "").await;
        left.expect("it is held");
        worker.signal(libc::SIGKILL);
        let expires = Instant::now() + TTL + fixture.lag();
        drop(waiting.await.expect("no panic").expect("its turn"));
        expires.elapsed()
    }));
}

/// Each waiter must also have one entry afterwards, and not one for each of its connections.
pub fn lock_is_taken_after_all_waiters_reconnect(fixture: &Fixture) {
    let (holder, (urls, proxies)) = (client(fixture), through_proxies(fixture));
    let clients = [(); 8].map(|()| open(config(urls.clone(), prefix(fixture))));
    for &kind in Kind::of(fixture) {
        block_on(assert_taken_in_time(
            &format!("{kind:?}-reconnect"),
            async |case: &str| {
                let mut guards = kind.occupy(&holder, case).await;
                let waiters = clients.each_ref().map(|client| {
                    let lock = kind.live(client, case);
                    tokio::spawn(async move { lock.acquire().await.map(|_| Instant::now()) })
                });
                kind.await_waiters(&holder, case, clients.len()).await;
                proxies.iter().for_each(Proxy::reset);
                tokio::time::sleep(TTL).await;
                kind.await_waiters(&holder, case, clients.len()).await;
                let mut times = vec![release_one(&mut guards).await];
                for waiter in waiters {
                    times.push(waiter.await.expect("no panic").expect("its turn"));
                }
                times.sort_unstable();
                times
                    .windows(2)
                    .map(|pair| pair[1] - pair[0])
                    .max()
                    .expect("a handover")
            },
        ));
    }
}

/// The first waiter is paused, so the former holder can have the lock again only after that waiter's turn.
pub fn set_and_semaphore_wait_for_the_first_waiters_turn(fixture: &Fixture) {
    let holder = client(fixture);
    for kind in [Kind::Set, Kind::Semaphore] {
        block_on(async {
            let mut guards = kind.occupy(&holder, "again").await;
            let _worker = stopped_waiters(fixture, kind, "again", 1, libc::SIGSTOP).await;
            let released = release_one(&mut guards).await;
            let _guard = kind
                .live(&holder, "again")
                .acquire()
                .await
                .expect("its turn");
            // The shortest turn is 100 ms, and Redis counts it in whole milliseconds.
            assert!(
                released.elapsed() >= 99 * MS,
                "{kind:?}: {:?}",
                released.elapsed()
            );
        });
    }
}
