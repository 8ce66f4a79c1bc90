//! Thousands of tasks of one client that request locks at the same moment.

use std::time::{Duration, Instant};

use quorumlock::{Client, Lock};
use support::bench::{client, cpu_time, is_measured, peak_resident, runtime};
use tokio::task::JoinSet;

use crate::row;

/// Ten tasks compete for each permit, while the same client holds one unrelated lock and repeatedly takes another.
pub fn semaphore(urls: &[String]) {
    let (permits, work) = match is_measured() {
        true => (1_000, Duration::from_secs(1)),
        false => (10, Duration::from_millis(20)),
    };
    let tasks = 10 * permits;
    runtime().block_on(async {
        let client = client(urls);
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
        let what = format!("{tasks} tasks on {permits} permits: time, by that of the work");
        row(what, format!("{took:.2}"), "at most 1.3");
        let megabytes = format!("{} MB", peak_resident() / 1_000_000);
        row("the same: peak memory", megabytes, "under 100 MB");
        row("the same: locks lost", lost, "0");
        let slowest = format!("{slowest:.0?}");
        row("the same: slowest other lock", slowest, "within 50 ms");
    });
}

/// Builds one lock for each task of a crowd of the given size.
type Crowd = fn(&Client, usize) -> Vec<Lock>;

/// Compares the CPU time per grant at a usual number of locks or tasks with the time at ten times that number.
pub fn growth(urls: &[String]) {
    fn names(size: usize) -> impl Iterator<Item = String> {
        (0..size).map(move |part| format!("{size}/{part}"))
    }
    let crowds: [(&str, Crowd); 4] = [
        ("`lock_all` of N locks, 20 tasks", |client, size| {
            vec![client.lock_all(names(size)); 20]
        }),
        ("`lock_all` of 10 locks, 10 N tasks", |client, size| {
            vec![client.lock_all(names(10)); 10 * size]
        }),
        ("`any` of N locks, 10 N tasks", |client, size| {
            vec![Lock::any(names(size).map(|name| client.lock(name))); 10 * size]
        }),
        ("a shared lock, 10 N tasks", |client, size| {
            vec![client.lock("shared").shared(); 10 * size]
        }),
    ];
    let usual = if is_measured() { 100 } else { 2 };
    runtime().block_on(async {
        let client = client(urls);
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
            let what = format!("{what}: CPU per grant, N = {} by {usual}", 10 * usual);
            row(what, format!("{:.2}", costs[1] / costs[0]), "about 1");
        }
    });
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
