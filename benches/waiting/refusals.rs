//! A client tries a semaphore whose permits another client holds.

use std::time::Instant;

use futures::executor::block_on;
use harness::table::count;
use harness::{SECOND, sized};
use support::Cluster;

use crate::client;

pub fn run() {
    for permits in sized([100, 1_000], [10, 20]) {
        let (servers, tries) = (Cluster::start(5), sized(200, 5));
        // With this TTL, no extension is counted among the commands.
        let [theirs, ours] = [(); 2].map(|()| {
            client(&servers.urls())
                .semaphore("api", permits)
                .ttl(60 * SECOND)
        });
        let take = |_| block_on(theirs.acquire()).expect("a free permit");
        let _guards: Vec<_> = (0..permits).map(take).collect();
        let refuse = || {
            let started = Instant::now();
            assert!(block_on(ours.try_acquire()).is_err_and(|error| error.is_contended()));
            started.elapsed()
        };
        // The first try connects.
        refuse();
        let mut probe = servers[0].probe();
        probe.command(&["CONFIG", "RESETSTAT"]);
        let mut times: Vec<_> = (0..tries).map(|_| refuse()).collect();
        let commands: usize = probe.info("stats")["total_commands_processed"]
            .parse()
            .expect("a number");
        times.sort_unstable();
        println!(
            "| a try of a semaphore whose {} permits are all held | refused in {:.1} ms, with {} commands on each node |",
            count(permits),
            times[tries / 2].as_secs_f64() * 1e3,
            commands / tries,
        );
    }
}
