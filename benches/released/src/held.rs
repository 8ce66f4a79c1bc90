//! One client with default settings that holds many locks on five Redis nodes.

use std::time::{Duration, Instant};

use support::bench::{Servers, quantile, runtime};
use tokio::task::JoinSet;

use crate::version::{Released, Today, Version};

const TASKS: usize = 1_000;

/// The longest time for taking the locks.
const TAKING: Duration = Duration::from_secs(60);

/// Longer than the TTL, so that a lock which is not extended shows as lost.
const HOLDING: Duration = Duration::from_secs(12);

pub fn compare() {
    println!(
        "Redis: {TASKS} tasks take locks for up to {TAKING:?}, and keep them for {HOLDING:?}\n"
    );
    println!("| | wanted | taken | lost | p99 of another lock | refused |");
    println!("|---|{}", "---:|".repeat(5));
    for wanted in [50_000, 2_000_000] {
        runtime().block_on(hold::<Released>(&Servers::start(5).urls(), wanted));
        runtime().block_on(hold::<Today>(&Servers::start(5).urls(), wanted));
    }
    println!();
}

async fn hold<V: Version>(urls: &[String], wanted: usize) {
    let client = V::open(urls, None);
    let guards = take(&client, wanted).await;
    let (start, mut times, mut refused) = (Instant::now(), Vec::new(), 0);
    while start.elapsed() < HOLDING {
        let asked = Instant::now();
        let other = client.acquire(format!("other:{}", times.len())).await;
        times.push(asked.elapsed());
        refused += usize::from(other.is_none());
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let lost = guards.iter().filter(|guard| !V::is_held(guard)).count();
    let (name, taken, p99) = (V::NAME, guards.len(), quantile(&mut times, 0.99));
    println!("| {name} | {wanted} | {taken} | {lost} | {p99:.1?} | {refused} |");
    client.close().await;
}

async fn take<V: Version>(client: &V, wanted: usize) -> Vec<V::Guard> {
    let (end, mut tasks) = (Instant::now() + TAKING, JoinSet::new());
    for task in 0..TASKS {
        let client = client.clone();
        tasks.spawn(async move {
            let mut guards = Vec::new();
            let taking = async {
                for number in 0..wanted / TASKS {
                    guards.extend(client.acquire(format!("{task}:{number}")).await);
                }
            };
            let _ = tokio::time::timeout_at(end.into(), taking).await;
            guards
        });
    }
    tasks.join_all().await.into_iter().flatten().collect()
}
