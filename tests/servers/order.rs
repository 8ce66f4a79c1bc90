//! Waiting clients are served in order of arrival (P32), on each store that keeps a queue.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures::future::join_all;
use quorumlock::{Client, Config};
use support::Proxy;
use support::helpers::*;
use tokio::task::JoinHandle;

use crate::contract::fixture::{Fixture, TTL, soon};
use crate::contract::queues;

/// The TTL and session length in these tests. It is long, so that a waiter that is served promptly was served by the
/// queue and not because a lease expired.
pub const LONG: Duration = Duration::from_secs(30);

/// How many attempts a test gets to observe the exact order. On a busy machine a waiter may not be scheduled during its
/// turn, and is then correctly overtaken. Without a queue, only one attempt in 120 would show the order by chance.
const ATTEMPTS: usize = 4;

macro_rules! on_stores {
    ($($(#[$feature:meta])* $store:ident $fixture:expr, $on_tcp:expr;)*) => {$(
        $(#[$feature])*
        mod $store {
            use super::*;

            #[test]
            fn waiters_are_served_in_order_and_stopped_ones_skipped() {
                let fixture = $fixture;
                in_order_of_arrival(&fixture);
                past_a_stopped_waiter(&fixture, libc::SIGSTOP);
                past_a_stopped_waiter(&fixture, libc::SIGKILL);
                new_caller_waits_for_the_first_waiters_turn(&fixture);
            }

            #[test]
            fn set_and_semaphore_wait_for_the_first_waiters_turn() {
                queues::set_and_semaphore_wait_for_the_first_waiters_turn(&$on_tcp);
            }

            #[support::tier(full, "waits for missed turns with each kind of lock")]
            #[test]
            fn lock_is_taken_behind_paused_waiters() {
                queues::lock_is_taken_behind_stopped_waiters(&$on_tcp, libc::SIGSTOP);
            }

            #[support::tier(full, "waits for missed turns with each kind of lock")]
            #[test]
            fn lock_is_taken_behind_dead_waiters() {
                queues::lock_is_taken_behind_stopped_waiters(&$on_tcp, libc::SIGKILL);
            }

            #[support::tier(full, "waits for missed turns with each kind of lock")]
            #[test]
            fn call_does_not_time_out_on_a_free_lock() {
                queues::call_does_not_time_out_on_a_free_lock(&$on_tcp);
            }

            #[support::tier(full, "waits for missed turns with each kind of lock")]
            #[test]
            fn expired_permit_is_taken_behind_dead_waiters() {
                queues::expired_permit_is_taken_behind_dead_waiters(&$on_tcp);
            }

            #[support::tier(full, "waits for missed turns with each kind of lock")]
            #[test]
            fn lock_is_taken_after_all_waiters_reconnect() {
                queues::lock_is_taken_after_all_waiters_reconnect(&$on_tcp);
            }

            #[support::tier(full, "takes many round trips of 250 ms")]
            #[test]
            fn distant_call_does_not_time_out_on_a_free_lock() {
                queues::distant_call_does_not_time_out_on_a_free_lock(&$on_tcp);
            }

            #[support::tier(full, "takes many round trips of 250 ms")]
            #[test]
            fn distant_waiter_keeps_its_turn() {
                super::distant_waiter_keeps_its_turn(&$on_tcp);
            }

            #[support::tier(full, "takes many round trips of 250 ms")]
            #[test]
            fn close_returns_after_leaving_the_queue() {
                close_leaves_the_queue(&$on_tcp);
            }

            #[support::tier(full, "takes hundreds of handovers")]
            #[test]
            fn two_clients_that_drop_their_guards_take_turns() {
                two_clients_take_turns(&$fixture);
            }

            #[support::tier(full, "takes hundreds of handovers")]
            #[test]
            fn queueing_and_non_queueing_clients_all_get_the_lock() {
                inside_and_outside_the_queue(&$fixture);
            }
        }
    )*};
}

on_stores! {
    redis Fixture::redis(3), Fixture::redis(3);
    #[cfg(feature = "postgres")]
    on_postgres Fixture::postgres(), postgres_on_tcp();
    #[cfg(feature = "etcd")]
    on_etcd Fixture::etcd(), Fixture::etcd();
    #[cfg(feature = "zookeeper")]
    on_zookeeper Fixture::zookeeper(), Fixture::zookeeper();
}

/// Starts PostgreSQL on a TCP port, because the test proxy cannot forward to a Unix socket.
#[cfg(feature = "postgres")]
fn postgres_on_tcp() -> Fixture {
    let file = |name| crate::contract::fixture::certificates().join(name);
    let server = support::Postgres::secure(&file("server.pem"), &file("server.key"));
    server.psql(quorumlock::POSTGRES_TABLE);
    Fixture::Postgres(server)
}

pub fn tcp_urls(fixture: &Fixture) -> Vec<String> {
    match fixture {
        #[cfg(feature = "postgres")]
        Fixture::Postgres(server) => {
            let port = server.port();
            vec![format!(
                "postgres://postgres@127.0.0.1:{port}/postgres?sslmode=disable"
            )]
        }
        _ => fixture.urls(),
    }
}

pub fn prefix(fixture: &Fixture) -> &str {
    match fixture {
        #[cfg(feature = "zookeeper")]
        Fixture::Zookeeper(ensemble) => &ensemble.prefix,
        _ => "quorumlock:",
    }
}

pub fn config(urls: Vec<String>, prefix: &str) -> Config {
    patient(urls, LONG).prefix(prefix).node_timeout(3 * TTL)
}

fn client(fixture: &Fixture) -> Client {
    open(config(fixture.urls(), prefix(fixture)))
}

pub async fn await_waiters(observer: &Client, name: &str, count: usize) {
    soon(async || observer.status(name).await.expect("a name").waiting == Some(count)).await;
}

/// The numbers of the clients that have acquired a lock, in order of acquisition.
#[derive(Clone, Default)]
struct Turns(Arc<Mutex<Vec<usize>>>);

impl Turns {
    /// Spawns a task that acquires the lock, records `number`, and releases the lock.
    fn spawn(&self, number: usize, client: &Client, name: &str) -> JoinHandle<()> {
        let (lock, turns) = (client.lock(name).wait(2 * LONG), self.clone());
        tokio::spawn(async move {
            let guard = lock.acquire().await.expect("its turn");
            turns.0.lock().expect("no panic").push(number);
            guard.release().await.expect("in time");
        })
    }

    async fn after(self, tasks: Vec<JoinHandle<()>>) -> Vec<usize> {
        for task in tasks {
            task.await.expect("no panic");
        }
        self.0.lock().expect("no panic").clone()
    }
}

/// Five clients queue behind a holder, and the second of them gives up. The holder releases and at once waits again.
/// The four remaining waiters must be served in order of arrival, and the former holder last.
fn in_order_of_arrival(fixture: &Fixture) {
    let clients: Vec<_> = (0..6).map(|_| client(fixture)).collect();
    let attempt = async |name: &str| {
        let guard = take(&clients[0], name).await;
        let (turns, mut tasks) = (Turns::default(), Vec::new());
        for (number, client) in clients.iter().enumerate().skip(1) {
            tasks.push(turns.spawn(number, client, name));
            await_waiters(&clients[0], name, number).await;
        }
        tasks.remove(1).abort();
        // Ask a client that is itself waiting, to check that its `status` counts its own queue entry too.
        await_waiters(&clients[1], name, 4).await;
        guard.release().await.expect("in time");
        tasks.push(turns.spawn(0, &clients[0], name));
        let order = turns.after(tasks).await;
        await_waiters(&clients[0], name, 0).await;
        order
    };
    expect_order(&[1, 3, 4, 5, 0], attempt);
}

fn expect_order(expected: &[usize], attempt: impl AsyncFn(&str) -> Vec<usize>) {
    let mut seen = Vec::new();
    block_on(async {
        while seen.last().is_none_or(|order| order != expected) {
            assert!(seen.len() < ATTEMPTS, "{seen:?} instead of {expected:?}");
            seen.push(attempt(&format!("order-{}", seen.len())).await);
        }
    });
}

/// The first of two waiters is a separate process, which is stopped or killed by `signal`. The second waiter must still
/// get the lock soon after its release.
fn past_a_stopped_waiter(fixture: &Fixture, signal: i32) {
    let name = format!("stopped-{signal}");
    let (holder, behind) = (client(fixture), client(fixture));
    let guard = block_on(take(&holder, &name));
    let mut worker = start_waiter(fixture, &name);
    block_on(async {
        await_waiters(&holder, &name, 1).await;
        let served = Turns::default().spawn(1, &behind, &name);
        await_waiters(&holder, &name, 2).await;
        worker.signal(signal);
        // The signal takes effect some time after the call.
        soon(async || matches!(support::state_of(worker.pid()), Some('T' | 'Z') | None)).await;
        guard.release().await.expect("in time");
        let released = Instant::now();
        served.await.expect("no panic");
        // The second waiter must not have waited for the first one's queue entry to expire. Entries expire soonest on
        // etcd, and even there at least 7 s were left.
        assert!(released.elapsed() < 6 * TTL, "{:?}", released.elapsed());
        // The stopped waiter's entry has been removed from the queue, so it cannot delay a later waiter.
        await_waiters(&holder, &name, 0).await;
    });
    if signal == libc::SIGSTOP {
        worker.signal(libc::SIGCONT);
        worker.hear("served", LONG);
    }
}

/// The lock is free, but a paused process is first in its queue. A client that has never waited must not overtake it.
fn new_caller_waits_for_the_first_waiters_turn(fixture: &Fixture) {
    let (holder, newcomer) = (client(fixture), client(fixture));
    let guard = block_on(take(&holder, "newcomer"));
    let worker = start_waiter(fixture, "newcomer");
    block_on(async {
        // This also connects the new caller's client.
        await_waiters(&newcomer, "newcomer", 1).await;
        // PostgreSQL shows the entry before the waiter's round has ended. Its last transaction marks the lease.
        #[cfg(feature = "postgres")]
        if let Fixture::Postgres(server) = fixture {
            let marked = "SELECT wanted FROM quorumlock_lease WHERE name LIKE '%{newcomer}'";
            soon(async || server.psql(marked) == "t").await;
        }
        worker.signal(libc::SIGSTOP);
        soon(async || support::state_of(worker.pid()) == Some('T')).await;
        let releasing = Instant::now();
        guard.release().await.expect("in time");
        let guard = newcomer.lock("newcomer").wait(LONG).acquire().await;
        // The shortest turn is 100 ms, and Redis counts it in whole milliseconds.
        assert!(releasing.elapsed() >= 99 * MS, "{:?}", releasing.elapsed());
        guard.expect("its turn").release().await.expect("in time");
    });
}

/// Starts a process that waits for the lock `name`.
fn start_waiter(fixture: &Fixture, name: &str) -> Worker {
    let urls = fixture.urls().join(" ");
    let settings = [
        ("WORKER_URLS", &*urls),
        ("WORKER_PREFIX", prefix(fixture)),
        ("WORKER_LOCK", name),
    ];
    Worker::start("order::child_process_waits_for_the_lock", &settings)
}

#[test]
#[ignore = "runs as a child process of other tests"]
fn child_process_waits_for_the_lock() {
    let client = open(config(told_urls(), &told("WORKER_PREFIX")));
    let lock = client.lock(told("WORKER_LOCK")).wait(2 * LONG);
    let guard = block_on(lock.acquire()).expect("its turn");
    block_on(guard.release()).expect("in time");
    eprintln!("served");
}

/// URLs that lead to the store through proxies, and those proxies.
pub fn through_proxies(fixture: &Fixture) -> (Vec<String>, Vec<Proxy>) {
    let through_proxy = |url: &String| {
        let (_, address) = url.split_once("127.0.0.1:").expect("a loopback URL");
        let port = address.split(['/', '?']).next().expect("a port");
        let proxy = Proxy::in_front_of(port.parse().expect("a number"));
        (
            url.replace(&format!(":{port}"), &format!(":{}", proxy.port())),
            proxy,
        )
    };
    tcp_urls(fixture).iter().map(through_proxy).unzip()
}

/// A client whose round trips take 250 ms, and the proxies that delay them.
pub fn distant_client(fixture: &Fixture) -> (Client, Vec<Proxy>) {
    let (urls, proxies) = through_proxies(fixture);
    proxies.iter().for_each(|proxy| proxy.delay(125 * MS));
    (open(config(urls, prefix(fixture))), proxies)
}

/// A process exits right after `close`, so its entry must be gone by then. The waiter is distant: if `close` did not
/// wait for the reply, the holder would still see the entry.
fn close_leaves_the_queue(fixture: &Fixture) {
    let holder = open(config(tcp_urls(fixture), prefix(fixture)));
    let (waiter, _proxies) = distant_client(fixture);
    block_on(async {
        let _guard = take(&holder, "closing").await;
        let lock = waiter.lock("closing").wait(2 * LONG);
        let waiting = tokio::spawn(async move { lock.acquire().await });
        await_waiters(&holder, "closing", 1).await;
        waiter.close().await.expect("nothing to release");
        let status = holder.status("closing").await.expect("a name");
        assert_eq!(status.waiting, Some(0));
        assert!(waiting.await.expect("no panic").is_err());
    });
}

/// The third of five waiters is 250 ms away, and the two before it release the lock at once.
fn distant_waiter_keeps_its_turn(fixture: &Fixture) {
    let (distant, _proxies) = distant_client(fixture);
    let near = |_| open(config(tcp_urls(fixture), prefix(fixture)));
    let mut clients: Vec<_> = (0..5).map(near).collect();
    clients.insert(3, distant);
    expect_order(&[1, 2, 3, 4, 5], async |name: &str| {
        let guard = take(&clients[0], name).await;
        let (turns, mut tasks) = (Turns::default(), Vec::new());
        for (number, client) in clients.iter().enumerate().skip(1) {
            tasks.push(turns.spawn(number, client, name));
            await_waiters(&clients[0], name, number).await;
        }
        guard.release().await.expect("in time");
        turns.after(tasks).await
    });
}

/// Three clients use the queue, and two wait without it, as clients of version 0.1.1 do. Neither group may starve
/// (P33), so all clients keep competing until each has held the lock ten times.
fn inside_and_outside_the_queue(fixture: &Fixture) {
    let queues = [true, true, true, false, false];
    let clients = queues.map(|queue| open(config(fixture.urls(), prefix(fixture)).queue(queue)));
    let (turns, is_held) = (Mutex::new([0; 5]), AtomicBool::new(false));
    let counts = || *turns.lock().expect("no panic");
    let compete = async |(number, client): (usize, &Client)| {
        while counts().iter().any(|count| *count < 10) {
            assert!(counts().iter().sum::<u32>() < 3000, "{:?}", counts());
            let guard = client.lock("mixed").wait(4 * LONG).acquire().await;
            let guard = guard.expect("its turn");
            assert!(!is_held.swap(true, Relaxed), "two holders");
            tokio::time::sleep(5 * MS).await;
            turns.lock().expect("no panic")[number] += 1;
            is_held.store(false, Relaxed);
            guard.release().await.expect("in time");
        }
    };
    block_on(join_all(clients.iter().enumerate().map(compete)));
    println!("turns: {:?}", counts());
}

/// A client that drops its guard asks again before its release is answered. It must go straight to the queue, and not
/// yield for ever longer to clients outside it, of which there are none.
fn two_clients_take_turns(fixture: &Fixture) {
    // A client that is descheduled before it has entered the queue is rightly overtaken.
    const TOLERATED: usize = 20;
    let mut worst = Vec::new();
    while worst.last().is_none_or(|worst| *worst > TOLERATED) {
        assert!(worst.len() < ATTEMPTS, "overtaken {worst:?} times");
        let holds = AtomicUsize::new(0);
        let compete = async |client: Client| {
            client.ready().await.expect("a healthy store");
            let (lock, mut most) = (client.lock("pair").wait(LONG), 0);
            while let asked @ ..1_000 = holds.load(Relaxed) {
                let _guard = lock.acquire().await.expect("its turn");
                most = most.max(holds.fetch_add(1, Relaxed) - asked);
                tokio::time::sleep(MS).await;
            }
            most
        };
        let both = join_all([client(fixture), client(fixture)].map(compete));
        worst.extend(block_on(both).into_iter().max());
    }
    println!("overtaken {worst:?} times");
}
