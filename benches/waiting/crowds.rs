//! Thousands of tasks of one client that request locks at the same moment.

use std::time::{Duration, Instant};

use harness::measure::{cpu_time, peak_resident};
use harness::table::count;
use harness::{SECOND, runtime, sized};
use quorumlock::{Client, Lock};
use support::Cluster;
use tokio::task::JoinSet;

use crate::client;

/// Ten tasks compete for each permit, while the same client holds one unrelated lock and repeatedly takes another.
pub fn semaphore() {
    let servers = Cluster::start(5);
    let (permits, work) = sized((1_000, SECOND), (10, SECOND / 50));
    let tasks = 10 * permits;
    runtime().block_on(async {
        let client = client(&servers.urls());
        let held = client.lock("held").acquire().await.expect("a free lock");
        let started = Instant::now();
        let crowd = tokio::spawn(crowd(vec![client.semaphore("jobs", permits); tasks], work));
        let mut slowest = Duration::ZERO;
        while !crowd.is_finished() {
            let asked = Instant::now();
            drop(client.lock("free").acquire().await.expect("a free lock"));
            slowest = slowest.max(asked.elapsed());
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        let took = started.elapsed().as_secs_f64() / (10 * work).as_secs_f64();
        let lost = crowd.await.expect("no panic") + usize::from(!held.is_held());
        println!(
            "| {} tasks on {} permits | {took:.2} times the time of the work, {} MB, {lost} locks lost; other locks served within {} ms |",
            count(tasks), count(permits), peak_resident() / 1_000_000, slowest.as_millis(),
        );
    });
}

/// Builds one lock for each task of a crowd of the given size.
type Crowd = fn(&Client, usize) -> Vec<Lock>;

/// Compares the CPU time per grant at a usual number of locks or tasks with the time at ten times that number.
pub fn growth() {
    fn names(size: usize) -> impl Iterator<Item = String> {
        (0..size).map(move |part| format!("{size}/{part}"))
    }
    let crowds: [(&str, Crowd); 4] = [
        ("larger sets", |client, size| {
            vec![client.lock_all(names(size)); 20]
        }),
        ("more tasks on a set", |client, size| {
            vec![client.lock_all(names(10)); 10 * size]
        }),
        ("`any`", |client, size| {
            vec![Lock::any(names(size).map(|name| client.lock(name))); 10 * size]
        }),
        ("readers", |client, size| {
            vec![client.lock("shared").shared(); 10 * size]
        }),
    ];
    let (servers, usual, mut growth) = (Cluster::start(5), sized(100, 2), Vec::new());
    runtime().block_on(async {
        let client = client(&servers.urls());
        drop(client.lock("warm").acquire().await);
        for (what, locks) in crowds {
            let mut costs = Vec::new();
            for size in [usual, 10 * usual] {
                let (locks, before) = (locks(&client, size), cpu_time());
                assert_eq!(crowd(locks, Duration::ZERO).await, 0, "locks were lost");
                // The number of grants is proportional to `size`, so this quotient is proportional to the cost per
                // grant.
                costs.push((cpu_time() - before).as_secs_f64() / size as f64);
            }
            growth.push(format!("{what} {:.1}", costs[1] / costs[0]));
        }
    });
    println!(
        "| relative CPU time per grant, at ten times the size | {} |",
        growth.join(", ")
    );
}

/// Starts one task for each lock, which holds that lock for `work`. Returns how many tasks lost their lock.
async fn crowd(locks: Vec<Lock>, work: Duration) -> usize {
    let mut tasks = JoinSet::new();
    for lock in locks {
        tasks.spawn(async move {
            let guard = lock.wait_forever().acquire().await.expect("a lock");
            if !work.is_zero() {
                tokio::time::sleep(work).await;
            }
            usize::from(!guard.is_held())
        });
    }
    tasks.join_all().await.into_iter().sum()
}
