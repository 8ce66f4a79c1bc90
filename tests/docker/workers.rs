//! Three containers that run the worker of examples/nightly_job, and the events that they report.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, Stdio};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::containers::{self, Network};
use crate::events::{EventKind, WorkerEvent, clock};
use crate::overlap_check::OverlapCheck;

pub const WORKERS: usize = containers::WORKERS.len();

/// The workers. Dropping this closes their stdin, which makes them exit.
pub struct Workers {
    workers: Vec<(Child, ChildStdin)>,
    reports: Arc<Mutex<Reports>>,
}

#[derive(Default)]
struct Reports {
    news: Vec<(usize, WorkerEvent)>,
    witness: OverlapCheck,
    /// The violations of mutual exclusion that `witness` has found in the workers' reports.
    wrong: Vec<String>,
}

impl Workers {
    pub fn start(network: &Network) -> Workers {
        let reports = Arc::<Mutex<Reports>>::default();
        let start = |(index, name): (usize, &&str)| {
            let mut run = network.run(name);
            run.args(["--interactive", "--env"]);
            run.arg(format!("QUORUMLOCK_NODES={}", network.urls().join(",")));
            run.args([network.name(), "worker"]);
            run.stdin(Stdio::piped()).stdout(Stdio::piped());
            let mut process = run.spawn().expect("docker runs");
            let lines = BufReader::new(process.stdout.take().expect("a pipe")).lines();
            let (stdin, reports) = (process.stdin.take().expect("a pipe"), Arc::clone(&reports));
            std::thread::spawn(move || {
                for line in lines.map_while(Result::ok) {
                    let news: WorkerEvent = line.parse().unwrap_or_else(|error| panic!("{error}"));
                    let mut reports = reports.lock().unwrap();
                    let noted = reports.witness.note(index, &news);
                    reports.wrong.extend(noted.err());
                    reports.news.push((index, news));
                }
            });
            (process, stdin)
        };
        let workers = containers::WORKERS.iter().enumerate().map(start).collect();
        Workers { workers, reports }
    }

    fn reports(&self) -> MutexGuard<'_, Reports> {
        let reports = self.reports.lock().unwrap();
        assert_eq!(reports.wrong, Vec::<String>::new());
        reports
    }

    /// The number of events so far, for use as the `from` of [`Workers::expect`].
    pub fn now(&self) -> usize {
        self.reports().news.len()
    }

    pub fn at_work(&self) -> Option<usize> {
        self.reports().witness.at_work()
    }

    /// Whether a matching event has occurred since `from`.
    pub fn heard(&self, from: usize, wanted: impl Fn(usize, &EventKind) -> bool) -> bool {
        let reports = self.reports();
        reports.news[from..]
            .iter()
            .any(|(worker, news)| wanted(*worker, &news.what))
    }

    /// Waits for a matching event since `from`.
    pub fn expect(&self, from: usize, what: &str, wanted: impl Fn(usize, &EventKind) -> bool) {
        self.wait(what, || self.heard(from, &wanted).then_some(()));
    }

    /// Waits until a worker runs the job, and returns its index.
    pub fn winner(&self) -> usize {
        self.wait("somebody at work", || self.at_work())
    }

    fn wait<T>(&self, what: &str, check: impl Fn() -> Option<T>) -> T {
        let end = Instant::now() + Duration::from_secs(20);
        loop {
            if let Some(found) = check() {
                return found;
            }
            if Instant::now() >= end {
                let news = &self.reports().news;
                let last = &news[news.len().saturating_sub(20)..];
                panic!("{what}: it did not come; the last news: {last:#?}");
            }
            // Sleep without holding the mutex, because the threads that read the workers' output need it.
            sleep(Duration::from_millis(20));
        }
    }

    /// Asserts that `worker` keeps writing pages for `time`, and that no other worker takes over.
    pub fn stays_at_work(&self, worker: usize, time: Duration) {
        let (from, until) = (self.now(), clock() + time);
        let page = |news: &WorkerEvent| matches!(news.what, EventKind::Page(_)) && news.at >= until;
        self.wait("a page", || {
            self.reports().news[from..]
                .iter()
                .any(|(who, news)| *who == worker && page(news))
                .then_some(())
        });
        let others = |who, what: &EventKind| who != worker && matches!(what, EventKind::Won(_));
        assert!(
            !self.heard(from, others),
            "another took over from worker {worker}"
        );
    }

    /// Tells a worker that its job is done, and waits until it releases the lock.
    pub fn complete(&mut self, worker: usize) {
        let from = self.now();
        self.workers[worker]
            .1
            .write_all(b"complete\n")
            .expect("it listens");
        self.expect(from, "the end of the job", |who, what| {
            who == worker && *what == EventKind::Done
        });
    }

    /// Returns how often a worker held the job. Panics if two workers ever overlapped.
    pub fn verdict(self) -> usize {
        self.reports().witness.verdict().unwrap()
    }
}

impl Drop for Workers {
    fn drop(&mut self) {
        for (mut process, stdin) in self.workers.drain(..) {
            drop(stdin);
            let _ = process.wait();
        }
    }
}
