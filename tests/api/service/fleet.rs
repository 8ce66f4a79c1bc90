//! Hosts that run one job on tokio's paused clock, and the record of their runs. The clock starts at midnight.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorumlock::testing::{Cluster, Node};
use quorumlock::{Client, Job, Lock};
use tokio::time::{Instant, sleep, sleep_until};

use super::log::Log;
use super::{MINUTE, SECOND};

/// For the nth run of all hosts, counted from 1: how long it takes, and whether it succeeds.
pub type Plan = fn(usize) -> (Duration, bool);

pub const SHORT: Plan = |_| (5 * SECOND, true);
pub const LONG: Plan = |_| (5 * MINUTE, true);

#[derive(Clone)]
pub struct Fleet {
    pub cluster: Cluster,
    pub log: Log,
    midnight: Instant,
    period: Duration,
    plan: Plan,
    runs: Arc<Mutex<Runs>>,
}

#[derive(Default)]
struct Runs {
    /// The second at which each run has started, and its host.
    starts: Vec<(u64, Client)>,
    /// The second at which each successful run has ended.
    successes: Vec<u64>,
}

impl Fleet {
    /// Three nodes, and no host yet.
    pub fn new(period: Duration, plan: Plan) -> Fleet {
        Fleet {
            cluster: Cluster::with_tokio_clock(3),
            log: Log::start(),
            midnight: Instant::now(),
            period,
            plan,
            runs: Arc::default(),
        }
    }

    pub fn start(&self, hosts: usize) -> Vec<Client> {
        self.start_with(hosts, |lock| lock)
    }

    /// Starts hosts whose lock has further settings.
    pub fn start_with(&self, hosts: usize, change: fn(Lock) -> Lock) -> Vec<Client> {
        let start = |_| {
            let client = self.cluster.client();
            let job = change(client.lock("job")).once_per(self.period);
            let (fleet, host) = (self.clone(), client.clone());
            tokio::spawn(job.run_forever(async move |_held| fleet.work(&host).await));
            client
        };
        (0..hosts).map(start).collect()
    }

    pub fn job(&self, host: &Client) -> Job {
        host.lock("job").once_per(self.period)
    }

    /// One run, which follows the plan.
    pub async fn work(&self, host: &Client) -> anyhow::Result<()> {
        let start = (self.now(), host.clone());
        self.runs.lock().unwrap().starts.push(start);
        let (length, succeeds) = (self.plan)(self.starts().len());
        sleep(length).await;
        anyhow::ensure!(succeeds, "disk full");
        self.runs.lock().unwrap().successes.push(self.now());
        Ok(())
    }

    /// The seconds since midnight.
    pub fn now(&self) -> u64 {
        self.midnight.elapsed().as_secs()
    }

    pub async fn until(&self, time: Duration) {
        sleep_until(self.midnight + time).await;
    }

    pub fn on_all_nodes(&self, action: impl Fn(&Node)) {
        self.cluster.nodes().iter().for_each(action);
    }

    pub async fn hang_nodes_for(&self, span: Duration) {
        self.on_all_nodes(Node::hang);
        sleep(span).await;
        self.on_all_nodes(Node::resume);
    }

    pub fn starts(&self) -> Vec<u64> {
        let runs = self.runs.lock().unwrap();
        runs.starts.iter().map(|(second, _)| *second).collect()
    }

    pub fn successes(&self) -> Vec<u64> {
        self.runs.lock().unwrap().successes.clone()
    }

    /// The host of the latest run.
    pub fn runner(&self) -> Client {
        self.runs.lock().unwrap().starts.last().unwrap().1.clone()
    }
}
