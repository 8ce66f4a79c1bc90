//! The record in which clients leave their shared settings on a Redis node, so that others can compare them.
//!
//! Locks work without the record, but it is a client's only evidence of other lists of nodes (P42). It has one line for each distinct configuration:
//!
//! ```text
//!   <id> <first> <last> <expires> 1 <max_ttl> <drift.factor> <safe delay> <restart_delay> <restart_guard> <fencing> <plain_keys> <node>=<process> …
//! ```
//!
//! The node's script writes the three times, by its own clock. Times and durations are in milliseconds.

use std::time::Duration;

use crate::quorum::nodes::MAX_NODES;

mod compare;
#[cfg(test)]
mod tests;

pub(crate) use compare::{Disagreement, DisjointList, NodeView};

/// The settings of one client on which the safety of other clients depends.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct SharedSettings {
    /// The fingerprint of the settings. Clients with the same fingerprint share an entry of the record.
    pub(crate) id: String,
    pub(crate) max_ttl: Duration,
    pub(crate) drift_factor: f64,
    /// The shortest `restart_delay` that outlasts this client's leases.
    pub(crate) safe_delay: Duration,
    pub(crate) restart_delay: Duration,
    /// The value as it is written in a file. It is text, because a later version may have more values.
    pub(crate) restart_guard: String,
    pub(crate) fencing: bool,
    pub(crate) plain_keys: bool,
    pub(crate) nodes: Vec<Member>,
}

/// One node of a client's list.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Member {
    name: String,
    /// The beginning of the server's `run_id`, which is the same under every address. `None` if the client does not
    /// know it.
    process: Option<String>,
}

/// A request to store an entry.
#[derive(Debug)]
pub(crate) struct Announcement {
    pub(crate) id: String,
    pub(crate) text: String,
    pub(crate) lifetime: Duration,
}

/// One line of a node's record.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Entry {
    settings: SharedSettings,
    /// How long ago a client first stored the entry.
    first_seen: Duration,
    /// How long ago a client last stored the entry.
    last_seen: Duration,
    expires_in: Duration,
}

/// With names of this length, the script's eight entries of 32 nodes fit into the 32 KiB that it reads.
const MAX_WORD: usize = 96;

/// Makes `text` one word of at most `most` bytes that is safe to print.
fn word(text: &str, most: usize) -> String {
    let safe = |c: char| if c.is_ascii_graphic() { c } else { '_' };
    text.chars().map(safe).take(most).collect()
}

impl Member {
    pub(crate) fn new(name: &str) -> Self {
        Member {
            name: word(name, MAX_WORD),
            process: None,
        }
    }

    pub(crate) fn set_run_id(&mut self, run_id: Option<&str>) {
        self.process = run_id.filter(|id| !id.is_empty()).map(|id| word(id, 8));
    }

    fn decode(text: &str) -> Option<Self> {
        let (name, process) = text.rsplit_once('=')?;
        let mut member = Member::new(name);
        member.set_run_id(Some(process));
        Some(member)
    }
}

impl SharedSettings {
    pub(crate) fn has_restart_guard(&self) -> bool {
        self.restart_guard != "off"
    }

    /// How long an entry stays. The manual's procedures wait for `restart_delay` between two changes, so the entries of
    /// earlier steps are gone by then. Without the restart guard, that setting may have any value.
    pub(crate) fn lifetime(&self) -> Duration {
        self.restart_delay.max(self.safe_delay)
    }

    pub(crate) fn announcement(&self) -> Announcement {
        let mut text = format!(
            "1 {} {:e} {} {} {} {} {}",
            self.max_ttl.as_millis(),
            self.drift_factor,
            self.safe_delay.as_millis(),
            self.restart_delay.as_millis(),
            self.restart_guard,
            self.fencing,
            self.plain_keys,
        );
        for Member { name, process } in &self.nodes {
            text.extend([" ", name, "=", process.as_deref().unwrap_or_default()]);
        }
        Announcement {
            id: self.id.clone(),
            text,
            lifetime: self.lifetime(),
        }
    }
}

impl Entry {
    pub(crate) fn settings(&self) -> &SharedSettings {
        &self.settings
    }

    /// The `restart_delay` of this entry's clients, if they may count a restarted node later than a client with `ours`.
    pub(crate) fn wait_beyond(&self, ours: &SharedSettings) -> Option<Duration> {
        let theirs = &self.settings;
        let is_later =
            theirs.restart_guard != ours.restart_guard || theirs.restart_delay > ours.restart_delay;
        (is_later && theirs.has_restart_guard()).then_some(theirs.restart_delay)
    }

    /// Accounts for time that has passed since the record was read.
    pub(crate) fn age(&mut self, passed: Duration) {
        self.expires_in = self.expires_in.saturating_sub(passed);
    }

    /// Reads a record that the node returned at its time `now`. Lines of another format are left out.
    pub(crate) fn decode_all(record: &[u8], now: Duration) -> Vec<Entry> {
        let record = String::from_utf8_lossy(record);
        let lines = record.lines();
        lines.filter_map(|line| Entry::decode(line, now)).collect()
    }

    fn decode(line: &str, now: Duration) -> Option<Entry> {
        let words: Vec<&str> = line.split(' ').collect();
        let (&[id, first, last, expires, version], rest) = words.split_first_chunk()?;
        let (&[max_ttl, factor, safe_delay, delay], rest) = rest.split_first_chunk()?;
        let (&[guard, fencing, plain_keys], nodes) = rest.split_first_chunk()?;
        if version != "1" || !(1..=MAX_NODES).contains(&nodes.len()) {
            return None;
        }
        let millis = |text: &str| text.parse().ok().map(Duration::from_millis);
        let nodes = nodes.iter().map(|node| Member::decode(node));
        let settings = SharedSettings {
            id: word(id, MAX_WORD),
            max_ttl: millis(max_ttl)?,
            drift_factor: factor.parse().ok()?,
            safe_delay: millis(safe_delay)?,
            restart_delay: millis(delay)?,
            restart_guard: word(guard, MAX_WORD),
            fencing: fencing.parse().ok()?,
            plain_keys: plain_keys.parse().ok()?,
            nodes: nodes.collect::<Option<_>>()?,
        };
        Some(Entry {
            settings,
            first_seen: now.saturating_sub(millis(first)?),
            last_seen: now.saturating_sub(millis(last)?),
            expires_in: millis(expires)?.saturating_sub(now),
        })
    }
}
