//! The workloads. Each measurement starts new workers and kills them afterwards, so that no library's background work
//! or unanswered requests slow down the next library.

use std::time::Duration;

use harness::library::new_name;
use harness::measure::{NodeWork, scheduler_totals};
use harness::sized;
use support::{Cluster, Proxy};

use crate::contenders::{BARE, Contender, Language, PLAIN};
use crate::figures::{Figures, contended};
use crate::process::{Answer, Job, Order, Worker, now};

#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Scenario {
    /// This many tasks acquire and release new names.
    Free(usize),
    /// The same on a single node.
    Single(usize),
    /// The tasks of one process compete for one lock.
    Tasks,
    /// Processes with one task each compete for one lock.
    Processes,
    /// Processes compete for one lock, and do other work between their holds.
    Pausing,
    /// One task acquires new names while one node answers 20 ms late.
    Slow,
    /// One task acquires new names while the process of one node is stopped.
    Hung,
}

pub const SCENARIOS: [(&str, Scenario); 11] = [
    ("1", Scenario::Free(1)),
    ("64", Scenario::Free(64)),
    ("1000", Scenario::Free(1_000)),
    ("single-1", Scenario::Single(1)),
    ("single-64", Scenario::Single(64)),
    ("single-1000", Scenario::Single(1_000)),
    ("tasks", Scenario::Tasks),
    ("processes", Scenario::Processes),
    ("pausing", Scenario::Pausing),
    ("slow", Scenario::Slow),
    ("hung", Scenario::Hung),
];

/// The longest time that a worker may take to answer.
const LIMIT: Duration = Duration::from_secs(30);

/// The delay between the request to run and the start, so that all processes start together.
const LEAD_US: u64 = 50_000;

/// The number of tasks or processes that compete for one lock.
const RIVALS: usize = 8;

/// The index of the node that is slow or hangs.
const WORST: usize = 4;

/// How long each rival holds the lock, and how long it pauses before it asks again.
#[derive(Clone, Copy)]
struct Pace {
    hold_us: u64,
    pause_us: u64,
}

/// Without a queue, the previous holder usually wins again.
const TIGHT_LOOP: Pace = Pace {
    hold_us: 1_000,
    pause_us: 0,
};

/// The previous holder is away, so the rate shows how soon a waiter finds the lock free.
const WITH_PAUSES: Pace = Pace {
    hold_us: 10_000,
    pause_us: 30_000,
};

impl Scenario {
    /// How often `contender` runs this scenario.
    pub fn rounds(self, contender: &Contender) -> usize {
        let is_python = contender.language == Language::Python;
        let rounds = match self {
            // Its tasks are threads.
            Self::Free(1_000) | Self::Single(1_000) if is_python => 0,
            // Here the libraries differ by less than the noise between two rounds.
            Self::Free(1 | 64) | Self::Single(_) if !is_python => 21,
            Self::Free(_) | Self::Single(_) => 3,
            _ if [PLAIN, BARE].contains(&contender.name) => 0,
            // A round is short, or has only about a hundred grants.
            Self::Slow | Self::Hung if !contender.is_peer() => 21,
            Self::Pausing if !is_python => 7,
            _ => 3,
        };
        sized(rounds, rounds.min(1))
    }

    pub fn run(self, contender: &Contender, servers: &Cluster) -> Result<Figures, String> {
        await_quiet(servers);
        let mut urls = servers.urls();
        match self {
            Self::Free(tasks) => pairs(start(contender, &urls, tasks)?.0, tasks, servers),
            Self::Single(tasks) => {
                // On one of the five servers, the client would find the records of clients with another node list.
                let server = Cluster::start(1);
                pairs(start(contender, &server.urls(), tasks)?.0, tasks, &server)
            }
            Self::Tasks => compete(contender, &urls, 1, TIGHT_LOOP),
            Self::Processes => compete(contender, &urls, RIVALS, TIGHT_LOOP),
            Self::Pausing => compete(contender, &urls, RIVALS, WITH_PAUSES),
            Self::Slow => {
                let proxy = Proxy::in_front_of(servers[WORST].port());
                urls[WORST] = proxy.url();
                let (worker, _) = start(contender, &urls, 1)?;
                proxy.delay(Duration::from_millis(10));
                pairs(worker, 1, servers)
            }
            Self::Hung => {
                let (worker, _) = start(contender, &urls, 1)?;
                servers[WORST].pause();
                let figures = pairs(worker, 1, servers);
                servers[WORST].resume();
                figures
            }
        }
    }
}

/// Waits until the nodes have worked off the last measurement. A library that returns at a majority leaves requests on
/// the other nodes.
fn await_quiet(servers: &Cluster) {
    let is_quiet = support::eventually(LIMIT, || {
        let before = NodeWork::read(servers);
        // The reading itself is one command.
        NodeWork::read(servers).minus(before).commands < 1.1
    });
    assert!(is_quiet, "the nodes are still busy");
}

/// The library's name and version, as its worker reports them.
pub fn version(contender: &Contender, servers: &Cluster) -> Result<String, String> {
    Ok(start(contender, &servers.urls(), 1)?.1)
}

fn start(contender: &Contender, urls: &[String], tasks: usize) -> Result<(Worker, String), String> {
    let mut worker = spawn(contender, urls, tasks)?;
    let version = await_ready(&mut worker)?;
    Ok((worker, version))
}

fn spawn(contender: &Contender, urls: &[String], tasks: usize) -> Result<Worker, String> {
    let mut worker = Worker::start(contender)?;
    worker.tell(&Order::Connect {
        urls: urls.to_vec(),
        warm_ms: 100,
        tasks,
        key: new_name(),
    })?;
    Ok(worker)
}

fn await_ready(worker: &mut Worker) -> Result<String, String> {
    match worker.answer(LIMIT)? {
        Answer::Ready { ready } => Ok(ready),
        other => Err(format!("unexpected: {other:?}")),
    }
}

fn pairs(mut worker: Worker, tasks: usize, servers: &Cluster) -> Result<Figures, String> {
    let pid = worker.pid();
    let totals = || {
        let [client, switches] = scheduler_totals(pid);
        let nodes = servers.iter().filter_map(|server| server.pid());
        [
            client,
            switches,
            nodes.map(|pid| scheduler_totals(pid)[0]).sum(),
        ]
    };
    let before = totals();
    worker.tell(&Order::Run(Job {
        key: new_name(),
        tasks,
        // A measurement must be several times as long as one pair.
        ms: sized(300 + tasks as u64 / 2, 50),
        at: now(),
        shared: false,
        section_us: 0,
        pause_us: 0,
    }))?;
    let (answer, after) = (worker.answer(LIMIT)?, totals());
    let used = |index: usize| after[index] - before[index];
    match answer {
        Answer::Pairs {
            p50,
            pairs,
            failed,
            wall_us,
        } => Ok(Figures::from([
            ("p50", p50 / 1e3),
            ("rate", (pairs - failed) as f64 * 1e6 / wall_us),
            ("failed", failed as f64),
            ("client", used(0) / pairs as f64),
            ("switches", used(1) / pairs as f64),
            ("nodes", used(2) / pairs as f64),
        ])),
        other => Err(format!("unexpected: {other:?}")),
    }
}

fn compete(
    contender: &Contender,
    urls: &[String],
    processes: usize,
    pace: Pace,
) -> Result<Figures, String> {
    let workers: Result<Vec<_>, _> = (0..processes).map(|_| spawn(contender, urls, 1)).collect();
    let mut workers = workers?;
    for worker in &mut workers {
        await_ready(worker)?;
    }
    let job = Job {
        key: new_name(),
        tasks: RIVALS / processes,
        ms: sized(1_500, 300),
        at: now() + LEAD_US,
        shared: true,
        section_us: pace.hold_us,
        pause_us: pace.pause_us,
    };
    for worker in &mut workers {
        worker.tell(&Order::Run(job.clone()))?;
    }
    let (mut seen, mut failures) = (Vec::new(), 0);
    for worker in &mut workers {
        match worker.answer(LIMIT)? {
            Answer::Holds { holds, failed } => {
                seen.push(holds);
                failures += failed;
            }
            other => return Err(format!("unexpected: {other:?}")),
        }
    }
    let mut figures = contended(&seen, job.at, job.ms * 1_000);
    figures.insert("failed", failures as f64);
    Ok(figures)
}
