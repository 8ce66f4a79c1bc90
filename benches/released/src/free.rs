//! Acquire and release pairs, each on a new name.

use std::time::Duration;

use support::bench::{Contender, PATIENT_TIMEOUT, Plan, interleave, runtime, setting};

use crate::version::{Released, Today, Version};

/// `loads` are numbers of tasks, each with the milliseconds of a slice. The release takes part twice: the ratio between
/// its two lines shows how much of a difference is noise.
pub fn on_loopback(store: &str, urls: &[String], loads: &[(usize, u64)]) {
    let timeout = Some(PATIENT_TIMEOUT);
    let contenders = [
        pair(Released::NAME, Released::open(urls, timeout)),
        pair("released again", Released::open(urls, timeout)),
        pair(Today::NAME, Today::open(urls, timeout)),
    ];
    for &load in loads {
        compare(store, &contenders, load, 61);
    }
}

/// Uses the default node timeouts for TTLs of 10 s and 2 s, since flow control depends on them.
pub fn at_a_distance(store: &str, urls: &[String]) {
    for timeout in [500, 100].map(Duration::from_millis) {
        let contenders = [
            pair(Released::NAME, Released::open(urls, Some(timeout))),
            pair(Today::NAME, Today::open(urls, Some(timeout))),
        ];
        compare(
            &format!("{store}, node_timeout {timeout:?}"),
            &contenders,
            (500, 1000),
            5,
        );
    }
}

fn compare(title: &str, contenders: &[Contender], (tasks, millis): (usize, u64), rounds: usize) {
    let plan = Plan {
        tasks,
        rounds: setting("QUORUMLOCK_BENCH_ROUNDS", rounds, rounds),
        slice: Duration::from_millis(millis),
    };
    println!(
        "{title}: {}",
        runtime().block_on(interleave(plan, contenders))
    );
}

fn pair<V: Version>(name: &str, client: V) -> Contender {
    Contender::new(name, move |key| {
        let client = client.clone();
        async move {
            match client.acquire(key).await {
                Some(guard) => V::release(guard).await,
                None => false,
            }
        }
    })
}
