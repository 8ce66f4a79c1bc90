//! The periods in which nodes were of no use to a process, and the search for a time in which a majority was.

use std::iter::once;
use std::time::Duration;

use super::Cause;
use crate::availability::history::{Period, overlap};

pub type Obstacle = (Period, Cause);

/// Why a node was of no use at some moment of `period`.
pub fn cause(obstacles: &[Obstacle], period: &Period) -> Option<Cause> {
    let met = obstacles
        .iter()
        .filter(|(during, _)| overlap(during, period));
    met.map(|(_, cause)| *cause).min()
}

/// The obstacles of each node.
pub struct Obstacles(pub Vec<Vec<Obstacle>>);

impl Obstacles {
    /// Why no majority was usable throughout `period`.
    /// guarantees.md#when-a-call-fails-or-a-lock-is-lost: add up, and matter only if the remaining nodes are no majority
    pub fn during(&self, period: &Period) -> Option<Cause> {
        let mut causes: Vec<Cause> = self
            .0
            .iter()
            .filter_map(|node| cause(node, period))
            .collect();
        causes.sort();
        causes.get(self.0.len() / 2).copied()
    }

    /// The start of the first stretch of `period` in which one majority was usable for the time `needed`.
    pub fn first_chance(&self, period: &Period, needed: Duration) -> Option<Duration> {
        let ends = self
            .0
            .iter()
            .flatten()
            .map(|(during, _)| during.end + Duration::from_nanos(1));
        once(period.start)
            .chain(ends)
            .filter(|&at| period.start <= at && at + needed <= period.end)
            .filter(|&at| self.during(&(at..at + needed)).is_none())
            .min()
    }
}

/// Joins the periods that are at most `gap` apart, and sorts them.
pub fn merge(obstacles: &[Obstacle], gap: Duration) -> Vec<Period> {
    let mut periods: Vec<Period> = obstacles.iter().map(|(period, _)| period.clone()).collect();
    periods.sort_by_key(|period| period.start);
    periods.dedup_by(|next, last| {
        let is_close = next.start <= last.end + gap;
        if is_close {
            last.end = last.end.max(next.end);
        }
        is_close
    });
    periods
}
