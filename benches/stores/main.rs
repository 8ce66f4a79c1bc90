//! quorumlock beside each store's usual client, on the same servers: acquire and release pairs with 1 and
//! 64 tasks, and handovers between 4 clients. Then the queue, with 2 and 64 clients. The servers sync their logs to disk.
//!
//! ```text
//! scripts/bench stores            all stores
//! scripts/bench stores --quick    with fewer rounds
//! scripts/bench queues            only the queues, in about two minutes
//! QUORUMLOCK_BENCH_STORE=zookeeper scripts/bench stores
//! ```
//!
//! Ratios are to the first line of each table. The CPU column counts this process only, so it leaves out
//! the clients that run in processes of their own.

use std::time::{Duration, Instant};

use futures::future::join_all;
use support::bench::{Contender, Plan, interleave, is_measured, patient_client, setting};

mod etcd;
mod etcd_bare;
mod postgres;
mod postgres_bare;
mod queues;
mod zookeeper;

/// Which locks the tasks take.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Names {
    /// The tasks share a client, and each takes one free lock again and again.
    Own,
    /// The tasks share a client, and every lock has a new name.
    Fresh,
    /// Each task has a client of its own, and all want one lock.
    Shared,
}

impl Names {
    fn name(self, prefix: &str, task: usize, turn: usize) -> String {
        match self {
            Names::Own => format!("{prefix}:{task}"),
            Names::Fresh => format!("{prefix}:{task}:{turn}"),
            Names::Shared => prefix.to_owned(),
        }
    }
}

const CLIENTS: usize = 4;

const SCENARIOS: [(&str, Names, usize); 4] = [
    ("a free lock", Names::Own, 1),
    ("free locks with new names", Names::Fresh, 1),
    ("free locks", Names::Own, 64),
    ("handovers", Names::Shared, CLIENTS),
];

/// The latency of each operation, and the number of failures.
type Tally = (Vec<Duration>, usize);

/// Takes locks, given the number of tasks, the prefix of the locks' names, and the deadline.
type Work = Box<dyn Fn(usize, &str, Instant) -> Tally + Send + Sync>;

fn sum(tallies: impl IntoIterator<Item = Tally>) -> Tally {
    let (latencies, failures): (Vec<_>, Vec<usize>) = tallies.into_iter().unzip();
    (latencies.concat(), failures.iter().sum())
}

/// Repeats `operation`, which gets the number of its turn, until `end` and at least once.
async fn repeat(end: Instant, mut operation: impl AsyncFnMut(usize) -> bool) -> Tally {
    let (mut latencies, mut failures) = (Vec::new(), 0);
    while latencies.is_empty() || Instant::now() < end {
        let begin = Instant::now();
        failures += usize::from(!operation(latencies.len()).await);
        latencies.push(begin.elapsed());
    }
    (latencies, failures)
}

fn library(urls: &[String], names: Names) -> Contender {
    let count = if names == Names::Shared { CLIENTS } else { 1 };
    let clients: Vec<_> = (0..count).map(|_| patient_client(urls)).collect();
    Contender::whole("quorumlock", move |tasks, prefix, end| {
        let clients = &clients;
        let task = |task: usize| {
            repeat(end, async move |turn| {
                let lock = clients[task % count].lock(names.name(prefix, task, turn));
                match lock.wait(Duration::from_secs(60)).acquire().await {
                    Ok(guard) => guard.release().await.is_ok(),
                    Err(_) => false,
                }
            })
        };
        sum(futures::executor::block_on(join_all((0..tasks).map(task))))
    })
}

/// Runs every scenario with the contenders that `contenders` makes for it.
fn compare(store: &str, contenders: impl Fn(Names) -> Vec<Contender>) {
    if std::env::var_os("QUORUMLOCK_BENCH_QUEUES_ONLY").is_some() {
        return;
    }
    let runtime = support::bench::runtime();
    for (title, names, tasks) in SCENARIOS {
        let plan = Plan {
            tasks,
            rounds: setting("QUORUMLOCK_BENCH_ROUNDS", 15, 1),
            slice: Duration::from_millis(if is_measured() { 400 } else { 20 }),
        };
        let report = runtime.block_on(interleave(plan, &contenders(names)));
        println!("{store}, {title}: {report}");
    }
}

fn main() {
    let stores: [(&str, fn()); 3] = [
        ("postgres", postgres::run),
        ("etcd", etcd::run),
        ("zookeeper", zookeeper::run),
    ];
    support::bench::run_chosen_stores(&stores);
}
