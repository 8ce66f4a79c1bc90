//! Finds the cause of each failed call and each lost lock in a history, by the rules of the manual.
//!
//! `nodes.rs` works out when a process could not use a node, and `rivals.rs` when another caller was in its way.
//! `calls.rs`, `holds.rs` and `exclusion.rs` judge the results by that. An allowance applies only if its fault happened.
//! Each excuse cites the manual, in the form `page.md#section: statement`, and a test checks that the section exists.

mod calls;
mod exclusion;
mod holds;
mod nodes;
mod obstacles;
mod rivals;
mod tests;

use super::history::{Effect, History};
use super::settings::Settings;
use nodes::Restart;

/// The only reasons for which a call may fail or a lock be lost. `docs/guarantees.md` has the same list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    Held,
    Unreachable,
    Slow,
    NoVote,
    Paused,
}

impl Cause {
    pub const ALL: [Cause; 5] = [
        Cause::Held,
        Cause::Unreachable,
        Cause::Slow,
        Cause::NoVote,
        Cause::Paused,
    ];

    pub fn title(self) -> &'static str {
        match self {
            Cause::Held => "The lock is held",
            Cause::Unreachable => "Nodes are unreachable",
            Cause::Slow => "Nodes are slow",
            Cause::NoVote => "Nodes have no vote",
            Cause::Paused => "The process is paused",
        }
    }
}

/// The cause of a failure, `None` for a success, or as the error the rule that was broken.
type Verdict = Result<Option<Cause>, String>;

pub struct Judge<'a> {
    settings: &'a Settings,
    history: &'a History,
    restarts: Vec<Restart>,
}

impl<'a> Judge<'a> {
    pub fn new(settings: &'a Settings, history: &'a History) -> Self {
        let mut judge = Judge {
            settings,
            history,
            restarts: Vec::new(),
        };
        for fault in &history.faults {
            if let Effect::Restart(comeback) = fault.effect {
                judge.restarts.push(judge.restart(fault, comeback));
            }
        }
        judge
    }

    /// The cause of each failure.
    ///
    /// # Errors
    ///
    /// If a result contradicts the manual.
    pub fn causes(&self) -> Result<Vec<Cause>, String> {
        let History {
            calls,
            holds,
            closes,
            ..
        } = self.history;
        let holds = holds
            .iter()
            .map(|hold| self.hold(hold).map_err(|rule| format!("{rule}: {hold:?}")));
        let calls = calls
            .iter()
            .map(|call| self.call(call).map_err(|rule| format!("{rule}: {call:?}")));
        let closes = closes.iter().map(|close| {
            self.close(close)
                .map_err(|rule| format!("{rule}: {close:?}"))
        });
        holds
            .chain(calls)
            .chain(closes)
            .filter_map(Result::transpose)
            .collect()
    }

    fn is_majority(&self, nodes: usize) -> bool {
        nodes > self.settings.nodes / 2
    }

    fn on_majority(&self, is_true: impl Fn(usize) -> bool) -> bool {
        self.is_majority(
            (0..self.settings.nodes)
                .filter(|&node| is_true(node))
                .count(),
        )
    }
}

fn require(is_kept: bool, rule: &str) -> Result<(), String> {
    if is_kept {
        Ok(())
    } else {
        Err(rule.to_owned())
    }
}
