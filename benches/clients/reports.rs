//! What the clients' reports of a missing node cost the other nodes. Each of 1,000 clients holds a lock.

use std::thread::sleep;
use std::time::Instant;

use harness::library::{Library, TIMEOUT, TTL, new_name};
use harness::table::header;
use harness::{SECOND, runtime, sized};
use support::Server;

pub fn run() {
    header(
        "a surviving node",
        "writes, healthy | one node down | ratio | CPU, healthy | one node down | ratio",
    );
    for version in [Library::Today, Library::Released] {
        let [healthy, degraded] = measure(version);
        let cells = |before: f64, after: f64, unit| {
            format!(
                "{before:.1} {unit} | {after:.1} {unit} | {:.2}",
                after / before
            )
        };
        println!(
            "| {version} | {} | {} |",
            cells(healthy.kilobytes, degraded.kilobytes, "kB/s"),
            cells(healthy.cpu_millis, degraded.cpu_millis, "ms/s")
        );
    }
}

struct Work {
    /// Of the append-only file.
    kilobytes: f64,
    cpu_millis: f64,
}

fn measure(version: Library) -> [Work; 2] {
    let options = ["--appendonly", "yes", "--auto-aof-rewrite-percentage", "0"];
    let servers = [(); 3].map(|()| Server::builder().args(options).start());
    let (urls, clients) = (servers.each_ref().map(Server::url), sized(1_000, 10));
    let locks = runtime().block_on(async {
        // The starts are spread, so that the clients' extensions and probes are too.
        let mut starts = tokio::time::interval(SECOND / 100);
        let mut locks = Vec::new();
        for _ in 0..clients {
            starts.tick().await;
            locks.push(
                version
                    .open(&urls, TIMEOUT)
                    .hold(&new_name(), 1, TTL)
                    .await
                    .expect("a lock"),
            );
        }
        locks
    });
    sleep(SECOND * sized(4, 0));
    let healthy = work_a_second(&servers[0]);
    servers[2].kill();
    let degraded = work_a_second(&servers[0]);
    assert!(locks.iter().all(|is_held| is_held()), "a lock was lost");
    [healthy, degraded]
}

fn work_a_second(server: &Server) -> Work {
    let read = || server.patient_probe().info("default");
    let (before, start) = (read(), Instant::now());
    // This covers one period of the holders' own reports.
    sleep(SECOND * sized(27, 4));
    let (after, seconds) = (read(), start.elapsed().as_secs_f64());
    let rate = |field: &str| {
        let [before, after] =
            [&before, &after].map(|info| info[field].parse::<f64>().expect("a number"));
        (after - before) / seconds
    };
    Work {
        kilobytes: rate("aof_current_size") / 1e3,
        cpu_millis: 1e3 * (rate("used_cpu_sys") + rate("used_cpu_user")),
    }
}
