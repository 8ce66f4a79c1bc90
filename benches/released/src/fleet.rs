//! A fleet with default settings on three small TLS nodes: a common start, a restart of each node, and a stall.
//!
//! Each node has a tenth of a core, so 100 clients stand for 1,000 on whole cores. Both versions run at the same time,
//! each on its own nodes.

use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use support::Server;
use support::bench::{runtime, setting};
use support::helpers::Dice;

use crate::version::{Released, Today, Version};

const SECOND: Duration = Duration::from_secs(1);
/// A node's CPU limit, as in a container: a share of a core, of which it may save up this many seconds.
const CPU_SHARE: f64 = 0.1;
const CPU_BURST: f64 = 0.01;

pub fn compare() {
    let clients = setting("QUORUMLOCK_BENCH_CLIENTS", 100, 100);
    let dir = tempfile::tempdir().expect("a directory");
    let request =
        "req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out cert.pem -subj /CN=127.0.0.1";
    let made = Command::new("openssl")
        .args(request.split(' '))
        .current_dir(&dir)
        .output();
    assert!(made.expect("openssl").status.success(), "no certificate");
    println!("{clients} clients hold a lock each, and try another about every 10 s.");
    println!(
        "Three TLS nodes (RSA 2048) have {CPU_SHARE} cores each. Each event is watched for 30 s after its end.\n"
    );
    println!(
        "| event | | locks lost | held at the end | failed tries | last failure after | busiest node in the last 15 s |"
    );
    println!("|---|---|{}", "---:|".repeat(5));
    thread::scope(|scope| {
        scope.spawn(|| run::<Released>(dir.path(), clients));
        scope.spawn(|| run::<Today>(dir.path(), clients));
    });
}

fn run<V: Version>(certificates: &Path, clients: u64) {
    Fleet::start::<V>(certificates, clients, Duration::ZERO).watch("all start at once");
    let fleet = Fleet::start::<V>(certificates, clients, 15 * SECOND);
    sleep(15 * SECOND);
    fleet.watch("none");
    for (number, node) in (1..).zip(&fleet.nodes) {
        node.server.kill();
        sleep(SECOND);
        node.server.restart_empty();
        fleet.watch(&format!("node {number} restarts"));
        // The rest of the restart delay.
        sleep(38 * SECOND);
    }
    let stall = |on| {
        fleet.nodes[..2]
            .iter()
            .for_each(|node| node.is_stalled.store(on, Relaxed))
    };
    stall(true);
    sleep(3 * SECOND);
    stall(false);
    fleet.watch("two nodes stall for 3 s");
}

/// A server with a CPU limit.
struct Node {
    server: Server,
    is_stalled: AtomicBool,
}

impl Node {
    fn start(certificates: &Path) -> Arc<Self> {
        let [certificate, key] =
            ["cert.pem", "key.pem"].map(|name| certificates.join(name).display().to_string());
        let options = [
            "--tls-cert-file",
            &certificate,
            "--tls-key-file",
            &key,
            "--tls-auth-clients",
            "no",
        ];
        let server = Server::builder().tls().args(options).start();
        let node = Arc::new(Node {
            server,
            is_stalled: AtomicBool::new(false),
        });
        let limited = Arc::downgrade(&node);
        thread::spawn(move || {
            let (mut time, mut used, mut credit) = (Instant::now(), 0.0, 0.0);
            while let Some(node) = limited.upgrade() {
                sleep(Duration::from_millis(5));
                let (Some(pid), Some(total)) = (node.server.pid(), node.cpu_seconds()) else {
                    continue;
                };
                credit = CPU_BURST
                    .min(credit + time.elapsed().as_secs_f64() * CPU_SHARE - (total - used));
                (time, used) = (Instant::now(), total);
                let runs = credit >= 0.0 && !node.is_stalled.load(Relaxed);
                // The process may just have been killed.
                let _ = support::send_signal(pid, if runs { libc::SIGCONT } else { libc::SIGSTOP });
            }
        });
        node
    }

    fn cpu_seconds(&self) -> Option<f64> {
        let statistics =
            std::fs::read_to_string(format!("/proc/{}/schedstat", self.server.pid()?)).ok()?;
        Some(statistics.split(' ').next()?.parse::<f64>().ok()? / 1e9)
    }
}

/// What the clients have seen since the last report, and how many hold their lock.
#[derive(Default)]
struct Outcomes {
    held: AtomicU64,
    lost: AtomicU64,
    tries: AtomicU64,
    failures: Mutex<Vec<Instant>>,
}

struct Fleet {
    version: &'static str,
    /// Dropping it ends the clients.
    _runtime: tokio::runtime::Runtime,
    nodes: [Arc<Node>; 3],
    outcomes: Arc<Outcomes>,
}

impl Fleet {
    /// Starts new nodes, and then the clients, spread evenly over `ramp`.
    fn start<V: Version>(certificates: &Path, clients: u64, ramp: Duration) -> Self {
        let nodes = [(); 3].map(|()| Node::start(certificates));
        let ca = certificates.join("cert.pem");
        let urls = nodes.each_ref().map(|node| {
            format!(
                "rediss://127.0.0.1:{}?ca_file={}",
                node.server.public_port(),
                ca.display()
            )
        });
        let (runtime, outcomes) = (runtime(), Arc::<Outcomes>::default());
        runtime
            .block_on(V::open(&urls, None).acquire("first".into()))
            .expect("a first lock");
        for id in 0..clients {
            let (urls, outcomes) = (urls.clone(), Arc::clone(&outcomes));
            runtime.spawn(async move {
                tokio::time::sleep(ramp.mul_f64(id as f64 / clients as f64)).await;
                let client = V::open(&urls, None);
                tokio::join!(hold(&client, id, &outcomes), call(&client, id, &outcomes));
            });
        }
        Fleet {
            version: V::NAME,
            _runtime: runtime,
            nodes,
            outcomes,
        }
    }

    /// Prints a row for the event that has just ended.
    fn watch(&self, event: &str) {
        let (start, half) = (Instant::now(), 15 * SECOND);
        let [before, after] = [(); 2].map(|()| {
            sleep(half);
            self.nodes
                .each_ref()
                .map(|node| node.cpu_seconds().expect("Linux's /proc"))
        });
        let used = after
            .iter()
            .zip(before)
            .map(|(after, before)| after - before)
            .fold(0.0, f64::max);
        let failures = std::mem::take(&mut *self.outcomes.failures.lock().expect("no panic"));
        let last = failures
            .last()
            .map(|time| format!("{:.1} s", (*time - start).as_secs_f64()));
        println!(
            "| {event} | {} | {} | {} | {} of {} | {} | {:.0} % |",
            self.version,
            self.outcomes.lost.swap(0, Relaxed),
            self.outcomes.held.load(Relaxed),
            failures.len(),
            self.outcomes.tries.swap(0, Relaxed),
            last.unwrap_or_default(),
            100.0 * used / half.as_secs_f64() / CPU_SHARE,
        );
    }
}

async fn hold<V: Version>(client: &V, id: u64, outcomes: &Outcomes) {
    loop {
        let Some(guard) = client.acquire(format!("held:{id}")).await else {
            tokio::time::sleep(SECOND).await;
            continue;
        };
        outcomes.held.fetch_add(1, Relaxed);
        while V::is_held(&guard) {
            tokio::time::sleep(SECOND).await;
        }
        outcomes.held.fetch_sub(1, Relaxed);
        outcomes.lost.fetch_add(1, Relaxed);
    }
}

async fn call<V: Version>(client: &V, id: u64, outcomes: &Outcomes) {
    let mut dice = Dice(id);
    for call in 0_u64.. {
        tokio::time::sleep(dice.span(20 * SECOND)).await;
        if client
            .try_acquire(format!("call:{id}:{call}"))
            .await
            .is_none()
        {
            outcomes
                .failures
                .lock()
                .expect("no panic")
                .push(Instant::now());
        }
        outcomes.tries.fetch_add(1, Relaxed);
    }
}
