//! Real server processes on loopback ports.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tempfile::TempDir;

use super::ports::ReservedPort;
use super::probe::Probe;
use super::process::{send_signal, spawn_tied, state_of};
use super::program::{server_program, server_version};
use super::{Reply, eventually};

const START_LIMIT: Duration = Duration::from_secs(60);
const SIGNAL_LIMIT: Duration = Duration::from_secs(5);
/// The number of ports to try if the server exits because its port is in use.
const PORTS_TRIED: usize = 5;

/// One server process with a directory of its own; killed when dropped, or with the test process.
pub struct Server {
    options: ServerBuilder,
    port: ReservedPort,
    tls_port: Option<ReservedPort>,
    dir: TempDir,
    process: Mutex<Process>,
}

#[derive(Default)]
struct Process {
    child: Option<Child>,
    paused: bool,
}

/// Options of a [`Server`] before it starts.
#[derive(Debug, Clone, Default)]
pub struct ServerBuilder {
    aof: bool,
    args: Vec<OsString>,
    envs: Vec<(OsString, OsString)>,
    port: Option<u16>,
    program: Option<PathBuf>,
    sentinel: Option<String>,
    tls: bool,
    is_untouched: bool,
}

impl ServerBuilder {
    /// Whether the server keeps an append-only file; it does not by default.
    pub fn aof(mut self, on: bool) -> Self {
        self.aof = on;
        self
    }

    /// More options, as on the server's command line: `["--maxmemory", "1mb"]`.
    pub fn args<A: Into<OsString>>(mut self, args: impl IntoIterator<Item = A>) -> Self {
        self.args.extend(args.into_iter().map(Into::into));
        self
    }

    /// A variable in the server's environment.
    pub fn env(mut self, name: impl Into<OsString>, value: impl Into<OsString>) -> Self {
        self.envs.push((name.into(), value.into()));
        self
    }

    /// Runs this program instead of the usual one. It must be of version 7 or later.
    pub fn program(mut self, program: &Path) -> Self {
        self.program = Some(program.to_owned());
        self
    }

    /// Runs the server as a sentinel with these lines of configuration.
    pub fn sentinel(mut self, config: String) -> Self {
        self.sentinel = Some(config);
        self
    }

    /// Serves clients, replicas and the cluster bus over TLS with `certs/server.pem`, and requires them to present
    /// `certs/client.pem`. The server also has a plain port, for the tests' raw connections.
    pub fn tls(mut self) -> Self {
        self.tls = true;
        self
    }

    pub(crate) fn is_tls(&self) -> bool {
        self.tls
    }

    /// Leaves the server as a user's new one would be.
    ///
    /// Otherwise it is flushed once when it first starts. Clients do not wait for a flushed server to have run for a
    /// second, which would add up to minutes over the tests that are not about new servers.
    pub fn untouched(mut self) -> Self {
        self.is_untouched = true;
        self
    }

    /// Sets the public port. By default the server gets a free one.
    pub fn port(mut self, port: u16) -> Self {
        self.port = Some(port);
        self
    }

    /// Starts the server and returns when it answers. Panics with the server's log if it does not.
    pub fn start(self) -> Server {
        let tries = if self.port.is_some() { 1 } else { PORTS_TRIED };
        let mut complaint = String::new();
        for _ in 0..tries {
            let port = self
                .port
                .map_or_else(ReservedPort::any, ReservedPort::exactly);
            let port = port.unwrap_or_else(|error| panic!("no port for a server: {error}"));
            let (port, tls_port) = match self.tls {
                true => (ReservedPort::any().expect("a plain port"), Some(port)),
                false => (port, None),
            };
            let server = Server {
                options: self.clone(),
                port,
                tls_port,
                dir: tempfile::tempdir().expect("a directory for a server"),
                process: Mutex::default(),
            };
            let launched = server.launch(&mut server.lock());
            match launched {
                Ok(()) => {
                    if !self.is_untouched && self.sentinel.is_none() {
                        // A server that refuses, as for lack of a password, only makes its test wait.
                        _ = server.probe().try_command(&["FLUSHDB"]);
                    }
                    return server;
                }
                Err(what) => complaint = what,
            }
            if !complaint.contains("Address already in use") {
                break;
            }
        }
        panic!("{complaint}");
    }
}

impl Server {
    pub fn start() -> Server {
        Server::builder().start()
    }

    pub fn builder() -> ServerBuilder {
        ServerBuilder::default()
    }

    pub fn port(&self) -> u16 {
        self.port.number()
    }

    /// The port for clients and other servers: the one with TLS, if there is one.
    pub fn public_port(&self) -> u16 {
        self.tls_port.as_ref().unwrap_or(&self.port).number()
    }

    pub(crate) fn is_tls(&self) -> bool {
        self.tls_port.is_some()
    }

    pub fn url(&self) -> String {
        format!("redis://127.0.0.1:{}", self.port())
    }

    /// The process id, or `None` if the server was killed or stopped. A paused server still has one.
    pub fn pid(&self) -> Option<u32> {
        self.lock().child.as_ref().map(Child::id)
    }

    /// Opens a new raw connection.
    pub fn probe(&self) -> Probe {
        Probe::connect(self.port())
            .unwrap_or_else(|error| panic!("no probe to {}: {error}", self.url()))
    }

    /// Like `probe`, with a long timeout. A server may stall for seconds, as when it saves its state in a failover.
    pub fn patient_probe(&self) -> Probe {
        Probe::connect_within(self.port(), START_LIMIT)
            .unwrap_or_else(|error| panic!("no probe to {}: {error}", self.url()))
    }

    /// Stalls the server by SIGSTOP. Its kernel still accepts connections and bytes.
    pub fn pause(&self) {
        self.lock().signal(libc::SIGSTOP, true);
    }

    /// Lets a paused server go on.
    pub fn resume(&self) {
        self.lock().signal(libc::SIGCONT, false);
    }

    /// Kills the server by SIGKILL; afterwards its port refuses connections.
    pub fn kill(&self) {
        self.lock().kill();
    }

    /// Stops the server as an operator would (SIGTERM), by SIGKILL if it takes more than 5 s.
    pub fn stop(&self) {
        let mut process = self.lock();
        if process.paused {
            process.signal(libc::SIGCONT, false);
        }
        if let Some(child) = &mut process.child {
            let _ = send_signal(child.id(), libc::SIGTERM);
            let _ = eventually(SIGNAL_LIMIT, || !matches!(child.try_wait(), Ok(None)));
        }
        process.kill();
    }

    /// Kills the server if it runs, and starts it on the same port with no data at all.
    pub fn restart_empty(&self) {
        let mut process = self.lock();
        process.kill();
        for entry in fs::read_dir(self.dir.path())
            .expect("the server's directory")
            .flatten()
        {
            let path = entry.path();
            let removed = if path.is_dir() {
                fs::remove_dir_all(&path)
            } else {
                fs::remove_file(&path)
            };
            removed.unwrap_or_else(|error| panic!("cannot remove {}: {error}", path.display()));
        }
        self.launch(&mut process)
            .unwrap_or_else(|complaint| panic!("{complaint}"));
    }

    /// Kills the server if it runs, and starts it on the same port with the data it had.
    ///
    /// With `aof(true)` the server keeps every write that it acknowledged. Otherwise it is sent SAVE first, so it must
    /// be running.
    pub fn restart_with_data(&self) {
        let mut process = self.lock();
        if !self.options.aof {
            assert!(
                process.child.is_some() && !process.paused,
                "a server without aof(true) must run to keep its data over a restart"
            );
            assert_eq!(self.probe().command(&["SAVE"]), Reply::Simple("OK".into()));
        }
        process.kill();
        self.launch(&mut process)
            .unwrap_or_else(|complaint| panic!("{complaint}"));
    }

    /// Kills the server if it runs, and starts it on the same port with the files in its directory. Without `aof(true)`
    /// the server loses its data, but a cluster member keeps its `nodes.conf`.
    pub fn restart(&self) {
        let mut process = self.lock();
        process.kill();
        self.launch(&mut process)
            .unwrap_or_else(|complaint| panic!("{complaint}"));
    }

    pub(crate) fn directory(&self) -> &Path {
        self.dir.path()
    }

    /// What the server wrote to its log and to its standard error.
    pub fn log(&self) -> String {
        let read = |name: &str| fs::read(self.dir.path().join(name)).unwrap_or_default();
        let (log, errors) = (read("server.log"), read("stderr.log"));
        format!(
            "{}{}",
            String::from_utf8_lossy(&log),
            String::from_utf8_lossy(&errors)
        )
    }

    fn lock(&self) -> MutexGuard<'_, Process> {
        self.process.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn launch(&self, process: &mut Process) -> Result<(), String> {
        let told =
            |what: &str| format!("the server on port {} {what}:\n{}", self.port(), self.log());
        let child =
            spawn_tied(self.command()).map_err(|error| format!("no server started: {error}"))?;
        let pid = child.id();
        *process = Process {
            child: Some(child),
            paused: false,
        };
        let deadline = Instant::now() + START_LIMIT;
        while Instant::now() < deadline {
            if process
                .child
                .as_mut()
                .is_some_and(|child| !matches!(child.try_wait(), Ok(None)))
            {
                process.child = None;
                return Err(told("ended at once"));
            }
            if self.answers(pid) {
                return Ok(());
            }
            std::thread::sleep(Duration::from_millis(3));
        }
        process.kill();
        Err(told("did not answer PING"))
    }

    /// Whether the server on the port answers and has the process id `pid`. An error such as NOAUTH counts as an
    /// answer, but LOADING does not.
    fn answers(&self, pid: u32) -> bool {
        let Ok(mut probe) = Probe::connect(self.port()) else {
            return false;
        };
        let ready = match probe.try_command(&["PING"]) {
            Ok(Reply::Error(text)) => !text.starts_with("LOADING"),
            Ok(_) => true,
            Err(_) => false,
        };
        ready
            && match probe.try_command(&["INFO", "server"]) {
                Ok(Reply::Bulk(info)) => {
                    String::from_utf8_lossy(&info).contains(&format!("process_id:{pid}\r"))
                }
                other => other.is_ok(),
            }
    }

    fn command(&self) -> Command {
        let program = self.options.program.clone();
        let mut command = Command::new(program.unwrap_or_else(server_program));
        // Redis 7.2 and newer refuse to start under a locale that is not installed.
        command.env("LC_ALL", "C");
        if let Some(config) = &self.options.sentinel {
            // A sentinel keeps its state in this file, so a restart must not replace it.
            let file = self.dir.path().join("sentinel.conf");
            if !file.exists() {
                fs::write(&file, config).expect("the sentinel's configuration");
            }
            command.arg(file).arg("--sentinel");
        }
        let aof = if self.options.aof { "yes" } else { "no" };
        let port = self.port().to_string();
        command.args(["--port", &port, "--bind", "127.0.0.1", "--daemonize", "no"]);
        command.args(["--save", "", "--appendonly", aof, "--logfile", "server.log"]);
        command.arg("--dir").arg(self.dir.path());
        if server_version().0 >= 7 {
            // Versions before 7.0 always allow DEBUG, and do not know this option.
            command.args(["--enable-debug-command", "local"]);
        }
        if self.is_tls() {
            self.add_tls_options(&mut command);
        }
        command.args(&self.options.args);
        command.envs(self.options.envs.iter().map(|(name, value)| (name, value)));
        let errors = fs::File::create(self.dir.path().join("stderr.log"));
        command
            .current_dir(self.dir.path())
            .stdin(Stdio::null())
            .stdout(Stdio::null());
        command.stderr(errors.map_or_else(|_| Stdio::null(), Stdio::from));
        command
    }

    fn add_tls_options(&self, command: &mut Command) {
        let certs = Path::new(env!("CARGO_MANIFEST_DIR")).join("certs");
        // Server and client certificates come from different authorities. A server also acts as a client of other
        // servers, so it must trust both.
        let authorities = self.dir.path().join("authorities.pem");
        let read = |name| fs::read(certs.join(name)).expect("a certificate");
        fs::write(&authorities, ["ca.pem", "second-ca.pem"].map(read).concat()).expect("a file");
        command.arg("--tls-ca-cert-file").arg(authorities);
        for (option, file) in [
            ("--tls-cert-file", "server.pem"),
            ("--tls-key-file", "server.key"),
            ("--tls-client-cert-file", "client.pem"),
            ("--tls-client-key-file", "client.key"),
        ] {
            command.arg(option).arg(certs.join(file));
        }
        command.args(["--tls-port", &self.public_port().to_string()]);
        command.args(["--tls-replication", "yes", "--tls-cluster", "yes"]);
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.lock().kill();
    }
}

impl Process {
    /// Sends the signal, and waits until the process has stopped or resumed.
    fn signal(&mut self, signal: i32, pausing: bool) {
        let pid = self
            .child
            .as_ref()
            .map(Child::id)
            .expect("the server is not running");
        send_signal(pid, signal).unwrap_or_else(|error| panic!("signal to {pid}: {error}"));
        let done = eventually(SIGNAL_LIMIT, || {
            matches!(state_of(pid), Some('T' | 't')) == pausing
        });
        assert!(done, "process {pid} took no notice of signal {signal}");
        self.paused = pausing;
    }

    fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            // SIGKILL also ends a stopped process. The pid cannot be reused before the wait.
            let _ = child.kill();
            let _ = child.wait();
        }
        self.paused = false;
    }
}
