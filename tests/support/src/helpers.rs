//! Shared code for tests of the client: settings, key names, and worker processes that run the test program itself.

use std::future::Future;
use std::io::{BufRead, BufReader};
use std::panic::Location;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use quorumlock::{Client, Config, Guard};

use crate::{Cluster, ClusterProbe, Seen, pick, send_signal, spawn_tied};

pub const MS: Duration = Duration::from_millis(1);

/// The scheduling delay that tests tolerate on a machine with all cores busy.
pub const SLACK: Duration = Duration::from_secs(1);

/// The longest time for which a test waits until enough events have occurred. It only ends a test that makes no
/// progress, and does not measure speed.
pub const EVENTS_LIMIT: Duration = Duration::from_secs(180);

const SEED: &str = "QUORUMLOCK_SEED";

/// The maximum retry delay in [`settings`]. The mean is half of it.
pub const PAUSE: Duration = Duration::from_millis(100);

/// The node timeout of [`settings`]: longer than the default, since the machine is shared.
pub fn node_timeout(ttl: Duration) -> Duration {
    (ttl / 4).clamp(50 * MS, 500 * MS)
}

/// Settings with this TTL. `max_ttl` is small, so that a restarted node's grants soon count again.
pub fn settings(urls: impl IntoIterator<Item = String>, ttl: Duration) -> Config {
    let config = Config::new(urls).ttl(ttl).max_ttl(ttl.max(1000 * MS));
    let config = config.node_timeout(node_timeout(ttl));
    config.retry_delay(PAUSE).retry_max_delay(PAUSE)
}

/// Settings for tests in which nothing is to time out, however busy the machine is.
pub fn patient(urls: impl IntoIterator<Item = String>, ttl: Duration) -> Config {
    settings(urls, ttl).node_timeout((ttl / 4).max(ttl.min(1000 * MS) / 2))
}

pub fn client(cluster: &Cluster, ttl: Duration) -> Client {
    open(settings(cluster.urls(), ttl))
}

pub fn open(config: Config) -> Client {
    Client::with_config(config).expect("settings that can be used")
}

/// Acquires a free lock as a test's setup. It retries a few times, because a round may time out on a busy machine.
pub async fn take(client: &Client, name: &str) -> Guard {
    let lock = client.lock(name);
    for _ in 0..10 {
        match lock.acquire().await {
            Ok(guard) => return guard,
            Err(error) if error.is_retryable() => eprintln!("once more: {error}"),
            Err(error) => panic!("{error}"),
        }
    }
    panic!("no lock on {name:?} in ten tries");
}

/// The Redis key of the lock `name`, which must have no characters that need escaping.
pub fn key(name: &str) -> String {
    format!("quorumlock:{{{name}}}")
}

/// Whether a key is meant to outlive every lock. These are the marker that detects data loss, the registers of fencing
/// tokens, the founding record of a new set, and the clients' settings and reports.
pub fn stays(key: &[u8]) -> bool {
    key == b"quorumlock:since"
        || key.ends_with(b"}:t")
        || key.ends_with(b"}:founders")
        || key.ends_with(b"}:settings")
        || key.windows(10).any(|part| part == b"}:reports:")
}

/// Whether `seen` is the SET of a grant, sent directly or by a script. Only grants use `NX` on a lock's key.
pub fn is_grant(seen: &Seen) -> bool {
    let absent = seen.args.iter().any(|arg| arg.eq_ignore_ascii_case(b"nx"));
    seen.name() == "SET" && absent && !stays(&seen.args[1])
}

/// The lock keys on all nodes that answer.
pub fn lock_keys(probe: &ClusterProbe) -> Vec<(usize, String)> {
    let keys = probe.all_keys().into_iter();
    let locks = keys.filter(|(_, key)| !stays(key));
    locks
        .map(|(node, key)| (node, String::from_utf8_lossy(&key).into_owned()))
        .collect()
}

/// The number of nodes that have the key.
pub fn copies(probe: &ClusterProbe, key: &str) -> usize {
    probe.owners(key).iter().flatten().count()
}

/// Runs `future` to completion on a new single-threaded tokio runtime.
pub fn block_on<F: Future>(future: F) -> F::Output {
    let runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = { runtime }.enable_all().build().expect("a runtime");
    runtime.block_on(future)
}

/// Random numbers for tests that race with real servers. The seed is random too, since such a run cannot be replayed
/// anyway.
pub struct Dice(pub u64);

impl Default for Dice {
    fn default() -> Dice {
        Dice::new()
    }
}

impl Dice {
    /// Takes its seed from `QUORUMLOCK_SEED`, or else at random, and prints it. The same seed repeats the draws, but not
    /// the timing of real processes.
    #[track_caller]
    pub fn new() -> Dice {
        let seed = match std::env::var(SEED) {
            Ok(text) => text.parse().expect("QUORUMLOCK_SEED is a number"),
            Err(_) => getrandom::u64().expect("chance"),
        };
        let thread = std::thread::current();
        let (test, caller) = (thread.name().unwrap_or("a thread"), Location::caller());
        println!("{SEED}={seed} for {test}, at {caller}");
        Dice(seed)
    }

    /// A number below `limit`.
    pub fn below(&mut self, limit: u64) -> u64 {
        // SplitMix64.
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (z ^ (z >> 31)) % limit
    }

    pub fn span(&mut self, limit: Duration) -> Duration {
        let nanos = u64::try_from(limit.as_nanos()).expect("a short span");
        Duration::from_nanos(self.below(nanos))
    }
}

/// The directory of this test program's profile, such as `target/debug`. Cargo keeps the program below its `build`.
pub fn profile_directory() -> PathBuf {
    let program = std::env::current_exe().expect("the path of the test program");
    let build = program.ancestors().find(|dir| dir.ends_with("build"));
    let directory = build.and_then(Path::parent);
    directory.expect("a profile's directory").to_owned()
}

/// A child process that runs one ignored test of the current test program. It is killed on drop.
///
/// It reports to its parent in lines on its standard error.
pub struct Worker {
    child: Child,
    lines: mpsc::Receiver<String>,
    heard: Vec<String>,
}

impl Worker {
    /// Starts a worker with the environment variables `vars`. `entry` is the full path of the test that it runs.
    pub fn start(entry: &str, vars: &[(&str, &str)]) -> Worker {
        let program = std::env::current_exe().expect("the path of the test program");
        let mut command = Command::new(program);
        command.args([entry, "--exact", "--ignored", "--nocapture"]);
        // With one seed, all workers would make the same choices.
        command.env_remove(SEED);
        command.arg("--test-threads=1").envs(vars.iter().copied());
        command.stdin(Stdio::null()).stdout(Stdio::null());
        command.stderr(Stdio::piped());
        let mut child = spawn_tied(command).expect("a worker");
        let errors = child.stderr.take().expect("a pipe");
        let (sender, lines) = mpsc::channel();
        std::thread::spawn(move || {
            let lines = BufReader::new(errors).lines();
            lines
                .map_while(Result::ok)
                .all(|line| sender.send(line).is_ok())
        });
        Worker {
            child,
            lines,
            heard: Vec::new(),
        }
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Waits for the first unconsumed line that begins with `start`, and returns the rest of that line.
    pub fn hear(&mut self, start: &str, within: Duration) -> String {
        let deadline = Instant::now() + within;
        if let Some(at) = self.heard.iter().position(|line| line.starts_with(start)) {
            return self.heard.remove(at)[start.len()..].trim().to_owned();
        }
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            let Ok(line) = self.lines.recv_timeout(left) else {
                panic!(
                    "the worker did not say {start:?}; it said {:#?}, and its state is {:?}, {:?}",
                    self.heard,
                    crate::process::state_of(self.child.id()),
                    self.child.try_wait()
                );
            };
            if let Some(rest) = line.strip_prefix(start) {
                return rest.trim().to_owned();
            }
            self.heard.push(line);
        }
    }

    /// Sends a signal to the worker.
    pub fn signal(&self, signal: i32) {
        send_signal(self.pid(), signal).expect("the worker takes a signal");
    }

    /// Kills the worker with SIGKILL, and returns when the process is gone.
    pub fn kill(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// Waits for the process to exit. Returns its status and its unconsumed lines.
    pub fn finish(mut self, within: Duration) -> (ExitStatus, Vec<String>) {
        let deadline = Instant::now() + within;
        while let Ok(line) = self
            .lines
            .recv_timeout(deadline.saturating_duration_since(Instant::now()))
        {
            self.heard.push(line);
        }
        loop {
            if let Some(status) = self.child.try_wait().expect("a child of ours") {
                return (status, std::mem::take(&mut self.heard));
            }
            let late = Instant::now() >= deadline;
            assert!(!late, "the worker does not end; it said {:#?}", self.heard);
            std::thread::sleep(MS);
        }
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Keeps all cores busy until it is dropped, with two processes per core.
pub struct Busy(Vec<Child>);

impl Busy {
    pub fn start() -> Busy {
        let cores = std::thread::available_parallelism().map_or(2, usize::from);
        let spin = |_| {
            let mut shell = Command::new("sh");
            shell.args(["-c", "while :; do :; done"]);
            spawn_tied(shell).expect("a shell")
        };
        Busy((0..2 * cores).map(spin).collect())
    }

    /// Runs `test` once. In the full tier, runs it again with all cores busy.
    pub fn and_idle(test: impl Fn()) {
        test();
        if pick(false, true) {
            let _busy = Busy::start();
            test();
        }
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        for child in &mut self.0 {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// Reads an environment variable that the worker's parent has set. Panics if it is missing.
pub fn told(name: &str) -> String {
    std::env::var(name).unwrap_or_else(|_| panic!("{name} is not set: this is a worker's entry"))
}

/// The node URLs that the parent has passed to this worker in `WORKER_URLS`.
pub fn told_urls() -> Vec<String> {
    told("WORKER_URLS").split(' ').map(str::to_owned).collect()
}
