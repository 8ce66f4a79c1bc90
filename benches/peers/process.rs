//! A worker: a child process that receives requests and sends replies as lines of JSON.
//!
//! ```text
//! → {"op":"connect","urls":[…],"warm_ms":200,"tasks":1,"key":"…"}
//!                                   ← {"ready":"rslock 0.10.0"}
//! → {"op":"run","key":"…","tasks":8,"ms":2000,"at":…,"shared":true,"section_us":1000,"pause_us":0}
//!                                   ← {"holds":[[task,asked,got,done],…],"failed":0}
//! → {"op":"run",…,"shared":false}   ← {"p50":…,"pairs":…,"failed":0,"wall_us":…}
//! ```
//!
//! Times are microseconds of CLOCK_MONOTONIC, which all processes of the machine share. `got` and
//! `done` are 0 for a task that still waited at the end. A worker ends when its input does.

use std::{
    io::{BufRead, BufReader, Write},
    process::{Child, ChildStdin, Stdio},
    sync::{
        Arc, Mutex,
        mpsc::{self, Receiver, RecvTimeoutError},
    },
    thread,
    time::Duration,
};

use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};

use crate::contenders::Contender;

/// The workload of one run.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Job {
    /// The shared key, or the prefix of the fresh keys.
    pub key: String,
    pub tasks: usize,
    pub ms: u64,
    /// The start time, on the clock of `now`.
    pub at: u64,
    /// Whether all tasks compete for one key. Otherwise each acquisition uses a fresh key.
    pub shared: bool,
    /// How long a task holds the shared key.
    pub section_us: u64,
    /// How long a task pauses after it has released the shared key.
    pub pause_us: u64,
}

/// A request to a worker.
#[derive(Debug, Deserialize, Serialize)]
#[serde(tag = "op", rename_all = "lowercase")]
pub enum Order {
    Connect {
        urls: Vec<String>,
        /// How long the worker warms up, by acquiring and releasing fresh keys, before it reports that it is ready.
        warm_ms: u64,
        tasks: usize,
        key: String,
    },
    Run(Job),
}

/// The task's number, and the times at which it asked for the lock, got it and finished with it.
pub type Hold = (u64, u64, u64, u64);

/// A worker's reply.
#[derive(Debug, Deserialize, Serialize)]
#[serde(untagged)]
pub enum Answer {
    Ready {
        ready: String,
    },
    Holds {
        holds: Vec<Hold>,
        failed: u64,
    },
    Pairs {
        p50: f64,
        pairs: u64,
        failed: u64,
        wall_us: f64,
    },
    Error {
        error: String,
    },
}

/// The current time in microseconds on the monotonic clock, which all workers share.
pub fn now() -> u64 {
    let time = clock_gettime(ClockId::Monotonic);
    let seconds = u64::try_from(time.tv_sec).unwrap_or_default();
    let nanos = u64::try_from(time.tv_nsec).unwrap_or_default();
    seconds * 1_000_000 + nanos / 1_000
}

/// A running worker process, which is killed when this value is dropped.
pub struct Worker {
    child: Child,
    input: ChildStdin,
    lines: Receiver<String>,
    /// The last line on the worker's standard error that contains "Error".
    complaint: Arc<Mutex<Option<String>>>,
}

impl Worker {
    /// Starts a worker, which does not connect yet.
    pub fn start(contender: &Contender) -> Result<Self, String> {
        let mut child = contender
            .command()
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .map_err(|error| format!("cannot be started: {error}"))?;
        let pipes = (child.stdin.take(), child.stdout.take(), child.stderr.take());
        let (Some(input), Some(output), Some(errors)) = pipes else {
            return Err("has no pipes".to_owned());
        };
        let (sender, lines) = mpsc::channel();
        thread::spawn(move || {
            for line in BufReader::new(output).lines().map_while(Result::ok) {
                if sender.send(line).is_err() {
                    break;
                }
            }
        });
        let complaint = Arc::new(Mutex::new(None));
        let last = Arc::clone(&complaint);
        thread::spawn(move || {
            for line in BufReader::new(errors).lines().map_while(Result::ok) {
                if line.contains("Error")
                    && let Ok(mut last) = last.lock()
                {
                    *last = Some(line.trim().to_owned());
                }
            }
        });
        Ok(Self {
            child,
            input,
            lines,
            complaint,
        })
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    pub fn tell(&mut self, order: &Order) -> Result<(), String> {
        let mut line = serde_json::to_string(order).map_err(|error| error.to_string())?;
        line.push('\n');
        self.input
            .write_all(line.as_bytes())
            .map_err(|_| self.end())
    }

    pub fn answer(&mut self, limit: Duration) -> Result<Answer, String> {
        let line = self
            .lines
            .recv_timeout(limit)
            .map_err(|error| match error {
                RecvTimeoutError::Timeout => format!("no answer within {limit:?}"),
                RecvTimeoutError::Disconnected => self.end(),
            })?;
        match serde_json::from_str(&line).map_err(|error| format!("answered {error}"))? {
            Answer::Error { error } => Err(error),
            answer => Ok(answer),
        }
    }

    /// The error message for a worker that has exited.
    fn end(&self) -> String {
        // Give the thread that reads standard error time to read the worker's last lines.
        thread::sleep(Duration::from_millis(100));
        let complaint = self.complaint.lock().ok().and_then(|last| last.clone());
        complaint.unwrap_or_else(|| "its worker has ended".to_owned())
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        // The errors are ignored, because these calls fail only if the process has already ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
