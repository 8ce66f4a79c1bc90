//! A new user's experiments with the README's program: it soon has its lock, or logs why not and until when.

use std::io::{BufRead, BufReader, Read};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::{LazyLock, mpsc};
use std::thread;
use std::time::Duration;

use quorumlock::blocking::Client;
use quorumlock::{Config, RestartGuard};
use support::{Cluster, Reply, Server, ServerClock, eventually, spawn_tied};

static PROGRAM: LazyLock<PathBuf> = LazyLock::new(|| super::examples::program("first_lock"));

const STEP_TIMEOUT: Duration = Duration::from_secs(30);

/// A run of the program, which is killed on drop.
struct Run {
    child: Child,
    /// What the program prints itself.
    lines: mpsc::Receiver<String>,
    log: mpsc::Receiver<String>,
}

impl Run {
    fn start(nodes: &Cluster) -> Run {
        let mut command = Command::new(&*PROGRAM);
        command
            .env("QUORUMLOCK_NODES", nodes.urls().join(","))
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut child = spawn_tied(command).unwrap();
        let (stdout, stderr) = (child.stdout.take().unwrap(), child.stderr.take().unwrap());
        let output = BufReader::new(stdout.chain(stderr));
        let ((to_lines, lines), (to_log, log)) = (mpsc::channel(), mpsc::channel());
        thread::spawn(move || {
            output.lines().map_while(Result::ok).try_for_each(|line| {
                if line.contains(" WARN") || line.contains(" INFO") {
                    to_log.send(line)
                } else {
                    to_lines.send(line)
                }
            })
        });
        Run { child, lines, log }
    }

    #[track_caller]
    fn assert_prints(&self, start: &str) {
        let line = self.lines.recv_timeout(STEP_TIMEOUT).unwrap();
        assert!(line.starts_with(start), "{line}");
    }

    #[track_caller]
    fn assert_logs(&self, text: &str) {
        while !self
            .log
            .recv_timeout(STEP_TIMEOUT)
            .expect(text)
            .contains(text)
        {}
    }

    #[track_caller]
    fn assert_locks(&self) {
        let line = self.lines.recv_timeout(Duration::from_secs(3)).unwrap();
        assert!(line.starts_with("Locked"), "{line}");
    }

    /// Starts the program on nodes without a vote. `Client::ready` must name `cause`, and the program must log its wait.
    #[track_caller]
    fn start_paused(nodes: &Cluster, cause: &str) -> Run {
        let config = Config::new(nodes.urls()).restart_guard(RestartGuard::TrustAof);
        let why = Client::with_config(config).unwrap().ready().unwrap_err();
        let why = why.to_string();
        assert!(why.starts_with("locks pause for "), "{why}");
        // Nodes with two different causes need room for their total, and for naming the prefix.
        assert!(why.contains(cause) && why.len() <= 236, "{why}");
        let run = Run::start(nodes);
        run.assert_logs("waiting until enough nodes count");
        run
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Five nodes with the persistence of `docker-compose.yml`.
fn new_nodes() -> Cluster {
    LazyLock::force(&PROGRAM);
    Cluster::with(5, |_, server| {
        server
            .untouched()
            .aof(true)
            .args(["--appendfsync", "everysec"])
    })
}

/// Nodes on which the program has run to its end.
fn used_nodes() -> Cluster {
    let nodes = new_nodes();
    let mut first = Run::start(&nodes);
    first.assert_locks();
    assert!(first.child.wait().unwrap().success());
    nodes
}

#[test]
fn example_is_the_readmes_program() {
    // The example has its settings in code, so that it needs no file.
    let code = |text: &'static str| {
        let lines = text.lines().skip_while(|line| *line != "#[tokio::main]");
        let lines = lines.take_while(|line| *line != "```");
        lines
            .filter(|line| !line.contains("let client ="))
            .collect::<Vec<_>>()
    };
    assert_eq!(
        code(include_str!("../../../README.md")),
        code(include_str!("../../../examples/first_lock.rs"))
    );
}

#[test]
fn shows_nodes_that_go_down_and_come_back() {
    let nodes = new_nodes();
    let run = Run::start(&nodes);
    run.assert_locks();
    nodes[0].kill();
    run.assert_logs("the node is down");
    nodes[0].restart();
    run.assert_logs("the node is back");
    run.assert_prints("Released");
}

#[test]
fn explains_a_lost_majority() {
    let nodes = new_nodes();
    let run = Run::start(&nodes);
    run.assert_locks();
    nodes.iter().take(3).for_each(Server::kill);
    run.assert_prints("Error: the lock was lost");
}

/// To the nodes, `docker compose restart` is the same as `down` and `up`.
#[test]
fn locks_after_all_nodes_restart() {
    let nodes = used_nodes();
    nodes.iter().for_each(Server::stop);
    nodes.iter().for_each(Server::restart);
    Run::start(&nodes).assert_locks();
}

#[test]
fn locks_after_three_killed_nodes_return() {
    let nodes = used_nodes();
    nodes.iter().take(3).for_each(Server::kill);
    nodes.iter().take(3).for_each(Server::restart);
    Run::start(&nodes).assert_locks();
}

#[test]
fn locks_after_two_return_and_a_third_dies() {
    let nodes = used_nodes();
    nodes.iter().take(2).for_each(Server::restart);
    nodes[2].kill();
    Run::start(&nodes).assert_locks();
}

#[test]
fn explains_five_nodes_after_one() {
    let nodes = new_nodes();
    let single = Client::open([nodes[0].url()]).unwrap();
    single.lock("report").run(|_held| ()).unwrap();
    // Nodes that are first used within ten seconds of each other may count as one new set.
    thread::sleep(Duration::from_secs(11));
    Run::start_paused(&nodes, "joined late");
}

#[test]
fn explains_three_of_five_and_its_remedy_works() {
    let nodes = new_nodes();
    nodes.iter().skip(3).for_each(Server::kill);
    let cause = "5 of 5 nodes unusable: 3 had no data under this prefix, 2 failed";
    let run = Run::start_paused(&nodes, cause);
    nodes[3].restart();
    run.assert_locks();
}

#[test]
fn explains_flushall_beside_a_holder() {
    let nodes = new_nodes();
    let holder = Run::start(&nodes);
    holder.assert_locks();
    for node in nodes.iter() {
        node.probe().command(&["FLUSHALL"]);
    }
    // The holder notices at its next extension, and records the loss on the nodes.
    let is_recorded =
        |node: &Server| node.probe().command(&["KEYS", "*since"]) != Reply::Array(Vec::new());
    assert!(eventually(Duration::from_secs(10), || nodes
        .iter()
        .all(is_recorded)));
    Run::start_paused(&nodes, "lost data");
}

/// The program exits with an error if it has lost its lock.
#[support::tier(full, "runs the program twice to its end")]
#[test]
fn two_programs_take_turns_under_stepping_clocks() {
    LazyLock::force(&PROGRAM);
    let clock = ServerClock::default();
    let nodes = Cluster::with(5, |_, server| clock.of(server));
    let first = Run::start(&nodes);
    first.assert_locks();
    let second = Run::start(&nodes);
    for step in 1..=6 {
        thread::sleep(Duration::from_secs(2));
        // The first program works for 15 s.
        assert!(step > 3 || second.lines.try_recv().is_err(), "two holders");
        clock.set_ahead(Duration::from_millis(400) * step);
        thread::sleep(Duration::from_secs(3));
    }
    second.assert_locks();
    for mut run in [first, second] {
        assert!(run.child.wait().unwrap().success());
    }
}
