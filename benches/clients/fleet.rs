//! A fleet with default settings on three small TLS nodes: a common start, a stall, and a restart of each node.
//!
//! Each node has a tenth of a core, so 200 clients stand for 2,000 on whole cores. Each version has its own nodes. The
//! versions meet each event one after the other, so that the handshakes of one do not take the cores from the other.

use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use harness::library::{Client, Library, TIMEOUT};
use harness::table::header;
use harness::{SECOND, runtime, sized};
use support::Server;
use support::helpers::Dice;

const VERSIONS: [Library; 2] = [Library::Today, Library::Released];

/// The default `restart_delay`, and the time for the restart itself.
const BETWEEN_RESTARTS: Duration = Duration::from_secs(68);

/// A node's CPU limit, as in a container: a share of a core, of which it may save up this many seconds.
const CPU_SHARE: f64 = 0.1;
const CPU_BURST: f64 = 0.01;

pub fn run() {
    let dir = tempfile::tempdir().expect("a directory");
    let request =
        "req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out cert.pem -subj /CN=127.0.0.1";
    let made = Command::new("openssl")
        .args(request.split(' '))
        .current_dir(&dir)
        .output();
    assert!(made.expect("openssl").status.success(), "no certificate");
    let last = Library::Released;
    header(
        "event",
        &format!(
            "locks lost | failed tries | the last one after | busiest node afterwards | the same four, {last}"
        ),
    );
    let start = |version, ramp| Fleet::start(version, dir.path(), ramp);
    row(
        "all clients start at once",
        VERSIONS.map(|version| start(version, Duration::ZERO).watch()),
    );

    let ramp = SECOND * sized(15, 1);
    let fleets = VERSIONS.map(|version| start(version, ramp));
    sleep(ramp + 2 * SECOND);
    row(
        "two nodes stall for 3 s",
        fleets.each_ref().map(Fleet::stall),
    );
    let mut due = Instant::now();
    for node in 0..sized(3, 1) {
        sleep(due - Instant::now());
        due = Instant::now() + BETWEEN_RESTARTS;
        row(
            &format!("node {} restarts", node + 1),
            fleets.each_ref().map(|fleet| fleet.restart(node)),
        );
    }
}

fn clients() -> u64 {
    sized(200, 10)
}

type Cells = [String; 4];

fn row(event: &str, [today, released]: [Cells; 2]) {
    println!(
        "| {event} | {} | {} |",
        today.join(" | "),
        released.join("; ")
    );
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
    failures: Mutex<Vec<Instant>>,
}

struct Fleet {
    /// Dropping it ends the clients.
    _runtime: tokio::runtime::Runtime,
    nodes: [Arc<Node>; 3],
    outcomes: Arc<Outcomes>,
}

impl Fleet {
    /// Starts new nodes, and then the clients, spread evenly over `ramp`.
    fn start(version: Library, certificates: &Path, ramp: Duration) -> Self {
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
            _runtime: runtime,
            nodes,
            outcomes,
        }
    }

    fn stall(&self) -> Cells {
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

    fn restart(&self, node: usize) -> Cells {
        self.nodes[node].server.kill();
        sleep(SECOND);
        self.nodes[node].server.restart_empty();
        self.watch()
    }

    /// Watches the 20 s after an event. The counts cover all the time since the last call, and the nodes' load covers
    /// the last 10 s.
    fn watch(&self) -> Cells {
        let (start, half) = (Instant::now(), SECOND * sized(10, 1));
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
        let lost = self.outcomes.lost.swap(0, Relaxed);
        [
            match clients() - self.outcomes.held.load(Relaxed) {
                0 => lost.to_string(),
                missing => format!("{lost}, and {missing} not held at the end"),
            },
            failures.len().to_string(),
            last.unwrap_or("–".to_owned()),
            format!("{:.0} %", 100.0 * used / half.as_secs_f64() / CPU_SHARE),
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
    for call in 0_u64.. {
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
