//! Runs the examples that need servers, so that an example that stops working fails a test.

use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::{Duration, Instant};

use support::{Cluster, Postgres, Server, eventually, send_signal, spawn_tied};

/// Returns the path of an example's binary. Cargo may have built only this test, so the example is built first, with
/// this test's features and profile.
///
/// `scripts/test --complete` builds all examples in advance and sets `QUORUMLOCK_EXAMPLES_BUILT` to skip this build,
/// which would take the cores from the tests beside it.
pub(super) fn program(name: &str) -> PathBuf {
    let directory = support::helpers::profile_directory();
    let program = directory.join("examples").join(name);
    if std::env::var_os("QUORUMLOCK_EXAMPLES_BUILT").is_some() {
        return program;
    }
    let profile = match directory.file_name().and_then(|name| name.to_str()) {
        Some("debug") | None => "dev",
        Some(profile) => profile,
    };
    let mut build = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    build.args(["build", "--quiet", "--example", name, "--profile", profile]);
    build.arg("--features").arg(features().join(","));
    build
        .arg("--target-dir")
        .arg(directory.parent().expect("a target directory"));
    build.current_dir(env!("CARGO_MANIFEST_DIR"));
    // Remove the variables that cargo sets for tests. Otherwise cargo would rerun every build script that reads them.
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("CARGO_MANIFEST")
            || name.to_string_lossy().starts_with("CARGO_PKG")
        {
            build.env_remove(name);
        }
    }
    let built = build.output().expect("cargo runs");
    assert!(built.status.success(), "{}", text(&built.stderr));
    program
}

/// The features that this test was built with. Building an example with the same features reuses the compiled library.
fn features() -> Vec<&'static str> {
    let all = [
        ("_simulation", true),
        ("_standard-tier", true),
        ("etcd", cfg!(feature = "etcd")),
        ("fence-redis", cfg!(feature = "fence-redis")),
        ("metrics", cfg!(feature = "metrics")),
        ("postgres", cfg!(feature = "postgres")),
        ("serde", cfg!(feature = "serde")),
        ("test-util", cfg!(feature = "test-util")),
        ("tls", cfg!(feature = "tls")),
        ("zookeeper", cfg!(feature = "zookeeper")),
    ];
    all.iter()
        .filter(|(_, on)| *on)
        .map(|(name, _)| *name)
        .collect()
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn run(name: &str, nodes: &Cluster, postgres: Option<&Postgres>) -> String {
    run_on(name, &nodes.urls().join(","), postgres)
}

fn run_on(name: &str, nodes: &str, postgres: Option<&Postgres>) -> String {
    let mut command = Command::new(program(name));
    command
        .env("QUORUMLOCK_NODES", nodes)
        .env_remove("CACHE_URL");
    if let Some(postgres) = postgres {
        command.env("QUORUMLOCK_POSTGRES", postgres.config("postgres"));
    }
    let Output {
        status,
        stdout,
        stderr,
    } = command
        .stdin(Stdio::null())
        .output()
        .expect("the example runs");
    let told = text(&stdout);
    assert!(
        status.success(),
        "{name}: {status}\n{told}{}",
        text(&stderr)
    );
    told
}

/// Finds five consecutive free ports, which stand for those of `scripts/cluster up`, and returns the first. They lie
/// below the range from which the kernel gives ports to the other tests. Each test has its own `from`, because tests may
/// share a process.
fn free_base_port(from: u16) -> u16 {
    let is_free = |port| TcpListener::bind(("127.0.0.1", port)).is_ok();
    let start = from + (std::process::id() % 1_000) as u16 * 5;
    let found = (start..30_000).find(|first| (*first..first + 5).all(is_free));
    found.expect("five free ports")
}

fn run_by_default(name: &str, base: u16) -> Output {
    let mut command = Command::new(program(name));
    command.env_remove("QUORUMLOCK_NODES");
    command.env("QUORUMLOCK_CLUSTER_BASE_PORT", base.to_string());
    command.output().expect("the example runs")
}

#[test]
fn examples_use_the_local_nodes_or_say_how_to_start_them() {
    let base = free_base_port(23_000);
    let names = "blocking cache check first_lock leader_election migration operator prometheus seat_booking \
                 shared_file transfer uploads";
    for name in names.split(' ') {
        let output = run_by_default(name, base);
        assert_eq!(output.status.code(), Some(2), "{name}: {output:?}");
        assert!(
            text(&output.stderr).contains("scripts/cluster up"),
            "{name}"
        );
    }

    let nodes = Cluster::with(5, |index, server| server.port(base + index as u16));
    for down in [0, 2] {
        (0..down).for_each(|index| nodes[index].kill());
        let output = run_by_default("blocking", base);
        assert!(
            output.status.success() && output.stderr.is_empty(),
            "{output:?}"
        );
    }
    assert!(nodes[4].probe().get("quorumlock:since").is_some());
}

/// The README invites the reader to kill nodes and to start them again.
#[test]
fn examples_lock_after_the_local_nodes_restart() {
    let base = free_base_port(17_000);
    let nodes = Cluster::with(5, |index, server| {
        server.aof(true).port(base + index as u16)
    });
    for name in ["uploads", "blocking", "migration", "shared_file"] {
        let output = run_by_default(name, base);
        assert!(output.status.success(), "{name}: {output:?}");
        nodes.iter().for_each(Server::stop);
        nodes.iter().for_each(Server::restart);
    }
}

#[test]
fn seat_booking_sells_no_seat_twice() {
    let (nodes, postgres) = (Cluster::start(5), Postgres::shared());
    let told = run("seat_booking", &nodes, Some(&postgres));
    assert!(told.contains("each sold once"), "{told}");
    println!("{told}");
}

#[test]
fn seat_booking_example_works_with_postgres_alone() {
    let postgres = Postgres::shared();
    postgres.psql(quorumlock::POSTGRES_TABLE);
    let told = run_on("seat_booking", &postgres.url("postgres"), Some(&postgres));
    assert!(told.contains("each sold once"), "{told}");
}

#[test]
fn migration_example_runs_while_no_worker_holds_the_shared_lock() {
    let told = run("migration", &Cluster::start(5), None);
    assert!(told.contains("is alone, 0 workers"), "{told}");
    println!("{told}");
}

#[test]
fn operator_example_inspects_and_frees_a_lock() {
    // It may have to be built, which can take longer than the lock lasts.
    let program = program("operator");
    let nodes = Cluster::start(3);
    for node in nodes.iter() {
        let (owner, ttl) = ("ab".repeat(20), std::time::Duration::from_secs(60));
        let mut probe = node.probe();
        probe.set_raw("quorumlock:{job}", owner, Some(ttl));
    }
    let operator = |verb: &str, name: &str| {
        let mut command = Command::new(&program);
        command.env("QUORUMLOCK_NODES", nodes.urls().join(","));
        let output = command.args([verb, name]).output();
        let output = output.expect("the example runs");
        (output.status.code(), text(&output.stdout))
    };
    let (code, told) = operator("status", "job");
    assert!(code == Some(0) && told.contains("by abababab…"), "{told}");
    println!("{told}");
    let (code, told) = operator("list", "j");
    assert!(
        code == Some(0) && told.contains("\n\"job\": held"),
        "{told}"
    );
    println!("{told}");
    let (code, told) = operator("force-release", "job");
    assert!(code == Some(0) && told.contains("it was held"), "{told}");
    println!("{told}");
    assert_eq!(operator("status", "job").0, Some(1));
}

#[test]
fn shared_file_example_refuses_a_stale_write() {
    let told = run("shared_file", &Cluster::start(5), None);
    assert!(told.contains("Ada's second line is not in it"), "{told}");
    println!("{told}");
}

#[test]
fn blocking_example_writes_its_report() {
    let told = run("blocking", &Cluster::start(5), None);
    assert!(told.contains("5 pages written"), "{told}");
    assert!(told.contains("indexing, token"), "{told}");
    println!("{told}");
}

#[test]
fn transfers_in_both_directions_lose_no_money() {
    let told = run("transfer", &Cluster::start(3), None);
    assert!(told.contains("ada has 8000, bob has 12000"), "{told}");
    assert!(!told.contains("written: false"), "{told}");
}

#[test]
fn uploads_example_runs_three_at_a_time() {
    let told = run("uploads", &Cluster::start(3), None);
    assert!(told.contains("12 files uploaded, 3 at a time"), "{told}");
}

/// `cache.rs` runs this example's recipe through other faults.
#[test]
fn cache_example_saves_queries_with_and_without_a_majority() {
    let nodes = Cluster::start(3);
    assert_eq!(run("cache", &nodes, None), "requests: 90, queries: 1\n");
    nodes.iter().take(2).for_each(Server::kill);
    let told = run("cache", &nodes, None);
    assert!(
        (1..=3).any(|count| told.ends_with(&format!(" {count}\n"))),
        "{told}"
    );
}

/// Starts a candidate, and sends its output lines to `news`.
fn candidate(name: &str, nodes: &Cluster, news: &Sender<String>) -> Child {
    let mut command = Command::new(program("leader_election"));
    command.arg(name).stdin(Stdio::null());
    command.env("QUORUMLOCK_NODES", nodes.urls().join(","));
    command.stdout(Stdio::piped());
    let mut child = spawn_tied(command).expect("the example runs");
    let lines = BufReader::new(child.stdout.take().expect("a pipe")).lines();
    let news = news.clone();
    std::thread::spawn(move || {
        lines
            .map_while(Result::ok)
            .try_for_each(|line| news.send(line))
    });
    child
}

/// The candidates' output. Each line is kept until the test consumes it.
struct News {
    lines: Receiver<String>,
    kept: Vec<String>,
}

impl News {
    /// Waits for the first unconsumed line that contains `text`.
    fn of(&mut self, text: &str) -> String {
        let deadline = Instant::now() + Duration::from_secs(20);
        loop {
            if let Some(at) = self.kept.iter().position(|line| line.contains(text)) {
                return self.kept.remove(at);
            }
            let left = deadline.saturating_duration_since(Instant::now());
            let line = self.lines.recv_timeout(left);
            self.kept
                .push(line.unwrap_or_else(|_| panic!("nobody said {text:?}: {:?}", self.kept)));
        }
    }

    /// Waits for the next leader, and returns its name and term.
    fn leader(&mut self) -> (String, u64) {
        let line = self.of(" leads, term ");
        let (name, term) = line.split_once(" leads, term ").expect("both");
        (name.to_owned(), term.parse().expect("a number"))
    }
}

#[test]
fn leader_example_steps_down_on_loss_and_sigint() {
    let nodes = Cluster::start(3);
    let (send, lines) = mpsc::channel();
    let mut news = News {
        lines,
        kept: Vec::new(),
    };
    let ada = candidate("ada", &nodes, &send);
    let (first, term) = news.leader();
    assert_eq!(first, "ada");
    let bob = candidate("bob", &nodes, &send);
    news.of(&format!("bob sees ada in term {term}"));

    for node in nodes.iter() {
        node.probe().command(&["DEL", "quorumlock:{leader}"]);
    }
    let (next, second_term) = news.leader();
    assert!(second_term > term, "{second_term} after {term}");

    news.of(&format!("ada sees {next} in term {second_term}"));

    // An interrupted leader releases the lock and exits successfully.
    let (mut leaves, mut stays) = match next.as_str() {
        "ada" => (ada, bob),
        _ => (bob, ada),
    };
    send_signal(leaves.id(), libc::SIGINT).expect("it runs");
    assert!(leaves.wait().expect("it ends").success());
    let (last, third_term) = news.leader();
    assert!(last != next && third_term > second_term, "{last}");
    send_signal(stays.id(), libc::SIGINT).expect("it runs");
    assert!(stays.wait().expect("it ends").success());
    let free = || {
        nodes
            .probe()
            .owners("quorumlock:{leader}")
            .iter()
            .all(Option::is_none)
    };
    assert!(eventually(Duration::from_secs(2), free));
}

/// Fetches `/metrics` from this address.
#[cfg(feature = "metrics")]
fn scrape(address: &str) -> String {
    use std::io::{Read, Write};

    let mut stream = std::net::TcpStream::connect(address).expect("the example listens");
    let limit = Some(Duration::from_secs(10));
    stream.set_read_timeout(limit).expect("a limit");
    let request = "GET /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n";
    stream.write_all(request.as_bytes()).expect("sent");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("an answer");
    answer
}

/// Every metric is exported with its help text, and the counter of extensions advances.
#[cfg(feature = "metrics")]
#[test]
fn prometheus_example_exports_every_metric() {
    let nodes = Cluster::start(3);
    let mut command = Command::new(program("prometheus"));
    command
        .arg("0")
        .env("QUORUMLOCK_NODES", nodes.urls().join(","));
    command.stdin(Stdio::null()).stdout(Stdio::piped());
    let mut service = spawn_tied(command).expect("the example runs");
    let mut lines = BufReader::new(service.stdout.take().expect("a pipe")).lines();
    let url = lines.next().expect("a line").expect("text");
    let address = url.strip_prefix("http://").expect("a URL");
    let address = address.strip_suffix("/metrics").expect("a path").to_owned();
    // The counter of extensions is the last metric to appear, so wait until it is above zero.
    let extended = "quorumlock_extensions_total{outcome=\"renewed\"} ";
    let counted = || {
        let told = scrape(&address);
        told.contains(extended) && !told.contains(&format!("{extended}0\n"))
    };
    assert!(eventually(Duration::from_secs(20), counted));
    let told = scrape(&address);
    for name in quorumlock::metrics::names() {
        // The failure counter appears only after the first failure.
        let there = told.contains(&format!("# TYPE {name} ")) && told.contains("# HELP ");
        assert!(
            there || name == "quorumlock_node_failures_total",
            "{name}: {told}"
        );
    }
    send_signal(service.id(), libc::SIGINT).expect("it runs");
    assert!(service.wait().expect("it ends").success());
}
