//! Test fixtures: a set of nodes with a configuration file, and processes of the command that use it.

use std::fs;
use std::io::Read;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use tempfile::TempDir;

use support::helpers::*;
use support::*;

/// The timeout for every wait in these tests.
pub const LIMIT: Duration = Duration::from_secs(30);

/// The lock TTL in most tests.
pub const TTL: Duration = Duration::from_secs(2);

/// A set of nodes, and a temporary directory with a configuration file that names them.
pub struct Site {
    pub cluster: Cluster,
    pub dir: TempDir,
    pub ttl: Duration,
}

impl Site {
    pub fn start(nodes: usize) -> Site {
        Site::with(nodes, TTL)
    }

    pub fn with(nodes: usize, ttl: Duration) -> Site {
        let cluster = Cluster::start(nodes);
        let dir = tempfile::tempdir().expect("a directory");
        let site = Site { cluster, dir, ttl };
        let urls = site.cluster.urls();
        site.configure("quorumlock.toml", &urls);
        site
    }

    /// Writes a configuration file that names these nodes.
    pub fn configure(&self, name: &str, urls: &[String]) -> PathBuf {
        let ttl = self.ttl.as_millis();
        let timeout = node_timeout(self.ttl).as_millis();
        let text = format!(
            "nodes = {urls:?}\nttl = \"{ttl}ms\"\nmax_ttl = \"10s\"\n\
             node_timeout = \"{timeout}ms\"\n[retry]\ndelay = \"10ms\"\nmax_delay = \"50ms\"\n"
        );
        let path = self.dir.path().join(name);
        fs::write(&path, text).expect("a file");
        path
    }

    /// Builds the command with these arguments, to run in the site's directory.
    pub fn command(&self, args: &[&str]) -> Command {
        command(self.dir.path(), args)
    }

    /// Starts the command with these arguments.
    pub fn spawn(&self, args: &[&str]) -> Running {
        Running::start(self.command(args))
    }

    /// Like `spawn`, with a TTL of 10 s and a node timeout of 2 s, for nodes that are slow on a busy machine.
    pub fn spawn_patient(&self, args: &[&str]) -> Running {
        let mut command = self.command(args);
        command.env("QUORUMLOCK_TTL", "10s");
        command.env("QUORUMLOCK_NODE_TIMEOUT", "2s");
        Running::start(command)
    }

    /// Runs the command until it exits.
    pub fn run(&self, args: &[&str]) -> Done {
        self.spawn(args).finish()
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub fn exists(&self, name: &str) -> bool {
        self.path(name).exists()
    }

    pub fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    /// Waits until a child has created the file `name`.
    pub fn await_file(&self, name: &str) {
        let there = eventually(LIMIT, || self.exists(name));
        assert!(there, "the file {name} was not created");
    }

    /// Waits until no node has a key of this lock, its label included.
    pub fn no_key(&self, resource: &str, within: Duration) -> bool {
        let probe = self.cluster.probe();
        let start = key(resource).into_bytes();
        let left = || {
            let mut keys = probe.all_keys().into_iter();
            // Ignore the leader record and the tombstone, which are meant to outlive their lock and expire by themselves.
            let outlives =
                |key: &[u8]| stays(key) || key.ends_with(b"}:leader") || key.ends_with(b"}:forced");
            keys.find(|(_, key)| key.starts_with(&start) && !outlives(key))
        };
        let gone = eventually(within, || left().is_none());
        if let Some((_, key)) = left().filter(|_| !gone) {
            eprintln!("left: {}", String::from_utf8_lossy(&key));
        }
        gone
    }

    /// Simulates another client that holds the lock on all nodes.
    pub fn occupy(&self, resource: &str, lasts: Duration) {
        for node in self.cluster.iter() {
            let mut probe = node.probe();
            probe.set_raw(key(resource), "ab".repeat(20), Some(lasts));
        }
    }

    /// Deletes the lock's key on all nodes, and notifies its waiters.
    pub fn vacate(&self, resource: &str) {
        let mut probes: Vec<_> = self.cluster.iter().map(Server::probe).collect();
        let key = key(resource);
        for command in [&["DEL", &*key][..], &["PUBLISH", &*key, "1"]] {
            for probe in &mut probes {
                probe.command(command);
            }
        }
    }
}

/// Builds the command to run in `dir`, without the settings, terminal, locale or home directory of the test.
pub fn command(dir: &std::path::Path, args: &[&str]) -> Command {
    program(env!("CARGO_BIN_EXE_quorumlock"), dir, args)
}

/// Like `command`, for a wrapper program that will start the command.
pub fn program(name: &str, dir: &std::path::Path, args: &[&str]) -> Command {
    let mut command = Command::new(name);
    let settings = "QUORUMLOCK_ PG ETCD RUST_LOG XDG_ KUBERNETES_ NO_COLOR CLICOLOR COLUMNS LANG LC_ TZ CRON_TZ";
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if settings.split(' ').any(|prefix| text.starts_with(prefix)) {
            command.env_remove(name);
        }
    }
    command.env("HOME", dir).env("TERM", "xterm");
    command.current_dir(dir).args(args).stdin(Stdio::null());
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    hear_signals(&mut command);
    command
}

/// Restores the default signal actions. The command would otherwise inherit ignored signals: SIGINT in the background
/// of a script, and SIGUSR2 under `perf record`.
pub fn hear_signals(command: &mut Command) {
    let reset = || {
        use libc::{SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2};
        for signal in [SIGINT, SIGQUIT, SIGHUP, SIGTERM, SIGUSR1, SIGUSR2] {
            // SAFETY: async-signal-safe, and it touches the calling process alone.
            unsafe { libc::signal(signal, libc::SIG_DFL) };
        }
        Ok(())
    };
    // SAFETY: between fork and exec the closure allocates nothing and takes no lock.
    unsafe { command.pre_exec(reset) };
}

/// A running process of the command. Dropping this value terminates it.
pub struct Running {
    child: Child,
}

/// The exit status and output of a finished process.
#[derive(Debug)]
pub struct Done {
    pub status: ExitStatus,
    pub out: String,
    pub err: String,
}

impl Done {
    pub fn code(&self) -> i32 {
        self.status
            .code()
            .unwrap_or_else(|| panic!("no exit status: {self:?}"))
    }
}

impl Running {
    pub fn start(mut command: Command) -> Running {
        // In the foreground process group of a developer's terminal, the command would re-raise SIGINT instead of
        // exiting with a status.
        command.process_group(0);
        let child = spawn_tied(command).expect("the command starts");
        Running { child }
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    pub fn signal(&self, signal: i32) {
        send_signal(self.pid(), signal).expect("the signal is sent");
    }

    /// Returns the process id of the watchdog, which kills the child if the command cannot.
    pub fn watchdog(&self) -> u32 {
        self.find_watchdog().expect("a watchdog")
    }

    pub fn find_watchdog(&self) -> Option<u32> {
        let pid = self.pid();
        let children = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children"));
        let children = children.expect("a list of children");
        let is_watchdog = |pid: &u32| {
            let line = fs::read_to_string(format!("/proc/{pid}/cmdline"));
            line.is_ok_and(|line| line.starts_with("lock-watchdog"))
        };
        let mut pids = children.split(' ').filter_map(|pid| pid.parse().ok());
        pids.find(is_watchdog)
    }

    pub fn has_ended(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(Some(_)))
    }

    pub fn wait(&mut self, within: Duration) -> ExitStatus {
        let ended = eventually(within, || self.has_ended());
        assert!(ended, "the command does not end");
        self.child.wait().expect("a child of ours")
    }

    pub fn finish(self) -> Done {
        self.finish_within(LIMIT)
    }

    pub fn finish_within(mut self, within: Duration) -> Done {
        let begin = Instant::now();
        let read = |stream: Option<Box<dyn Read + Send>>| {
            std::thread::spawn(move || {
                let mut bytes = Vec::new();
                if let Some(mut stream) = stream {
                    let _ = stream.read_to_end(&mut bytes);
                }
                String::from_utf8_lossy(&bytes).into_owned()
            })
        };
        let out = read(self.child.stdout.take().map(|it| Box::new(it) as _));
        let err = read(self.child.stderr.take().map(|it| Box::new(it) as _));
        let status = self.wait(within.saturating_sub(begin.elapsed()));
        let done = |text: std::thread::JoinHandle<String>| text.join().expect("a reader");
        Done {
            status,
            out: done(out),
            err: done(err),
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if !self.has_ended() {
            // Send SIGTERM before SIGKILL, because the command forwards it to its child.
            let _ = send_signal(self.pid(), libc::SIGTERM);
            let _ = eventually(500 * MS, || self.has_ended());
            let _ = self.child.kill();
            let _ = self.child.wait();
        }
    }
}

/// Returns a numeric field of `/proc/PID/status`.
pub fn status_of(pid: u32, name: &str) -> Option<u32> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix(name));
    line?.strip_prefix(':')?.trim().parse().ok()
}

/// Waits until a process that polls in a loop has completed one whole iteration.
pub fn await_turn(pid: u32) {
    let sleeps = || status_of(pid, "voluntary_ctxt_switches").unwrap_or(u32::MAX);
    let before = sleeps();
    let had = eventually(LIMIT, || sleeps().saturating_sub(before) >= 2);
    assert!(had, "process {pid} makes no progress");
}

/// The number of repetitions of each case: one, or 20 in the full tier.
pub fn times() -> usize {
    pick(1, 20)
}

/// A daily schedule in UTC whose latest tick was this many minutes ago.
pub fn daily_schedule_since(minutes: i64) -> String {
    let tick = jiff::Timestamp::from_second(jiff::Timestamp::now().as_second() - 60 * minutes);
    tick.expect("a time").strftime("%-M %-H * * *").to_string()
}
