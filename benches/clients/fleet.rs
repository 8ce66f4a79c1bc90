//! A fleet with default settings on three small TLS nodes: a common start, a stall, and a restart of each node.
//!
//! The nodes' CPU is limited, so that 200 clients stand for thousands on whole cores. Each version has its own nodes.
//! They meet each event one after the other, so that the handshakes of one do not take the cores from the other.
//!
//! Each stall gets a fresh fleet, because a stall puts the holders' extensions in step, and the next one then tends to
//! cost all locks or few. The stalls are repeated on `QUORUMLOCK_NEW_SERVER`: Redis 7.0 completes all queued handshakes
//! before it sends any reply, and newer servers take one in each cycle.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use harness::library::{Client, Library, TIMEOUT};
use harness::table::{count, header};
use harness::{SECOND, runtime, sized};
use support::helpers::Dice;
use support::{Reply, Server};

const VERSIONS: [Library; 2] = [Library::Today, Library::Released];

/// The load in clients for each core of a node: usually, and on nodes that are too small.
const LOAD: usize = 1_500;
const HIGH_LOADS: [usize; 2] = [2_000, 3_000];

/// A node may save up its share of this many seconds, as in a container.
const CPU_PERIOD: f64 = 0.1;

pub fn run() {
    let dir = tempfile::tempdir().expect("a directory");
    let request =
        "req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out cert.pem -subj /CN=127.0.0.1";
    let made = Command::new("openssl")
        .args(request.split(' '))
        .current_dir(&dir)
        .output();
    assert!(made.expect("openssl").status.success(), "no certificate");
    let usual = Site::new(support::find_server().expect("a server"), dir.path());
    let newer = std::env::var_os("QUORUMLOCK_NEW_SERVER")
        .map(|program| Site::new(program.into(), dir.path()));

    let last = Library::Released;
    header(
        "event | server",
        &format!(
            "clients a core | locks lost | failed tries | the last one after | busiest node afterwards | the same four, {last}"
        ),
    );
    for load in [LOAD].into_iter().chain(HIGH_LOADS) {
        let event = "two nodes stall for 3 s";
        let stall = |version, site| Fleet::settled(version, site, load).stall();
        row(
            event,
            &usual,
            load,
            &VERSIONS.map(|version| stall(version, &usual)),
        );
        if let Some(newer) = &newer {
            row(event, newer, load, &[stall(Library::Today, newer)]);
        }
    }
    let fleets = VERSIONS.map(|version| Fleet::settled(version, &usual, LOAD));
    for node in 0..sized(3, 1) {
        let cells = fleets.each_ref().map(|fleet| fleet.restart(node));
        row(&format!("node {} restarts", node + 1), &usual, LOAD, &cells);
    }
    drop(fleets);
    let start = |version| Fleet::start(version, &usual, Duration::ZERO, cores(LOAD)).watch();
    row(
        "all clients start at once",
        &usual,
        LOAD,
        &VERSIONS.map(start),
    );
}

const CLIENTS: u64 = 200;

fn clients() -> u64 {
    sized(CLIENTS, 10)
}

/// A node's CPU limit at this load. A quick run has the same limit, since a smaller one would starve an idle server.
fn cores(load: usize) -> f64 {
    CLIENTS as f64 / load as f64
}

type Cells = [String; 4];

/// `versions` has today's cells, and those of the last release if it ran.
fn row(event: &str, site: &Site<'_>, load: usize, versions: &[Cells]) {
    let (server, load, today) = (&site.name, count(load), versions[0].join(" | "));
    let released = versions
        .get(1)
        .map_or("–".to_owned(), |cells| cells.join("; "));
    println!("| {event} | {server} | {load} | {today} | {released} |");
}

/// The server program that a fleet's nodes run, and the directory of their certificate.
struct Site<'a> {
    program: PathBuf,
    /// Such as "Redis 7.0.15".
    name: String,
    certificates: &'a Path,
}

impl<'a> Site<'a> {
    fn new(program: PathBuf, certificates: &'a Path) -> Self {
        let output = Command::new(&program)
            .arg("--version")
            .output()
            .expect("a server");
        let banner = String::from_utf8_lossy(&output.stdout).replace("server v=", "");
        let name = Vec::from_iter(banner.split(' ').take(2)).join(" ");
        Site {
            program,
            name,
            certificates,
        }
    }
}

/// A server with a CPU limit.
struct Node {
    server: Server,
    /// In cores.
    share: Mutex<f64>,
    is_stalled: AtomicBool,
}

impl Node {
    fn start(site: &Site<'_>, share: f64) -> Arc<Self> {
        let [certificate, key] =
            ["cert.pem", "key.pem"].map(|name| site.certificates.join(name).display().to_string());
        let options = [
            "--tls-cert-file",
            &certificate,
            "--tls-key-file",
            &key,
            "--tls-auth-clients",
            "no",
            "--tls-port",
            "0",
        ];
        let server = Server::builder()
            .program(&site.program)
            .tls()
            .args(options)
            .start();
        let node = Arc::new(Node {
            server,
            share: Mutex::new(share),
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
                let share = node.share();
                credit = (CPU_PERIOD * share)
                    .min(credit + time.elapsed().as_secs_f64() * share - (total - used));
                (time, used) = (Instant::now(), total);
                let runs = credit >= 0.0 && !node.is_stalled.load(Relaxed);
                // The process may just have been killed.
                let _ = support::send_signal(pid, if runs { libc::SIGCONT } else { libc::SIGSTOP });
            }
        });
        node.admit_clients();
        node
    }

    /// Opens the TLS port. The CPU limit does not apply while a server starts, so a port that was open from the start
    /// would sometimes serve all handshakes at full speed.
    fn admit_clients(&self) {
        let port = self.server.public_port().to_string();
        let mut probe = self.server.patient_probe();
        let reply = probe.command(&["CONFIG", "SET", "tls-port", &port]);
        assert_eq!(reply, Reply::Simple("OK".into()));
    }

    fn share(&self) -> f64 {
        *self.share.lock().expect("no panic")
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
    failures: Mutex<Vec<Instant>>,
}

impl Outcomes {
    /// The number of lost locks, and the times of the failed tries.
    fn take(&self) -> (u64, Vec<Instant>) {
        let failures = std::mem::take(&mut *self.failures.lock().expect("no panic"));
        (self.lost.swap(0, Relaxed), failures)
    }
}

struct Fleet {
    /// Dropping it ends the clients.
    runtime: tokio::runtime::Runtime,
    urls: [String; 3],
    nodes: [Arc<Node>; 3],
    outcomes: Arc<Outcomes>,
}

impl Fleet {
    /// Starts new nodes, and then the clients, spread evenly over `ramp`.
    fn start(version: Library, site: &Site<'_>, ramp: Duration, share: f64) -> Self {
        let nodes = [(); 3].map(|()| Node::start(site, share));
        let ca = site.certificates.join("cert.pem");
        let urls = nodes.each_ref().map(|node| {
            format!(
                "rediss://127.0.0.1:{}?ca_file={}",
                node.server.public_port(),
                ca.display()
            )
        });
        let (runtime, outcomes) = (runtime(), Arc::<Outcomes>::default());
        runtime
            .block_on(version.open(&urls, TIMEOUT).pair("first", 30 * SECOND))
            .expect("a first lock");
        for id in 0..clients() {
            let (urls, outcomes) = (urls.clone(), Arc::clone(&outcomes));
            runtime.spawn(async move {
                tokio::time::sleep(ramp.mul_f64(id as f64 / clients() as f64)).await;
                let client = version.open(&urls, TIMEOUT);
                tokio::join!(hold(&client, id, &outcomes), call(&client, id, &outcomes));
            });
        }
        Fleet {
            runtime,
            urls,
            nodes,
            outcomes,
        }
    }

    /// Starts a fleet on whole cores, and limits them to `load` once every client holds its lock.
    fn settled(version: Library, site: &Site<'_>, load: usize) -> Self {
        // A ramp of one TTL spreads the holders' extensions evenly.
        let fleet = Fleet::start(version, site, SECOND * sized(10, 1), 1.0);
        let is_healthy = || {
            sleep(SECOND);
            fleet.outcomes.take() == (0, Vec::new())
                && fleet.outcomes.held.load(Relaxed) == clients()
        };
        assert!(
            support::eventually(60 * SECOND, is_healthy),
            "no healthy start"
        );
        for node in &fleet.nodes {
            *node.share.lock().expect("no panic") = cores(load);
        }
        sleep(2 * SECOND);
        fleet
    }

    /// Stalls two nodes.
    fn stall(self) -> Cells {
        let set = |is_stalled| {
            for node in &self.nodes[..2] {
                node.is_stalled.store(is_stalled, Relaxed);
            }
        };
        set(true);
        sleep(3 * SECOND);
        set(false);
        self.watch()
    }

    /// Follows the manual's procedure. A fixed pause could be too short, since a node's restart delay begins only when a
    /// client has marked it, which the fleet's handshakes can hold up.
    fn restart(&self, node: usize) -> Cells {
        let operator = quorumlock::Client::with_config(quorumlock::Config::new(&self.urls))
            .expect("valid settings");
        let check = operator.check_restart(120 * SECOND);
        let report = self.runtime.block_on(check).expect("a report");
        assert_eq!(report.may_restart, Some(true), "{report}");
        drop(operator);
        self.nodes[node].server.kill();
        sleep(SECOND);
        self.nodes[node].server.restart_empty();
        self.nodes[node].admit_clients();
        self.watch()
    }

    /// Waits for `time`, and returns the cores that the busiest node has used meanwhile.
    fn busiest_node(&self, time: Duration) -> f64 {
        let used = |node: &Arc<Node>| node.cpu_seconds().expect("Linux's /proc");
        let before = self.nodes.each_ref().map(used);
        sleep(time);
        let nodes = self.nodes.iter().zip(before);
        nodes
            .map(|(node, before)| used(node) - before)
            .fold(0.0, f64::max)
            / time.as_secs_f64()
    }

    /// Watches the 20 s after an event. The counts cover all the time since the last call, and the nodes' load covers
    /// the last 10 s.
    fn watch(&self) -> Cells {
        let (start, half) = (Instant::now(), SECOND * sized(10, 1));
        sleep(half);
        let load = self.busiest_node(half) / self.nodes[0].share();
        let (lost, failures) = self.outcomes.take();
        let last = failures
            .last()
            .map(|time| format!("{:.1} s", (*time - start).as_secs_f64()));
        [
            match clients() - self.outcomes.held.load(Relaxed) {
                0 => lost.to_string(),
                missing => format!("{lost}, and {missing} not held at the end"),
            },
            failures.len().to_string(),
            last.unwrap_or("–".to_owned()),
            format!("{:.0} %", 100.0 * load),
        ]
    }
}

async fn hold(client: &Client, id: u64, outcomes: &Outcomes) {
    loop {
        let Some(is_held) = client.hold(&format!("held:{id}"), 1, 30 * SECOND).await else {
            tokio::time::sleep(SECOND).await;
            continue;
        };
        outcomes.held.fetch_add(1, Relaxed);
        while is_held() {
            tokio::time::sleep(SECOND).await;
        }
        outcomes.held.fetch_sub(1, Relaxed);
        outcomes.lost.fetch_add(1, Relaxed);
    }
}

async fn call(client: &Client, id: u64, outcomes: &Outcomes) {
    let mut dice = Dice(id);
    for call in 0..u64::MAX {
        tokio::time::sleep(dice.span(20 * SECOND)).await;
        if client
            .hold(&format!("call:{id}:{call}"), 1, Duration::ZERO)
            .await
            .is_none()
        {
            outcomes
                .failures
                .lock()
                .expect("no panic")
                .push(Instant::now());
        }
    }
}
