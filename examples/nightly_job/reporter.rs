//! The worker's end of the pipes to the parent process, which runs the scenario.

use std::cell::Cell;
use std::io::{self, BufRead, Write};
use std::process::exit;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorumlock::{Attempt, Loss};

use crate::events::{EventKind, WorkerEvent, clock};
use crate::worker::{MARGIN, TTL};

/// Set when the parent says that the job needs no more pages.
static COMPLETE: AtomicBool = AtomicBool::new(false);

/// The time that the library subtracts from the TTL: the default drift factor of 1 %, plus the margin.
const DRIFT_ALLOWANCE: Duration =
    Duration::from_millis(TTL.as_millis() as u64 / 100).saturating_add(MARGIN);

/// Reports a worker's events to the parent process, and receives the parent's message that the job is complete.
pub struct Reporter {
    /// The end of the lock's validity, as last observed.
    valid_until: Cell<Duration>,
}

impl Reporter {
    /// Starts reading standard input. The worker exits when the parent closes the pipe or dies.
    pub fn new() -> Self {
        std::thread::spawn(|| {
            for line in io::stdin().lock().lines() {
                match line.as_deref() {
                    Ok("complete") => COMPLETE.store(true, Ordering::SeqCst),
                    _ => break,
                }
            }
            exit(0);
        });
        Reporter {
            valid_until: Cell::new(Duration::ZERO),
        }
    }

    pub fn begin(&self, left: Duration) {
        self.tell(EventKind::Won(left));
        self.valid_until.set(clock() + left);
    }

    pub fn page(&self, left: Duration) {
        self.tell(EventKind::Page(left));
        self.valid_until.set(clock() + left);
    }

    /// Whether the job needs no more pages.
    pub fn is_complete(&self) -> bool {
        COMPLETE.swap(false, Ordering::SeqCst)
    }

    pub fn done(&self) {
        self.tell(EventKind::Done);
    }

    /// Reports a lost lock, and whether the worker noticed the loss before another client could acquire the lock. That
    /// becomes possible when the keys expire on the nodes, one drift allowance after the validity ends.
    pub fn lost(&self, loss: Loss) {
        let keys_end = self.valid_until.get() + DRIFT_ALLOWANCE;
        let now = clock();
        self.tell(match keys_end.checked_sub(now) {
            Some(spare) => EventKind::Lost {
                spare,
                why: loss.to_string(),
            },
            None => EventKind::LostLate { by: now - keys_end },
        });
    }

    /// Reports an outage in one short line. The error's own message also names nodes and a remedy.
    pub fn unavailable(&self, after: Duration, attempt: &Attempt) {
        let votes = attempt.votes();
        let faults: Vec<_> = votes.iter().filter_map(|vote| vote.vote.fault()).collect();
        let (failed, all) = (faults.len(), votes.len());
        let mut why = format!("{failed} of {all} nodes fail");
        if let Some(fault) = faults.first() {
            why = format!("{why} ({fault})");
        }
        self.tell(EventKind::Unavailable { after, why });
    }

    fn tell(&self, what: EventKind) {
        // A failed write means that the parent has exited, so the worker exits too.
        if writeln!(io::stdout(), "{}", WorkerEvent::now(what)).is_err() {
            exit(0);
        }
    }
}
