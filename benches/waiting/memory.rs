//! The memory that a waiting task uses, including the memory that tokio allocates for the task.

use std::time::Duration;

use support::bench::{client, is_measured, resident, runtime};

use crate::row;

pub fn run(urls: &[String]) {
    let tasks = if is_measured() { 10_000 } else { 100 };
    runtime().block_on(async {
        let (holder, waiter) = (client(urls), client(urls));
        let mut guards = Vec::new();
        for lock in 0..tasks {
            let guard = holder.lock(format!("held:{lock}")).acquire().await;
            guards.push(guard.expect("a free lock"));
        }
        // Take one lock first, so that the client's thread, connections and buffers exist before memory is counted.
        drop(waiter.lock("warm").acquire().await.expect("a free lock"));
        for (what, locks) in [("a lock of its own", tasks), ("the same lock as all", 1)] {
            let before = resident();
            for task in 0..tasks {
                let lock = waiter.lock(format!("held:{}", task % locks)).wait_forever();
                tokio::spawn(async move { drop(lock.acquire().await) });
                // The tasks start gradually, so that the temporary memory of a burst is not counted.
                if task % 100 == 99 {
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
            }
            tokio::time::sleep(Duration::from_secs(if is_measured() { 3 } else { 0 })).await;
            let bytes = resident().saturating_sub(before) / tasks;
            let what = format!("memory of a task that waits for {what}");
            row(what, format!("{bytes} bytes"), "at most 1 KiB");
        }
    });
}
