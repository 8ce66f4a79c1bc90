//! The memory that a waiting task uses, including the memory that Tokio allocates for the task.

use harness::library::{Library, TIMEOUT};
use harness::measure::resident;
use harness::{SECOND, runtime, sized};
use support::Cluster;
use tokio::time::sleep;

pub fn run(library: Library) {
    let (servers, tasks) = (Cluster::start(5), sized(10_000, 500));
    runtime().block_on(async {
        let (holder, mut guards) = (crate::client(&servers.urls()), Vec::new());
        for lock in 0..tasks {
            let guard = holder.lock(format!("held:{lock}")).acquire().await;
            guards.push(guard.expect("a free lock"));
        }
        // The client's thread, connections and buffers exist before memory is counted.
        let waiter = library.connect(&servers.urls(), TIMEOUT).await;
        let kibibytes_each = async |locks: u32| {
            let before = resident();
            for task in 0..tasks {
                waiter.spawn_waiter(format!("held:{}", task % locks));
                // The tasks start gradually, so that the temporary memory of a burst is not counted.
                if task % 100 == 99 {
                    sleep(SECOND / 50).await;
                }
            }
            sleep(SECOND * sized(3, 0)).await;
            resident().saturating_sub(before) as f64 / 1024.0 / f64::from(tasks)
        };
        let (own, common) = (kibibytes_each(tasks).await, kibibytes_each(1).await);
        println!(
            "| memory of a waiting task, {library} | {common:.1} KiB on a common lock, {own:.1} KiB on a lock of its own |"
        );
    });
}
