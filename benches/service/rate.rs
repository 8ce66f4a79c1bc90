//! The rate of `fail_open().run` beside that of `run`, on healthy nodes.

use std::time::Instant;

use harness::rounds::{interleave, median, ratio};
use harness::table::{header, number};
use harness::{SECOND, sized};
use quorumlock::Client;
use support::Cluster;
use tokio::task::JoinSet;

pub fn run() {
    let (servers, runtime) = (Cluster::start(5), harness::runtime());
    let client = Client::open(servers.urls()).expect("valid URLs");
    header("runs a second", "`run` | `fail_open().run` | ratio");
    for (label, tasks, names) in [
        ("1 task", 1, 1),
        ("64 tasks", 64, 64),
        ("8 tasks on one lock", 8, 1),
    ] {
        let rates = interleave(sized(41, 1), &[false, true], |&fails_open, _| {
            runtime.block_on(measure(&client, fails_open, tasks, names))
        });
        let [plain, open] = [0, 1].map(|index| number(median(rates[index].clone())));
        println!(
            "| {label} | {plain} | {open} | {:.2} |",
            ratio(&rates[1], &rates[0])
        );
    }
}

async fn measure(client: &Client, fails_open: bool, tasks: usize, names: usize) -> f64 {
    let (began, mut workers) = (Instant::now(), JoinSet::new());
    for task in 0..tasks {
        let lock = client.lock(format!("rate-{}", task % names));
        workers.spawn(async move {
            let mut runs = 0.0;
            while began.elapsed() < SECOND / 8 {
                if fails_open {
                    let is_locked = lock.fail_open().run(async |held| held.is_some()).await;
                    assert!(is_locked.expect("a run"));
                } else {
                    lock.run(async |_| ()).await.expect("a run");
                }
                runs += 1.0;
            }
            runs
        });
    }
    workers.join_all().await.iter().sum::<f64>() / began.elapsed().as_secs_f64()
}
