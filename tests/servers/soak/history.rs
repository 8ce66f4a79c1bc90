//! The workers' records, and their translation into operations for the checker.
//!
//! All workers append to one file, one record per line, with times from the boot clock:
//!
//! ```text
//! grant    <pid> <token> <asked at> <told at>
//! held     <pid> <token> <looked at> <valid until>   the guard reported this validity
//! leaving  <pid> <token> <at>                        written before the release is sent
//! left     <pid> <token> <at> <how>                  the outcome of the release
//! ```
//!
//! The checker needs an interval in which each hold ended. The interval begins at the start of the release or at the
//! end of the last validity that the guard reported, whichever comes first. For a killed worker, only the validity is
//! known. If the guard reported a loss before its validity ran out, the last time at which it was seen to be held
//! replaces that validity. The interval ends when a confirmed release returns, and otherwise has no upper bound.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::path::Path;

use super::linearizability::{OPEN, Op, What};

/// How a hold ended, as the library reported it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum How {
    /// The lock was held until the release, and the release was confirmed.
    InTime,
    /// The release was not confirmed, or the guard was dropped without waiting for it.
    Unsure,
    /// The validity had run out.
    Expired,
    /// The lock was lost before its validity ended: it was deleted or taken, or the client detected a pause.
    Early,
}

const HOWS: [(How, &str); 4] = [
    (How::InTime, "in-time"),
    (How::Unsure, "unsure"),
    (How::Expired, "expired"),
    (How::Early, "early"),
];

/// Writes the records of one process, with one file per lock.
pub struct Notes(Vec<File>);

impl Notes {
    pub fn open(path: impl AsRef<Path>) -> io::Result<Notes> {
        Notes::of([path])
    }

    /// Writes each record to several files, for locks that are held together.
    pub fn of(paths: impl IntoIterator<Item = impl AsRef<Path>>) -> io::Result<Notes> {
        let open = |path| OpenOptions::new().create(true).append(true).open(path);
        paths
            .into_iter()
            .map(open)
            .collect::<io::Result<_>>()
            .map(Notes)
    }

    pub fn grant(&self, token: u64, asked: u64, told: u64) {
        self.note("grant", token, asked, &format!("{told:020}"));
    }

    pub fn held(&self, token: u64, looked: u64, valid_until: u64) {
        self.note("held", token, looked, &format!("{valid_until:020}"));
    }

    pub fn leaving(&self, token: u64, at: u64) {
        self.note("leaving", token, at, "-");
    }

    pub fn left(&self, token: u64, at: u64, how: How) {
        let name = HOWS.iter().find(|(known, _)| *known == how);
        self.note("left", token, at, name.expect("a name").1);
    }

    /// Writes a record with a single append, so that records of different processes do not interleave. The final full
    /// stop reveals a record that a kill has truncated, and the newlines keep it from corrupting the next one.
    fn note(&self, what: &str, token: u64, at: u64, more: &str) {
        let pid = std::process::id();
        let line = format!("\n{what} {pid} {token} {at} {more} .\n");
        for mut file in &self.0 {
            file.write_all(line.as_bytes()).expect("noted");
        }
    }
}

/// The records of one hold.
#[derive(Clone, Debug, Default)]
struct Seen {
    grants: Vec<(u32, u64, u64)>,
    looked: u64,
    valid_until: u64,
    leaving: Option<u64>,
    left: Option<(u64, How)>,
}

/// The operations of a history, with statistics.
#[derive(Debug, Default)]
pub struct History {
    pub ops: Vec<Op>,
    pub ends: BTreeMap<How, usize>,
    /// The number of holds without a `left` record.
    pub killed: usize,
    /// The number of holds of each process, by process id.
    pub by_process: HashMap<u32, usize>,
    /// The number of truncated records.
    pub torn: usize,
}

impl History {
    pub fn read(path: &Path) -> io::Result<History> {
        let text = std::fs::read(path)?;
        Ok(History::of(&String::from_utf8_lossy(&text)))
    }

    pub fn of(text: &str) -> History {
        let mut history = History::default();
        // The key includes the process id. If two processes were granted the same token, the checker then sees both
        // grants.
        let mut holds: BTreeMap<(u64, u32), Seen> = BTreeMap::new();
        for line in text.lines().filter(|line| !line.is_empty()) {
            if take_in(line, &mut holds).is_none() {
                history.torn += 1;
            }
        }
        for ((token, process), seen) in holds {
            history.add(token, process, &seen);
        }
        history
    }

    /// The operations of each lease's first holder.
    ///
    /// When a client hands a lease to another of its own callers, the new holder's token continues from the original
    /// grant. If clock jumps let another client acquire the lock meanwhile, that token is later than the other client's
    /// but smaller. So the operations of handed-over holds are left out.
    pub fn leases(&self) -> Vec<Op> {
        let grants = self.ops.iter().filter(|op| op.what == What::Grant);
        let granted: HashSet<_> = grants.map(|op| (op.token, op.process)).collect();
        let handed_on = |op: &Op| granted.contains(&(op.token.saturating_sub(1), op.process));
        self.ops
            .iter()
            .copied()
            .filter(|op| !handed_on(op))
            .collect()
    }

    fn add(&mut self, token: u64, process: u32, seen: &Seen) {
        let op = |what, from, to| Op {
            what,
            token,
            process,
            from,
            to,
        };
        let grants = seen.grants.iter();
        self.ops
            .extend(grants.map(|&(_, from, to)| op(What::Grant, from, to)));
        *self.by_process.entry(process).or_default() += seen.grants.len();
        let how = seen.left.map(|(_, how)| how);
        match how {
            Some(how) => *self.ends.entry(how).or_default() += 1,
            None => self.killed += 1,
        }
        let until = match how {
            Some(How::Early) => seen.looked,
            _ => seen.valid_until,
        };
        let from = seen.leaving.map_or(until, |leaving| leaving.min(until));
        let to = match seen.left {
            Some((at, How::InTime)) => at,
            _ => OPEN,
        };
        self.ops.push(op(What::End, from, to));
    }
}

/// Adds one record to `holds`. Returns `None` if the line is truncated or malformed.
fn take_in(line: &str, holds: &mut BTreeMap<(u64, u32), Seen>) -> Option<()> {
    let fields: Vec<_> = line.split(' ').collect();
    let [what, pid, token, at, more, "."] = fields[..] else {
        return None;
    };
    let (pid, token, at) = (pid.parse().ok()?, token.parse().ok()?, at.parse().ok()?);
    let how = HOWS.iter().find(|(_, name)| *name == more);
    let number = more.parse().ok();
    let seen = holds.entry((token, pid)).or_default();
    match what {
        "grant" => seen.grants.push((pid, at, number?)),
        "held" => {
            seen.looked = seen.looked.max(at);
            seen.valid_until = seen.valid_until.max(number?);
        }
        "leaving" => seen.leaving = Some(at),
        "left" => seen.left = Some((at, how?.0)),
        _ => return None,
    }
    Some(())
}
