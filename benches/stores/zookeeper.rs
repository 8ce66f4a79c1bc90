//! Compares the library with kazoo's `Lock` on three ZooKeeper servers. kazoo runs in a Python process, with a thread
//! for each task.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use support::Zookeeper;
use support::bench::Contender;

use super::{CLIENTS, Names, Work, compare, library, queues};

pub fn run() {
    let ensemble = Zookeeper::start_with(3, "tickTime=2000\nforceSync=yes\nmaxClientCnxns=0");
    let hosts = ensemble.hosts();
    let url = |host| format!("zookeeper://{host}");
    let urls: Vec<_> = hosts.iter().map(url).collect();
    compare("ZooKeeper", |names| {
        let clients = if names == Names::Shared { CLIENTS } else { 1 };
        let kazoo = kazoo(&hosts, names, clients, Duration::ZERO);
        let kazoo = kazoo.map(|work| Contender::whole("kazoo", work));
        kazoo.into_iter().chain([library(&urls, names)]).collect()
    });
    let kazoo = kazoo(&hosts, Names::Shared, queues::many(), queues::WORK);
    queues::compare(
        "ZooKeeper",
        &urls,
        0.8,
        kazoo.map(|work| ("kazoo", work)).as_slice(),
        None,
    );
}

/// The process of `kazoo_worker.py`. It ends when its input is closed.
struct Worker {
    child: Child,
    output: BufReader<ChildStdout>,
}

impl Worker {
    fn read_line(&mut self) -> String {
        let mut line = String::new();
        self.output
            .read_line(&mut line)
            .expect("the worker's output");
        line
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        let _ = self.child.wait();
    }
}

/// Each lock is held for `hold`. Returns `None` if Python or kazoo is not installed.
fn kazoo(hosts: &[String], names: Names, clients: usize, hold: Duration) -> Option<Work> {
    let mut python = Command::new("python3");
    python.args(["-c", include_str!("kazoo_worker.py"), &hosts.join(",")]);
    python.args([
        format!("{names:?}"),
        clients.to_string(),
        hold.as_secs_f64().to_string(),
    ]);
    let started = python.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
    let worker = started.ok().and_then(|mut child| {
        let output = BufReader::new(child.stdout.take()?);
        let mut worker = Worker { child, output };
        (worker.read_line() == "ready\n").then_some(worker)
    });
    let Some(worker) = worker.map(Mutex::new) else {
        eprintln!("kazoo is left out: install it with `python3 -m pip install kazoo`");
        return None;
    };
    Some(Box::new(move |tasks, prefix, end| {
        let mut worker = worker.lock().expect("no panic");
        let seconds = end.saturating_duration_since(Instant::now()).as_secs_f64();
        let input = worker.child.stdin.as_mut().expect("a pipe");
        writeln!(input, "{tasks} {prefix} {seconds}").expect("the worker runs");
        let line = worker.read_line();
        let nanos = line
            .split_whitespace()
            .map(|word| word.parse().expect("a number"));
        (nanos.map(Duration::from_nanos).collect(), 0)
    }))
}
