//! The services of `examples/services`. Only the full tier runs them, since their frameworks take a minute to build.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::OnceLock;
use std::sync::mpsc::{self, Receiver};
use std::time::{Duration, Instant};

use support::{Cluster, eventually, send_signal, spawn_tied};

/// The time limit for a service to print an expected line.
const STEP_TIMEOUT: Duration = Duration::from_secs(20);

/// The path of a service's program. The first call builds all of them.
pub fn program(name: &str) -> PathBuf {
    static BUILT: OnceLock<PathBuf> = OnceLock::new();
    BUILT.get_or_init(|| cargo("build")).join(name)
}

/// Runs a cargo command on the examples, and returns the directory of their programs.
fn cargo(command: &str) -> PathBuf {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let target = root.join("target/services");
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.args([command, "--quiet", "--locked", "--manifest-path"]);
    cargo.arg(root.join("examples/services/Cargo.toml"));
    cargo.arg("--target-dir").arg(&target);
    let output = cargo.output().expect("cargo runs");
    let said = [output.stdout, output.stderr].concat();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&said)
    );
    target.join("debug")
}

/// A running service and its output.
struct Service {
    child: Child,
    lines: Receiver<String>,
    said: Vec<String>,
}

impl Service {
    fn start(mut command: Command, nodes: &Cluster) -> Service {
        command.env("QUORUMLOCK_NODES", nodes.urls().join(","));
        command.stdin(Stdio::null()).stdout(Stdio::piped());
        let mut child = spawn_tied(command).expect("the service runs");
        let (send, lines) = mpsc::channel();
        let said = BufReader::<ChildStdout>::new(child.stdout.take().expect("a pipe")).lines();
        std::thread::spawn(move || {
            said.map_while(Result::ok)
                .try_for_each(|line| send.send(line))
        });
        let said = Vec::new();
        Service { child, lines, said }
    }

    /// Waits until the service has printed a line that contains `text`, and returns that line.
    fn says(&mut self, text: &str) -> String {
        let deadline = Instant::now() + STEP_TIMEOUT;
        loop {
            if let Some(line) = self.said.iter().find(|line| line.contains(text)) {
                return line.clone();
            }
            let left = deadline.saturating_duration_since(Instant::now());
            let line = self.lines.recv_timeout(left);
            let said = &mut self.said;
            said.push(line.unwrap_or_else(|_| panic!("it did not say {text:?}")));
        }
    }

    /// All lines printed so far.
    fn all(&mut self) -> &[String] {
        self.said.extend(self.lines.try_iter());
        &self.said
    }

    /// Sends SIGTERM, as systemd does, and asserts a successful exit.
    fn end(&mut self) {
        send_signal(self.child.id(), libc::SIGTERM).expect("it runs");
        assert!(self.child.wait().expect("it ends").success());
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Requests a report that takes `ms` milliseconds to write.
fn ask(address: &str, ms: u64) -> TcpStream {
    request(address, &format!("POST /reports/march?ms={ms}"))
}

fn request(address: &str, method_and_path: &str) -> TcpStream {
    let mut stream = TcpStream::connect(address).expect("the service listens");
    stream
        .set_read_timeout(Some(STEP_TIMEOUT))
        .expect("a timeout");
    let request = format!(
        "{method_and_path} HTTP/1.1\r\nhost: localhost\r\ncontent-length: 0\r\n\
         connection: close\r\n\r\n"
    );
    stream.write_all(request.as_bytes()).expect("it is sent");
    stream
}

/// Reads the response, and returns its status and full text.
fn answer(mut stream: TcpStream) -> (u16, String) {
    let mut text = String::new();
    stream.read_to_string(&mut text).expect("an answer");
    let status = text.split(' ').nth(1).and_then(|code| code.parse().ok());
    (
        status.unwrap_or_else(|| panic!("no answer: {text:?}")),
        text,
    )
}

/// Starts the axum service on its own config file, and returns it with its address.
fn start_axum(nodes: &Cluster) -> (Service, String) {
    let mut command = Command::new(program("axum"));
    command.current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("examples/services"));
    command.env("SERVICE_LISTEN", "127.0.0.1:0");
    command.env("SERVICE_LOCKS__NODES", nodes.urls().join(","));
    // The TTL is longer than `STEP_TIMEOUT`, so that no test can pass merely because a lease has expired.
    command.env("SERVICE_LOCKS__TTL", "60s");
    let mut service = Service::start(command, nodes);
    let address = service.says("listening on ").replace("listening on ", "");
    (service, address)
}

#[support::tier(full, "builds examples/services")]
#[test]
fn examples_pass_their_own_tests() {
    cargo("test");
}

#[support::tier(full, "builds examples/services")]
#[test]
fn axum_example_reports_readiness_and_steps_down_on_sigterm() {
    let nodes = Cluster::start(3);
    let (mut first, _) = start_axum(&nodes);
    first.says(" leads in term ");
    let (mut second, address) = start_axum(&nodes);
    let readiness = || answer(request(&address, "GET /health/locks")).0;
    assert!(eventually(STEP_TIMEOUT, || readiness() == 200));

    nodes.iter().take(2).for_each(support::Server::pause);
    assert_eq!(readiness(), 503);
    second.says("not ready: ");
    nodes.iter().for_each(support::Server::resume);
    assert!(eventually(STEP_TIMEOUT, || readiness() == 200));

    assert!(!second.all().iter().any(|line| line.contains(" leads ")));
    first.end();
    second.says(" leads in term ");
    second.end();
}

#[support::tier(full, "builds examples/services")]
#[test]
fn axum_example_maps_lock_outcomes_to_http_statuses() {
    let nodes = Cluster::start(5);
    let (mut service, address) = start_axum(&nodes);
    let address = &*address;

    let (status, text) = answer(ask(address, 0));
    assert!(
        status == 200 && text.contains("march written, token "),
        "{text}"
    );

    // The first request holds the lock for ten seconds, so a second request times out and gets status 409.
    let gone = ask(address, 10_000);
    let held = || {
        nodes
            .probe()
            .owners("quorumlock:{report/march}")
            .iter()
            .flatten()
            .count()
    };
    assert!(eventually(STEP_TIMEOUT, || held() >= 3));
    let (status, text) = answer(ask(address, 0));
    assert!(status == 409 && text.contains("retry-after: 1"), "{text}");
    assert!(!text.contains("127.0.0.1"), "{text}");

    // A disconnect cancels the request, but its work goes on and keeps the lock.
    drop(gone);
    assert_eq!(answer(ask(address, 0)).0, 409);
    assert!(eventually(STEP_TIMEOUT, || held() == 0));
    assert_eq!(answer(ask(address, 0)).0, 200);

    // With three of five nodes paused, a request gets status 503.
    nodes.iter().take(3).for_each(support::Server::pause);
    let (status, text) = answer(ask(address, 0));
    assert!(status == 503 && text.contains("retry-after: 5"), "{text}");
    assert!(!text.contains("127.0.0.1"), "{text}");
    service.says("timed out");
    assert_eq!(answer(request(address, "GET /previews/march")).0, 200);
    // The service leads, and cannot release that lock. Its shutdown succeeds all the same.
    service.end();
    nodes.iter().for_each(support::Server::resume);
}

#[support::tier(full, "builds examples/services")]
#[test]
fn cron_example_runs_once_per_period_among_three_processes() {
    let program = program("cron");
    let nodes = Cluster::start(5);
    let host = |name: &str| {
        let mut command = Command::new(&program);
        // The period must divide a minute evenly. Otherwise the cron tick at each full minute would come early, and the
        // job would skip it.
        command
            .arg(name)
            .env("CRON", "*/10 * * * * *")
            .env("PERIOD", "10");
        Service::start(command, &nodes)
    };
    let mut hosts = ["web-1", "web-2", "web-3"].map(host);
    hosts
        .iter_mut()
        .for_each(|host| drop(host.says(" waits for ")));
    // In each period, every host prints that it ran or skipped the job, and exactly one host must have run it.
    let periods = |host: &mut Service| {
        let ends = [" is done", " skips: done elsewhere"];
        let of = |line: &&String| ends.iter().any(|end| line.contains(end));
        host.all().iter().filter(of).count()
    };
    let once_each = eventually(2 * STEP_TIMEOUT, || {
        let heard = hosts.each_mut().map(periods);
        let said = hosts.iter().flat_map(|host| &host.said);
        let works = said.filter(|line| line.contains(" works, token ")).count();
        // A host that started before the others may have seen one more period.
        heard.iter().all(|&periods| periods >= 2) && heard.iter().max() == Some(&works)
    });
    assert!(once_each, "{:#?}", hosts.each_ref().map(|host| &host.said));
    hosts.iter_mut().for_each(Service::end);
}

#[cfg(feature = "postgres")]
#[support::tier(full, "builds examples/services")]
#[test]
fn sqlx_example_refuses_a_late_write() {
    let program = program("sqlx");
    let (nodes, database) = (Cluster::start(1), support::Postgres::start());
    let mut command = Command::new(program);
    command.env("DATABASE_URL", database.url("postgres"));
    Service::start(command, &nodes).says("ada is refused");
    assert_eq!(database.psql("SELECT buyer FROM booking").trim(), "bob");
}
