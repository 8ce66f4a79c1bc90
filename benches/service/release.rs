//! The rate of tasks that drop their guards, beside that of tasks that await each release. Every lock has a new name.

use std::time::Instant;

use harness::library::new_name;
use harness::rounds::{interleave, median, ratio};
use harness::table::{header, number};
use harness::{SECOND, sized};
use quorumlock::Client;
use support::Cluster;
use tokio::task::JoinSet;

#[derive(Clone, Copy)]
enum Ending {
    Await,
    Drop,
}

pub fn run() {
    let (servers, runtime) = (Cluster::start(5), harness::runtime());
    header("pairs a second", "`release().await` | `drop` | ratio");
    for (label, tasks) in [("1 task", 1), ("64 tasks", 64)] {
        let rates = interleave(
            sized(21, 1),
            &[Ending::Await, Ending::Drop],
            |&ending, _| runtime.block_on(measure(&servers, ending, tasks)),
        );
        let [awaited, dropped] = [0, 1].map(|index| number(median(rates[index].clone())));
        println!(
            "| {label} | {awaited} | {dropped} | {:.2} |",
            ratio(&rates[1], &rates[0])
        );
    }
}

async fn measure(servers: &Cluster, ending: Ending, tasks: usize) -> f64 {
    let client = Client::open(servers.urls()).expect("valid URLs");
    // The first lock also connects, and loads the scripts.
    client
        .lock(new_name())
        .run(async |_| ())
        .await
        .expect("a first lock");
    let (began, mut workers) = (Instant::now(), JoinSet::new());
    for client in vec![client.clone(); tasks] {
        workers.spawn(async move {
            let mut pairs = 0.0;
            while began.elapsed() < SECOND / 4 {
                let guard = client
                    .lock(new_name())
                    .acquire()
                    .await
                    .expect("a free lock");
                match ending {
                    Ending::Await => guard.release().await.expect("a release"),
                    Ending::Drop => drop(guard),
                }
                pairs += 1.0;
            }
            pairs
        });
    }
    let pairs: f64 = workers.join_all().await.iter().sum();
    // The time includes the releases that still run in the background.
    client.close().await.expect("confirmed releases");
    pairs / began.elapsed().as_secs_f64()
}
