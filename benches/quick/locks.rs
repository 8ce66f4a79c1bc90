//! The cases. Each starts its own nodes, uses the default settings, and measures for 3 to 8 s. An item is one lock.

use std::cell::Cell;
use std::time::Duration;

use divan::Bencher;
use divan::counter::ItemsCount;
use quorumlock::{Client, Guard, Lock};
use support::Cluster;
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;

/// One task acquires and releases a lock.
#[divan::bench(min_time = 3, max_time = 8)]
fn free_lock(bencher: Bencher<'_, '_>) {
    one_task(bencher, 0);
}

#[divan::bench(min_time = 3, max_time = 8)]
fn free_lock_one_node_down(bencher: Bencher<'_, '_>) {
    one_task(bencher, 1);
}

/// 64 tasks share a client, and each acquires and releases a lock of its own 20 times.
#[divan::bench(min_time = 3, max_time = 8)]
fn free_locks_64_tasks(bencher: Bencher<'_, '_>) {
    const TASKS: usize = 64;
    const CYCLES: usize = 20;
    let (nodes, runtime) = start();
    let client = runtime.block_on(connect(&nodes));
    let task = |number| {
        let lock = client.lock(format!("job/{number}"));
        async move {
            for _ in 0..CYCLES {
                cycle(&lock).await;
            }
        }
    };
    let all = async || JoinSet::from_iter((0..TASKS).map(task)).join_all().await;
    bencher
        .counter(ItemsCount::new(TASKS * CYCLES))
        .bench_local(|| runtime.block_on(all()));
}

/// The time from a release until a waiter of another client has the lock. A sample is a single handover, because the
/// next one can be prepared only afterwards.
#[divan::bench(min_time = 3, max_time = 8, sample_size = 1)]
fn handover(bencher: Bencher<'_, '_>) {
    let (nodes, runtime) = start();
    let clients = [(); 2].map(|()| runtime.block_on(connect(&nodes)));
    let holder = Cell::new(Some(runtime.block_on(acquire(&clients[1].lock("job")))));
    let mut turns = clients.iter().cycle();
    let queue_waiter = || {
        let client = turns.next().expect("the turns never end");
        let lock = client.lock("job");
        let waiter = runtime.spawn(async move { acquire(&lock).await });
        // The waiter needs a few round trips to find the lock held, and to join the queue.
        runtime.block_on(async { tokio::time::sleep(Duration::from_millis(10)).await });
        waiter
    };
    bencher
        .with_inputs(queue_waiter)
        .bench_local_values(|waiter| {
            drop(holder.take());
            holder.set(Some(runtime.block_on(waiter).expect("the waiter's lock")));
        });
}

fn one_task(bencher: Bencher<'_, '_>, nodes_down: usize) {
    let (nodes, runtime) = start();
    let lock = runtime.block_on(connect(&nodes)).lock("job");
    (0..nodes_down).for_each(|index| nodes[index].kill());
    bencher
        .counter(ItemsCount::new(1_usize))
        .bench_local(|| runtime.block_on(cycle(&lock)));
}

fn start() -> (Cluster, Runtime) {
    let runtime = Builder::new_current_thread().enable_time().build();
    (Cluster::start(5), runtime.expect("a runtime"))
}

/// Returns a client that has connected and taken its first lock.
async fn connect(nodes: &Cluster) -> Client {
    let client = Client::open(nodes.urls()).expect("valid URLs");
    cycle(&client.lock("warm-up")).await;
    client
}

async fn acquire(lock: &Lock) -> Guard {
    lock.acquire().await.expect("a majority grants the lock")
}

async fn cycle(lock: &Lock) {
    let released = acquire(lock).await.release().await;
    released.expect("a majority confirms the release");
}
