//! The events that a worker reports to the parent process, one line of text each.

use std::fmt;
use std::str::FromStr;
use std::time::{Duration, SystemTime};

/// A worker's event with its timestamp.
#[derive(Clone, Debug)]
pub struct WorkerEvent {
    /// Unix time. All processes of the demo share this machine's clock.
    pub at: Duration,
    pub what: EventKind,
}

/// The kind of event.
#[derive(Clone, Debug, PartialEq)]
pub enum EventKind {
    /// The worker acquired the lock with this validity, and starts the job.
    Won(Duration),
    /// The worker wrote a page, with this much validity left.
    Page(Duration),
    /// The job is done; the lock is released next.
    Done,
    /// The worker lost the lock, and noticed the loss while no other client could acquire the lock for another `spare`.
    Lost { spare: Duration, why: String },
    /// The worker noticed the loss only after another client could have acquired the lock.
    LostLate { by: Duration },
    /// An acquire failed after the duration `after`, because no quorum answered.
    Unavailable { after: Duration, why: String },
    /// The worker process exited. The text quotes its last unparsable line, if any.
    Gone(String),
}

impl WorkerEvent {
    pub fn now(what: EventKind) -> Self {
        WorkerEvent { at: clock(), what }
    }
}

/// The current Unix time.
pub fn clock() -> Duration {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    now.unwrap_or_default()
}

impl fmt::Display for WorkerEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (word, time, text) = match &self.what {
            EventKind::Won(left) => ("won", *left, ""),
            EventKind::Page(left) => ("page", *left, ""),
            EventKind::Done => ("done", Duration::ZERO, ""),
            EventKind::Lost { spare, why } => ("lost", *spare, why.as_str()),
            EventKind::LostLate { by } => ("late", *by, ""),
            EventKind::Unavailable { after, why } => ("unavailable", *after, why.as_str()),
            EventKind::Gone(why) => ("gone", Duration::ZERO, why.as_str()),
        };
        write!(
            f,
            "{} {word} {} {text}",
            self.at.as_micros(),
            time.as_micros()
        )
    }
}

impl FromStr for WorkerEvent {
    type Err = String;

    fn from_str(line: &str) -> Result<Self, String> {
        let nonsense = || format!("it said {line:?}");
        let micros = |text: &str| {
            text.parse()
                .map(Duration::from_micros)
                .map_err(|_| nonsense())
        };
        let mut parts = line.splitn(4, ' ');
        let mut part = || parts.next().ok_or_else(nonsense);
        let (at, word, time, text) = (micros(part()?)?, part()?, micros(part()?)?, part()?);
        let why = text.to_owned();
        let what = match word {
            "won" => EventKind::Won(time),
            "page" => EventKind::Page(time),
            "done" => EventKind::Done,
            "lost" => EventKind::Lost { spare: time, why },
            "late" => EventKind::LostLate { by: time },
            "unavailable" => EventKind::Unavailable { after: time, why },
            "gone" => EventKind::Gone(why),
            _ => return Err(nonsense()),
        };
        Ok(WorkerEvent { at, what })
    }
}
