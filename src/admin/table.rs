//! The `Display` forms of the reports. The command formats its own tables for statuses and listings.

use std::fmt;
use std::time::Duration;

use super::check::report::{Finding, NodeReport, Report};
use super::list::Truncation;
use super::status::causes;
use super::{ClientInfo, ForcedRelease, KeyState, Listed, Listing, LockState, NodeKey, Status};
use crate::admin::text::{abbreviate, coarse, cut, short};
use crate::error::Printable;
use crate::proto::reports::Identity;

/// `lock "nightly": held by 3f9a01bc… on 5 nodes, 7.2 s left; holder "billing (web-3, process 4711)" for 12m 3s; label "weekly"`
///
/// The holder, the readers and the label appear if they are known. They are quoted and escaped like the lock's name.
impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = Printable(&self.resource);
        match self.state {
            LockState::Split if foreign(&self.nodes) > 0 => {
                write!(f, "lock {name}: blocked by data that is not a lock")
            }
            _ if self.is_reserved() => {
                write!(f, "lock {name}: reserved for the next waiting client")
            }
            LockState::Unknown => write!(f, "lock {name}: unknown: {}", causes(&self.nodes)),
            _ if self.exceeded_max_ttl.is_some() => {
                write!(f, "lock {name}: {}, which exceeds max_ttl", self.state)
            }
            _ => write!(f, "lock {name}: {}", self.state),
        }?;
        write_clients(f, "holder", self.holder.as_slice())?;
        write_clients(f, "reader", &self.readers)?;
        write_label(f, self.label.as_deref())
    }
}

/// Anyone who may write keys chooses these texts, so they are quoted and escaped.
fn write_clients(f: &mut fmt::Formatter<'_>, role: &str, clients: &[ClientInfo]) -> fmt::Result {
    clients.iter().try_for_each(|client| {
        let name = Identity::new(&client.host, &client.program, client.process).to_string();
        let elapsed = humantime::format_duration(client.elapsed);
        write!(
            f,
            "; {role} {} for {elapsed}",
            Printable(name.as_bytes()).whole()
        )
    })
}

fn write_label(f: &mut fmt::Formatter<'_>, label: Option<&str>) -> fmt::Result {
    match label {
        Some(label) => write!(f, "; label {}", Printable(label.as_bytes()).whole()),
        None => Ok(()),
    }
}

impl fmt::Display for LockState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LockState::Held { owner, nodes, left } => {
                let (nodes, left) = (on_nodes(*nodes), left.map(short));
                let left = left.map_or("does not expire".to_owned(), |left| left + " left");
                write!(f, "held by {owner}…{nodes}, {left}")
            }
            LockState::Shared {
                holders,
                nodes,
                left,
            } => {
                let holders = holders.map_or("several".to_owned(), |holders| holders.to_string());
                let (nodes, left) = (count(*nodes, "node"), left.map(short).unwrap_or_default());
                write!(f, "shared by {holders} on {nodes}, {left} left")
            }
            LockState::Free => f.write_str("free"),
            LockState::Split => f.write_str("split: nobody has a quorum, and no quorum is free"),
            LockState::Unknown => f.write_str("unknown"),
        }
    }
}

impl Listing {
    /// The counts for a heading, such as `3 locks, 2 held`.
    #[must_use]
    pub fn summary(&self) -> String {
        let held = self.locks.iter().filter(|it| it.state.is_held()).count();
        let unknown = |it: &&Listed| it.state == LockState::Unknown;
        let unknown = self.locks.iter().filter(unknown).count();
        let mut text = count(self.locks.len(), "lock");
        // An incomplete listing does not print "0 held", because it may have missed held locks.
        if held > 0 || self.complete {
            text.push_str(&format!(", {held} held"));
        } else {
            text.push_str(" found");
        }
        if unknown > 0 {
            text.push_str(&format!(", {unknown} unknown"));
        }
        text
    }

    /// A line that says why the listing is incomplete, or `None` if it is complete.
    #[must_use]
    pub fn warning(&self) -> Option<String> {
        if let Some(truncation) = self.truncation {
            let text = match truncation {
                Truncation::Locks => "too many locks; use a longer prefix",
                Truncation::Keys => {
                    "too many keys to scan in time; ask `status` for one lock, or give locks a server of their own"
                }
            };
            return Some(format!("INCOMPLETE: {text}"));
        }
        let nodes = count(self.faults.len(), "node");
        (!self.complete)
            .then(|| format!("INCOMPLETE: there may be more locks on the {nodes} with a fault"))
    }
}

/// A summary line, a warning if the listing is incomplete, and one line for each lock.
impl fmt::Display for Listing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.summary())?;
        if let Some(warning) = self.warning() {
            write!(f, "\n{warning}")?;
        }
        let mut locks = self.locks.iter();
        locks.try_for_each(|lock| write!(f, "\n{lock}"))
    }
}

impl fmt::Display for Listed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", Printable(&self.resource), self.state)?;
        write_clients(f, "holder", self.holder.as_slice())?;
        write_label(f, self.label.as_deref())
    }
}

/// `lock "nightly": deleted on 5 of 5 nodes, it was held`
impl fmt::Display for ForcedRelease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, nodes) = (Printable(&self.resource), count(self.nodes.len(), "node"));
        let held = if self.was_held { "held" } else { "not held" };
        match (self.nodes.len(), self.deleted) {
            (_, deleted) if self.left_alone > 0 && !self.was_held => {
                write!(f, "lock {name}: not freed, deleted on {deleted} of {nodes}")
            }
            (1, 0) => write!(f, "lock {name}: nothing to delete, it was {held}"),
            (1, _) => write!(f, "lock {name}: deleted, it was {held}"),
            (_, deleted) => write!(
                f,
                "lock {name}: deleted on {deleted} of {nodes}, it was {held}"
            ),
        }?;
        if self.left_alone > 0 {
            let nodes = on_nodes(self.left_alone);
            write!(
                f,
                "; its key is left alone{nodes}, since it is another library's lock or other data. If it is a lock, \
                 let it expire, or delete it with DEL"
            )?;
        }
        if let foreign @ 1.. = foreign(&self.nodes).saturating_sub(self.left_alone) {
            let nodes = on_nodes(foreign);
            write!(f, "; data that is not a lock is left under its key{nodes}")?;
        }
        match causes(&self.nodes) {
            faults if faults.is_empty() => Ok(()),
            faults => write!(f, "; unknown on {faults}"),
        }
    }
}

/// On how many nodes the key holds something that is not a lock.
fn foreign(nodes: &[NodeKey]) -> usize {
    nodes
        .iter()
        .filter(|node| node.state == KeyState::Foreign)
        .count()
}

/// The widest line of a report.
const WIDTH: usize = 80;
const INDENT: &str = "         ";

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (nodes, quorum) = (count(self.nodes.len(), "node"), self.quorum);
        let (votes, spare) = (self.votes, self.may_fail);
        let verb = if votes == 1 { "counts" } else { "count" };
        match self.may_restart {
            Some(true) => writeln!(f, "yes: one node may be restarted now")?,
            Some(false) => writeln!(f, "no: do not restart a node now")?,
            None => {}
        }
        match self.store {
            Some(store) if votes > 0 => writeln!(f, "{store} serves locks\n"),
            Some(store) => writeln!(f, "{store} serves no locks\n"),
            None if votes < quorum => {
                writeln!(f, "no quorum: {votes} of {nodes} {verb}, {quorum} needed\n")
            }
            None => writeln!(
                f,
                "{nodes}, quorum {quorum}; {votes} {verb}, {spare} may fail\n"
            ),
        }?;
        table(f, &self.nodes, self.store.is_some())?;
        writeln!(f)?;
        if self.findings.is_empty() {
            return writeln!(f, "all is well");
        }
        let mut rest: Vec<_> = self.findings.iter().collect();
        while let Some(&finding) = rest.first() {
            let alike = rest.extract_if(.., |other| says_the_same(finding, other));
            let names: Vec<_> = alike.filter_map(|other| other.node.as_deref()).collect();
            let place = (!names.is_empty()).then(|| names.join(", ") + ": ");
            let (severity, place) = (finding.severity, place.unwrap_or_default());
            wrapped(f, &format!("{severity:<9}{place}{}", finding.measured))?;
            wrapped(f, &format!("{INDENT}→ {}", finding.remedy))?;
        }
        Ok(())
    }
}

/// Whether two findings differ at most in their node, and so are printed as one.
fn says_the_same(one: &Finding, other: &Finding) -> bool {
    one.severity == other.severity && one.measured == other.measured && one.remedy == other.remedy
}

fn cells(node: &NodeReport) -> [String; 7] {
    let cell = |text: Option<String>| text.unwrap_or_else(|| "?".to_owned());
    let server = node.product.as_ref().zip(node.version.as_ref());
    let vote = match node.votes_in {
        Some(left) => format!("in {}", coarse(left)),
        None => if node.votes { "yes" } else { "no" }.to_owned(),
    };
    let data = match (node.aof, node.rdb) {
        (Some(true), Some(true)) => "aof+rdb",
        (Some(true), _) => "aof",
        (_, Some(true)) => "rdb",
        (Some(false), Some(false)) => "none",
        _ if matches!(
            node.product.as_deref(),
            Some("PostgreSQL" | "etcd" | "ZooKeeper")
        ) =>
        {
            "wal"
        }
        _ => "?",
    };
    let clock = node.clock.map(|clock| {
        let sign = if clock.offset_ms < 0.0 { '-' } else { '+' };
        format!(
            "{sign}{}±{}",
            millis(clock.offset_ms.abs()),
            millis(clock.offset_doubt_ms)
        )
    });
    let latency = |span: Duration| millis(span.as_secs_f64() * 1e3);
    [
        cell(server.map(|(product, version)| cut(&format!("{product} {version}"), 14))),
        cell(node.uptime.map(coarse)),
        vote,
        data.to_owned(),
        cell(node.p50.map(latency)),
        cell(node.p99.map(latency)),
        cell(clock),
    ]
}

/// Formats a number of milliseconds without its unit, which is in the column's heading.
fn millis(value: f64) -> String {
    match value {
        ..1.0 => format!("{value:.2}"),
        1.0..10.0 => format!("{value:.1}"),
        _ => format!("{value:.0}"),
    }
}

/// Prints a row for each node. The names get the room that the other columns leave, or else lines of their own.
fn table(f: &mut fmt::Formatter<'_>, nodes: &[NodeReport], is_store: bool) -> fmt::Result {
    let vote = if is_store { "locks" } else { "counts" };
    let head = ["server", "up", vote, "data", "p50 ms", "p99 ms", "clock ms"];
    let mut rows = vec![head.map(str::to_owned)];
    rows.extend(nodes.iter().map(cells));
    let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max();
    let widths: [_; 7] = std::array::from_fn(|column| width(column).unwrap_or(0));
    let room = WIDTH.saturating_sub(widths.iter().map(|width| width + 2).sum());
    let whole: Vec<&str> = nodes.iter().map(|node| &*node.name).collect();
    let mut names = vec!["node".to_owned()];
    match abbreviate(&whole, room) {
        Some(short) => names.extend(short),
        None => names.extend(whole.into_iter().map(str::to_owned)),
    }
    let lengths = names.iter().map(|name| name.chars().count());
    let indent = lengths.filter(|length| *length <= room).max().unwrap_or(0);
    for (name, row) in names.iter().zip(&rows) {
        if name.chars().count() > indent {
            write!(f, "{name}\n{:indent$}", "")?;
        } else {
            write!(f, "{name:indent$}")?;
        }
        let cells = row.iter().zip(widths);
        let line: String = cells
            .map(|(cell, width)| format!("  {cell:<width$}"))
            .collect();
        writeln!(f, "{}", line.trim_end())?;
    }
    Ok(())
}

/// Prints text in lines of at most [`WIDTH`], all but the first with an indent.
fn wrapped(f: &mut fmt::Formatter<'_>, text: &str) -> fmt::Result {
    let mut line = String::new();
    for word in text.split(' ') {
        let long = line.chars().count() + word.chars().count() > WIDTH;
        if long && !line.trim().is_empty() {
            writeln!(f, "{}", line.trim_end())?;
            line = INDENT.to_owned();
        }
        line.push_str(word);
        line.push(' ');
    }
    writeln!(f, "{}", line.trim_end())
}

/// Returns " on N nodes", or an empty string for a single node, which may be a database.
fn on_nodes(nodes: usize) -> String {
    match nodes {
        1 => String::new(),
        _ => format!(" on {nodes} nodes"),
    }
}

fn count(count: usize, what: &str) -> String {
    let plural = if count == 1 { "" } else { "s" };
    format!("{count} {what}{plural}")
}

#[cfg(test)]
mod tests;
