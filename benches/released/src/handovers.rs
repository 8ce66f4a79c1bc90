//! Clients that take turns on one lock, and hold it for 1 ms.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use support::bench::{PATIENT_TIMEOUT, runtime, setting};
use tokio::task::JoinSet;

use crate::version::{Released, Today, Version};

const WORK: Duration = Duration::from_millis(1);

/// The holds that are measured. Before them, each client has three turns to connect and to prepare its statements.
const HOLDS: usize = 400;

pub fn compare(store: &str, urls: &[String]) {
    let (rounds, runtime) = (setting("QUORUMLOCK_BENCH_ROUNDS", 5, 5), runtime());
    println!("{store}: handovers a second, medians of {rounds} rounds\n");
    println!("| clients | released | today | ratio |\n|---:|---:|---:|---:|");
    for clients in [2, 64] {
        let round = |round: usize| {
            let name = format!("{clients}:{round}");
            let released = || runtime.block_on(rate::<Released>(urls, clients, &name));
            let today = || runtime.block_on(rate::<Today>(urls, clients, &name));
            // The versions take turns at going first.
            let early = round.is_multiple_of(2).then(today);
            let (released, today) = (released(), early.unwrap_or_else(today));
            [released, today, today / released]
        };
        let mut figures: Vec<_> = (0..rounds).map(round).collect();
        let [released, today, ratio] = [0, 1, 2].map(|column| {
            figures.sort_by(|one, other| one[column].total_cmp(&other[column]));
            figures[rounds / 2][column]
        });
        println!("| {clients} | {released:.0} | {today:.0} | {ratio:.2} |");
    }
    println!();
}

/// The clients are new, because on PostgreSQL an idle client that has waited before gets a signal for each handover.
async fn rate<V: Version>(urls: &[String], clients: usize, name: &str) -> f64 {
    let (holds, mut tasks) = (Arc::new(Mutex::new(Vec::new())), JoinSet::new());
    let measured = 3 * clients..3 * clients + HOLDS;
    for number in 0..clients {
        let client = V::open(urls, Some(PATIENT_TIMEOUT));
        let (holds, name) = (Arc::clone(&holds), format!("{}:{name}", V::NAME));
        tasks.spawn(async move {
            while holds.lock().expect("no panic").len() < measured.end {
                let guard = client
                    .acquire(name.clone())
                    .await
                    .expect("a lock on a healthy store");
                holds
                    .lock()
                    .expect("no panic")
                    .push((number, Instant::now()));
                // Tokio's timer would round up to 2 ms.
                std::thread::sleep(WORK);
                assert!(V::release(guard).await, "a release on a healthy store");
            }
            client.close().await;
        });
    }
    tasks.join_all().await;
    let holds = &holds.lock().expect("no panic")[measured];
    let handovers = holds.windows(2).filter(|pair| pair[0].0 != pair[1].0);
    handovers.count() as f64 / (holds[HOLDS - 1].1 - holds[0].1).as_secs_f64()
}
