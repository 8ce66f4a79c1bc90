//! Jobs under this checkout's `quorumlock run`, with default settings. Some end at random times during the fault, and
//! the others work through it.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::case::Case;
use crate::history::{now, time_until};
use crate::library::Endpoints;
use crate::rules::{Timeline, rule_for_callers, rule_for_holders};

/// How many jobs of each kind there are.
const COUNT: usize = 5;
/// The time between two starts, so that the fault meets the jobs at different points between their extensions.
const STAGGER: Duration = Duration::from_millis(600);
/// The seconds between two extensions by `run`.
const EXTEND_EVERY: f64 = 1.0;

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
            early.push(start(&endpoints, &[&format!("early{index}")]));
            lasting.push(start(&endpoints, &[&format!("lasting{index}")]));
            thread::sleep(STAGGER);
        }
        Self {
            endpoints,
            early,
            lasting,
        }
    }

    pub fn on_fault(&mut self, case: &Case) {
        let start = now();
        for (job, end) in self.early.iter_mut().zip(early_ends(case)) {
            thread::sleep(time_until(start + end));
            drop(job.stdin.take());
        }
    }

    /// Returns each broken rule with its evidence.
    pub fn judge(self, case: &Case, timeline: &Timeline) -> Vec<(String, String)> {
        // After an outage that a job survives, its lease outlasts the recovery. So only a release has freed the lock by then.
        thread::sleep(time_until(timeline.due));
        let successors = Vec::from_iter(
            (0..COUNT).map(|index| run(&self.endpoints, &["--nonblock", &format!("early{index}")])),
        );
        let blocked = format!(
            "{}, an ended job's lock stays blocked",
            rule_for_callers(case)
        );
        let refusals = successors.into_iter().filter_map(failure);
        let mut breaches = Vec::from_iter(refusals.map(|why| (blocked.clone(), why)));

        thread::sleep(time_until(timeline.end));
        let failed = format!("{}, a failed job", rule_for_holders(case));
        let jobs = self.early.into_iter().chain(self.lasting);
        breaches.extend(jobs.filter_map(failure).map(|why| (failed.clone(), why)));
        breaches
    }
}

/// The seconds from the fault's start to the end of each early job, in ascending order.
///
/// Each job ends in its own fifth of the fault, so that with any seed some release follows an unanswered extension. A
/// clock step has no length, but each job learns of it only at its next extension.
fn early_ends(case: &Case) -> [f64; COUNT] {
    let mut rng = StdRng::seed_from_u64(case.seed);
    let share = case.seconds.max(EXTEND_EVERY) / COUNT as f64;
    std::array::from_fn(|index| share * (index as f64 + rng.random_range(0.0..1.0)))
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::case::{Scene, all};
    use crate::library::TTL;

    fn outages_with_jobs() -> Vec<Case> {
        let mut cases = Vec::from_iter((0..100).flat_map(all));
        cases.retain(|case| case.scene == Scene::Jobs && case.stops_majority());
        assert!(!cases.is_empty());
        cases
    }

    #[test]
    fn some_job_ends_behind_an_unanswered_extension() {
        for case in outages_with_jobs() {
            let ends = early_ends(&case);
            assert!(ends.is_sorted() && ends[0] < EXTEND_EVERY, "{ends:?}");
            assert!(
                (EXTEND_EVERY..case.seconds).contains(&ends[COUNT - 1]),
                "{ends:?}"
            );
        }
    }

    #[test]
    fn expiry_cannot_pass_for_a_release() {
        for case in outages_with_jobs() {
            let due = Timeline::new(&case, 0.0..case.seconds).due;
            assert!(due < TTL.as_secs_f64() - EXTEND_EVERY, "{}", case.name);
        }
    }
}
