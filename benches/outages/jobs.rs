//! Jobs under this checkout's `quorumlock run`. Some end just after the fault has begun, and the others work through it.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::Duration;

use crate::history::time_until;
use crate::library::Endpoints;
use crate::rules::Timeline;

/// How many jobs of each kind there are.
const COUNT: usize = 4;
/// The time between two starts, so that the fault meets the jobs at different points between their extensions.
const STAGGER: Duration = Duration::from_millis(800);
/// How far into the fault the early jobs end.
const EARLY_END: Duration = Duration::from_millis(300);

pub struct Jobs {
    endpoints: Endpoints,
    early: Vec<Child>,
    lasting: Vec<Child>,
}

impl Jobs {
    /// Returns when all jobs have their locks.
    pub fn start(endpoints: Endpoints) -> Self {
        let (mut early, mut lasting) = (Vec::new(), Vec::new());
        for index in 0..COUNT {
            // This TTL outlasts the case, so only a release frees the lock.
            early.push(start(&endpoints, &["--ttl=60s", &format!("early{index}")]));
            lasting.push(start(&endpoints, &[&format!("lasting{index}")]));
            thread::sleep(STAGGER);
        }
        Self {
            endpoints,
            early,
            lasting,
        }
    }

    pub fn on_fault(&mut self) {
        thread::sleep(EARLY_END);
        for job in &mut self.early {
            drop(job.stdin.take());
        }
    }

    /// Returns each broken rule with its evidence.
    pub fn judge(self, timeline: &Timeline) -> Vec<(&'static str, String)> {
        // The kernel delivers the release of a process that has exited, and doubles its pauses. So it gets more time
        // than a recovery.
        thread::sleep(time_until(timeline.end));
        let jobs = self.early.into_iter().chain(self.lasting);
        let mut breaches = Vec::from_iter(
            jobs.filter_map(failure)
                .map(|why| ("rule 2, a failed job", why)),
        );
        for index in 0..COUNT {
            let next = run(&self.endpoints, &["--wait=1s", &format!("early{index}")]);
            breaches.extend(
                failure(next).map(|why| ("rule 3, an ended job's lock stays blocked", why)),
            );
        }
        breaches
    }
}

/// Runs a job that prints a line, and ends when its input is closed.
fn run(endpoints: &Endpoints, arguments: &[&str]) -> Child {
    let program = std::env::var_os("QUORUMLOCK_COMMAND")
        .expect("QUORUMLOCK_COMMAND, which scripts/bench sets");
    let mut command = Command::new(program);
    command
        .args(["run", "--config=/dev/null"])
        .args(arguments)
        .args(["/bin/sh", "-c", "echo; read -r line || true"])
        .env_clear()
        .envs(endpoints.variables())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    support::spawn_tied(command).expect("the command starts")
}

fn start(endpoints: &Endpoints, arguments: &[&str]) -> Child {
    let mut job = run(endpoints, arguments);
    let line = BufReader::new(job.stdout.as_mut().expect("a pipe"))
        .lines()
        .next();
    assert!(line.is_some(), "a job did not start: {:?}", failure(job));
    job
}

/// Ends the job, and returns its status and messages unless it has succeeded.
fn failure(job: Child) -> Option<String> {
    let output = job.wait_with_output().expect("a child process");
    let messages = String::from_utf8_lossy(&output.stderr).replace('\n', " ");
    (!output.status.success()).then(|| format!("{}: {messages}", output.status))
}
