//! Two clients serve 100 requests a second on 50 names, with 50 ms of work each, while three of five nodes fail.
//!
//! All contenders run at the same time on the same nodes, and get the same requests. A request fails if it cannot
//! begin its work within 5 s. No call is cancelled, since rslock would leave its keys behind.
//!
//! The table counts the requests that arrive during the fault.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::SeqCst};
use std::time::Duration;

use harness::library::TTL;
use harness::rounds::quantile;
use harness::table::{count, header, number};
use harness::{SECOND, sized};
use quorumlock::{Client, Config, RestartGuard};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use rslock::LockManager;
use support::{Cluster, Server};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use crate::chart::{Chart, Line};

const RATE: u32 = 100;
const NAMES: usize = 50;
const WORK: Duration = Duration::from_millis(50);
const PATIENCE: Duration = Duration::from_secs(5);

#[derive(Clone, Copy)]
enum Call {
    FailOpen,
    Run,
    Rslock,
}

const CALLS: [(&str, Call); 3] = [
    ("fail_open().run", Call::FailOpen),
    ("run", Call::Run),
    ("rslock", Call::Rslock),
];

struct Fault {
    name: &'static str,
    begin: fn(&Server),
    end: fn(&Server),
}

/// The plot shows the first one.
const FAULTS: [Fault; 3] = [
    Fault {
        name: "are down",
        begin: Server::kill,
        end: Server::restart,
    },
    Fault {
        name: "hang",
        begin: Server::pause,
        end: Server::resume,
    },
    Fault {
        name: "restart empty",
        begin: Server::restart_empty,
        end: |_| {},
    },
];

struct Service {
    label: &'static str,
    call: Call,
    hosts: [(Client, LockManager); 2],
    /// How many requests work on each name.
    working: [AtomicU32; NAMES],
}

struct Request {
    second: u32,
    latency: Duration,
    is_served: bool,
    /// Whether its work began beside other work on the same name.
    is_duplicate: bool,
}

/// Counts a request as working until its work ends or is cancelled.
struct Working<'a>(&'a AtomicU32);

impl Drop for Working<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, SeqCst);
    }
}

pub fn run() {
    let runtime = harness::runtime();
    let (outage, seconds) = sized((5..15, 20), (1..3, 4));
    header(
        "three of five nodes | call",
        "requests | failed | p99, ms | duplicate work",
    );
    for (index, fault) in FAULTS.iter().enumerate() {
        let servers = Cluster::with(5, |_, server| server.aof(true));
        let start = Instant::now();
        let services = CALLS.map(|(label, call)| {
            runtime.spawn(Service::new(label, call, &servers.urls()).serve(start, seconds))
        });
        for (second, change) in [(outage.start, fault.begin), (outage.end, fault.end)] {
            std::thread::sleep((second * SECOND).saturating_sub(start.elapsed()));
            servers.iter().take(3).for_each(change);
        }
        let mut lines = Vec::new();
        for ((label, _), service) in CALLS.iter().zip(services) {
            let requests = runtime.block_on(service).expect("no panic");
            let during = Vec::from_iter(
                requests
                    .iter()
                    .filter(|request| outage.contains(&request.second)),
            );
            print_row(fault.name, label, &during);
            lines.push(line(label, &requests, seconds));
        }
        if index == 0 && sized(true, false) {
            draw(lines);
        }
    }
    println!("\nThe plot of a full run is in target/service.svg.");
}

impl Service {
    fn new(label: &'static str, call: Call, urls: &[String]) -> Arc<Self> {
        let host = |()| {
            let config = Config::new(urls)
                .wait(PATIENCE)
                .restart_guard(RestartGuard::TrustAof);
            (
                Client::with_config(config).expect("valid settings"),
                LockManager::new(urls.to_vec()),
            )
        };
        Arc::new(Service {
            label,
            call,
            hosts: [(); 2].map(host),
            working: [const { AtomicU32::new(0) }; NAMES],
        })
    }

    async fn serve(self: Arc<Self>, start: Instant, seconds: u32) -> Vec<Request> {
        let (mut random, mut requests) = (StdRng::seed_from_u64(1), JoinSet::new());
        for number in 0..seconds * RATE {
            let arrival = start + number * SECOND / RATE;
            sleep_until(arrival).await;
            let (service, host, name) = (
                Arc::clone(&self),
                random.random_range(0..2),
                random.random_range(0..NAMES),
            );
            requests.spawn(async move {
                let is_duplicate = AtomicBool::new(false);
                let is_served = service.handle(host, name, &is_duplicate).await;
                Request {
                    second: number / RATE,
                    latency: arrival.elapsed(),
                    is_served,
                    is_duplicate: is_duplicate.into_inner(),
                }
            });
        }
        requests.join_all().await
    }

    async fn handle(&self, host: usize, name: usize, is_duplicate: &AtomicBool) -> bool {
        let ((client, manager), key) = (&self.hosts[host], format!("{}-{name}", self.label));
        let work = async {
            is_duplicate.store(self.working[name].fetch_add(1, SeqCst) > 0, SeqCst);
            let _working = Working(&self.working[name]);
            sleep(WORK).await;
        };
        let began = Instant::now();
        match self.call {
            Call::FailOpen => client.lock(key).fail_open().run(|_| work).await.is_ok(),
            Call::Run => client.lock(key).run(|_| work).await.is_ok(),
            // Like the others, it goes on trying for as long as the request lasts. `lock` pauses between its tries.
            Call::Rslock => loop {
                if let Ok(lock) = manager.lock(key.as_bytes(), TTL).await {
                    work.await;
                    manager.unlock(&lock).await;
                    break true;
                }
                if began.elapsed() >= PATIENCE {
                    break false;
                }
            },
        }
    }
}

fn print_row(fault: &str, label: &str, requests: &[&Request]) {
    let failed = requests.iter().filter(|request| !request.is_served).count();
    let duplicates = requests
        .iter()
        .filter(|request| request.is_duplicate)
        .count();
    let latencies = requests
        .iter()
        .map(|request| request.latency.as_secs_f64() * 1e3);
    let p99 = number(quantile(latencies, 0.99));
    println!(
        "| {fault} | `{label}` | {} | {} | {p99} | {duplicates} |",
        count(requests.len()),
        count(failed)
    );
}

fn line(label: &str, requests: &[Request], seconds: u32) -> Line {
    let point = |second: u32| {
        let is_prompt = |request: &&Request| {
            request.second == second && request.is_served && request.latency < SECOND
        };
        (
            f64::from(second) + 0.5,
            requests.iter().filter(is_prompt).count() as f64,
        )
    };
    Line {
        name: label.to_owned(),
        points: (0..seconds).map(point).collect(),
    }
}

fn draw(lines: Vec<Line>) {
    let chart = Chart {
        title: "A service with 100 requests a second. Three of five nodes are down from 5 s to 15 s.",
        x: "arrival of the request, in seconds",
        y: "requests served within 1 s",
        lines,
    };
    std::fs::write("target/service.svg", chart.draw()).expect("the plot is written");
}
