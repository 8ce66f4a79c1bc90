//! Locks stay extended while the caller's runtime, the log or the metrics recorder is blocked, or a caller is starved.
//!
//! The test with a blocked runtime runs once, or 50 times in the full tier.

use std::future::Future;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

#[cfg(feature = "metrics")]
use metrics::{Key, KeyName, Metadata, SharedString, Unit};
use quorumlock::{Client, Guard};
use tokio::runtime::Builder;
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};

use support::helpers::*;
use support::*;

const TTL: Duration = Duration::from_secs(2);

/// Keeps a core busy for `span`, like CPU-bound work that never yields.
fn spin(span: Duration) {
    let began = Instant::now();
    while began.elapsed() < span {
        std::hint::spin_loop();
    }
}

struct Scene {
    cluster: Cluster,
    client: Client,
    rival: Client,
}

impl Scene {
    fn new() -> Scene {
        let cluster = Cluster::start(5);
        Scene {
            client: client(&cluster, TTL),
            rival: client(&cluster, TTL),
            cluster,
        }
    }

    /// Holds a lock while `block` stalls a runtime. Meanwhile a rival waits for the lock and must not get it, and a
    /// probe checks that the nodes keep the same owner.
    fn hold_through(&self, block: impl FnOnce(Guard) -> Guard) {
        let guard = block_on(self.client.lock("blocked").acquire()).expect("a lock");
        let probe = self.cluster.probe();
        let token = probe.holder_by_quorum(key("blocked")).expect("a holder");
        let over = AtomicBool::new(false);
        std::thread::scope(|scope| {
            let rival = scope.spawn(|| {
                let lock = self.rival.lock("blocked").wait(4 * TTL);
                let served = block_on(lock.acquire());
                (served, over.load(Ordering::SeqCst))
            });
            let looks = scope.spawn(|| {
                let mut looks = 0;
                while !over.load(Ordering::SeqCst) || looks <= 10 {
                    let holder = probe.holder_by_quorum(key("blocked"));
                    assert_eq!(holder.as_ref(), Some(&token), "after {looks} looks");
                    looks += 1;
                    std::thread::sleep(2 * MS);
                }
            });
            let guard = block(guard);
            over.store(true, Ordering::SeqCst);
            looks.join().expect("ours all the time");
            block_on(guard.release()).expect("released");
            let (served, after) = rival.join().expect("no panic");
            assert!(after, "the rival was served meanwhile");
            block_on(served.expect("served at last").release()).expect("released");
        });
    }
}

/// Asserts that the guard is still held, and that `is_held` and `remaining` return without blocking.
fn look(guard: Guard) -> Guard {
    let began = Instant::now();
    let (held, left) = (guard.is_held(), guard.remaining());
    assert!(began.elapsed() < 10 * MS + SLACK);
    assert!(held && !left.is_zero(), "lost, though its client went on");
    guard
}

#[test]
fn lock_survives_a_blocked_runtime() {
    let scene = Scene::new();
    for _ in 0..pick(1, 50) {
        for span in [TTL / 2, TTL + TTL / 2] {
            scene.hold_through(|guard| {
                let runtime = Builder::new_multi_thread().worker_threads(2).build();
                let runtime = runtime.expect("a runtime");
                // Wait until the first task runs before spawning the second. Otherwise both might be queued on the same
                // worker thread.
                let (began, has_begun) = std::sync::mpsc::channel();
                let idle = runtime.spawn(async move {
                    began.send(()).expect("the test waits for it");
                    spin(span);
                });
                has_begun.recv().expect("it begins");
                let work = runtime.spawn(async move {
                    spin(span);
                    look(guard)
                });
                runtime.block_on(both_of(work, idle))
            });
        }
    }
}

async fn both_of<T>(
    work: impl Future<Output = Result<T, tokio::task::JoinError>>,
    idle: impl Future<Output = Result<(), tokio::task::JoinError>>,
) -> T {
    let (guard, idle) = tokio::join!(work, idle);
    idle.expect("no panic");
    guard.expect("no panic")
}

/// One of five nodes goes down, and the log subscriber blocks forever on the resulting warning. The client must still
/// extend and acquire locks, and report a loss in time.
#[test]
fn blocked_log_subscriber_does_not_stall_the_client() {
    hold_beside("log");
}

#[cfg(feature = "metrics")]
#[test]
fn blocked_metrics_recorder_does_not_stall_the_client() {
    hold_beside("metrics recorder");
}

fn hold_beside(blocked: &str) {
    let cluster = Cluster::start(5);
    let urls = cluster.urls().join(" ");
    let vars = [("WORKER_URLS", &*urls), ("WORKER_BLOCKS", blocked)];
    let mut holder = Worker::start(
        "process::blocked::child_process_holds_a_lock_with_blocked_telemetry",
        &vars,
    );
    holder.hear("held", Duration::from_secs(10));
    cluster[4].kill();
    holder.hear("blocked", Duration::from_secs(10));
    let held = holder.hear("still held ", 4 * TTL);
    assert_eq!(held, "true, and another true");
    cluster.iter().take(4).for_each(Server::pause);
    assert_eq!(holder.hear("lost: ", TTL + SLACK), "Expired");
}

/// Blocks forever, like write(2) on a full pipe.
fn block() -> ! {
    eprintln!("blocked");
    loop {
        std::thread::park();
    }
}

struct Blocked;

impl<S: tracing::Subscriber> Layer<S> for Blocked {
    fn on_event(&self, event: &tracing::Event<'_>, _: Context<'_, S>) {
        if *event.metadata().level() <= tracing::Level::WARN {
            block();
        }
    }
}

#[cfg(feature = "metrics")]
impl metrics::Recorder for Blocked {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, _: &Key, _: &Metadata<'_>) -> metrics::Counter {
        block();
    }

    fn register_gauge(&self, _: &Key, _: &Metadata<'_>) -> metrics::Gauge {
        block();
    }

    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> metrics::Histogram {
        block();
    }
}

#[test]
#[ignore = "runs as a child process of other tests"]
fn child_process_holds_a_lock_with_blocked_telemetry() {
    match &*told("WORKER_BLOCKS") {
        #[cfg(feature = "metrics")]
        "metrics recorder" => metrics::set_global_recorder(Blocked).expect("the first recorder"),
        _ => {
            let log = tracing_subscriber::registry().with(Blocked);
            tracing::subscriber::set_global_default(log).expect("the first subscriber");
        }
    }
    let client = open(settings(told_urls(), TTL));
    block_on(async {
        let guard = take(&client, "job").await;
        eprintln!("held");
        tokio::time::sleep(TTL + TTL / 2).await;
        let other = client.lock("other").wait(100 * MS).acquire().await;
        eprintln!(
            "still held {}, and another {}",
            guard.is_held(),
            other.is_ok()
        );
        eprintln!("lost: {:?}", guard.lost().await);
    });
}

/// A caller with `SCHED_IDLE` priority rarely runs on busy cores, and may be preempted for a long time at any point of
/// a call. It must not delay the client's other callers, its extensions, or its report of a loss.
#[cfg(target_os = "linux")]
#[test]
fn idle_priority_caller_blocks_no_other_caller() {
    let cluster = Cluster::start(5);
    let client = client(&cluster, 2 * TTL);
    let guard = block_on(take(&client, "job"));
    let over = AtomicBool::new(false);
    let _busy = Busy::start();
    let mut slow = Vec::new();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let idle = libc::sched_param { sched_priority: 0 };
            // SAFETY: the call only reads `idle`, and affects only the calling thread.
            let set = unsafe { libc::sched_setscheduler(0, libc::SCHED_IDLE, &idle) };
            assert_eq!(set, 0);
            // The deadline ends this thread even if the test fails.
            let end = Instant::now() + 20 * TTL;
            while !over.load(Ordering::SeqCst) && Instant::now() < end {
                drop(block_on(client.lock("slow").try_acquire()));
            }
        });
        let began = Instant::now();
        while began.elapsed() < 2 * TTL {
            let one = Instant::now();
            let taken = block_on(client.lock("quick").acquire());
            slow.extend(Some(one.elapsed()).filter(|took| *took > TTL / 2 + 300 * MS));
            drop(taken.expect("a free lock"));
        }
        let left = guard.remaining();
        cluster.iter().take(3).for_each(Server::pause);
        let told = block_on(async {
            let began = Instant::now();
            let _ = tokio::time::timeout(4 * TTL + SLACK, guard.lost()).await;
            began.elapsed()
        });
        over.store(true, Ordering::SeqCst);
        assert!(!left.is_zero(), "lost while all nodes answered");
        assert!(told < 2 * TTL + SLACK, "told of the loss after {told:?}");
    });
    // Tolerate one slow call, which a brief pause of the machine may cause.
    assert!(slow.len() < 2, "{slow:?}");
}
