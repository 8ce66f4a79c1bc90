//! A holder of this checkout whose process is stopped for longer than its lease, and which writes after its successor.

use std::error::Error;
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::thread;

use quorumlock::{Config, blocking};
use serde::{Deserialize, Serialize};

use crate::history::time_until;
use crate::library::{Endpoints, TTL};
use crate::rules::Timeline;

/// What a holder sends to the resource.
#[derive(Deserialize, Serialize)]
struct Write {
    token: u64,
    is_held: bool,
}

/// The holder's process. It writes when it has the lock, and again when its input is closed, whether or not it is held.
pub fn hold() -> Result<(), Box<dyn Error>> {
    let client = blocking::Client::with_config(Config::from_env()?)?;
    let guard = client.lock("paused").acquire()?;
    let write = || {
        let (token, is_held) = (guard.fencing_token().into(), guard.is_held());
        println!("{}", serde_json::json!(Write { token, is_held }));
    };
    write();
    std::io::read_to_string(std::io::stdin())?;
    write();
    Ok(())
}

struct Holder(Child);

impl Holder {
    fn start(endpoints: &Endpoints) -> Self {
        let mut command = Command::new(std::env::current_exe().expect("this program"));
        command
            .arg("--holder")
            .env_clear()
            .envs(endpoints.variables())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        Self(support::spawn_tied(command).expect("a process"))
    }

    fn next_write(&mut self) -> Option<Write> {
        let line = BufReader::new(self.0.stdout.as_mut()?).lines().next()?;
        serde_json::from_str(&line.ok()?).ok()
    }

    fn signal(&self, signal: i32) {
        support::send_signal(self.0.id(), signal).expect("the holder runs");
    }
}

impl Drop for Holder {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

pub struct Paused {
    endpoints: Endpoints,
    holder: Holder,
}

impl Paused {
    /// Returns when the holder has its lock.
    pub fn start(endpoints: Endpoints) -> Self {
        let mut holder = Holder::start(&endpoints);
        holder.next_write().expect("healthy nodes");
        Self { endpoints, holder }
    }

    pub fn on_fault(&self) {
        self.holder.signal(libc::SIGSTOP);
    }

    /// Returns each broken rule with its evidence.
    pub fn judge(mut self, timeline: &Timeline) -> Vec<(String, String)> {
        let mut successor = Holder::start(&self.endpoints);
        let Some(newer) = successor.next_write() else {
            return vec![(
                "rule 3, a paused holder's lock stays blocked".to_owned(),
                "its successor gave up".to_owned(),
            )];
        };
        thread::sleep(time_until(timeline.fault.end + TTL.as_secs_f64()));
        // The input is closed first, so that the holder writes before its client can ask a node.
        drop(self.holder.0.stdin.take());
        self.holder.signal(libc::SIGCONT);
        let stale = self.holder.next_write().expect("the holder resumes");

        let mut breaches = Vec::new();
        if stale.is_held {
            breaches.push((
                "rule 0, a second holder".to_owned(),
                "the paused holder's guard was still held".to_owned(),
            ));
        }
        // A fenced resource refuses only tokens below the highest that it has seen.
        if stale.token >= newer.token {
            let evidence = format!("token {} was accepted after {}", stale.token, newer.token);
            breaches.push(("rule 0, a stale write".to_owned(), evidence));
        }
        breaches
    }
}
