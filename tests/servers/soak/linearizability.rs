//! A linearizability checker for the history of a lock.
//!
//! The lock with fencing tokens as a sequential specification:
//!
//! ```text
//!   grant(token)   needs: nobody holds it, and the token is larger than the last one
//!                  then:  this token holds it, and is the last one
//!   end(token)     needs: this token holds it
//!                  then:  nobody does
//! ```
//!
//! A history is linearizable if each operation can be given a point inside its interval so that the specification
//! accepts the operations in that order (Herlihy and Wing). In general this needs a search, as in `search.rs`. Here
//! there is only one candidate order: tokens increase, so grants are ordered by token, and each end precedes the next
//! grant. Giving each operation the earliest possible point is optimal, because a later one only constrains its
//! successors. `checker_tests.rs` compares the two algorithms.
//!
//! A grant is missing from the history if its worker was killed before recording it. A missing grant causes no false
//! alarm. The specification allows gaps between tokens, and no other process can end that grant, so a linearizable
//! history stays linearizable without it.

use std::fmt;

/// The `to` of an operation whose completion was never observed.
pub const OPEN: u64 = u64::MAX;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum What {
    Grant,
    End,
}

/// An operation that took effect at some moment between `from` and `to`, in nanoseconds of the boot clock. If `to` is
/// [`OPEN`], the operation may not have taken effect at all.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Op {
    pub what: What,
    pub token: u64,
    pub process: u32,
    pub from: u64,
    pub to: u64,
}

/// The property that a history is checked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Promise {
    /// Mutual exclusion, and tokens that increase from grant to grant.
    Lock,
    /// Only increasing tokens, which is all that is promised when server clocks jump (P14).
    Tokens,
}

/// Why a history is not linearizable. Each variant carries the operations that prove it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Violation {
    /// A token was granted twice.
    Repeated(Op, Op),
    /// The second operation is a grant that completed before the hold of the first operation had ended.
    TwoHolders(Op, Op),
    /// The first grant completed before the second was requested, but has the larger token.
    Backwards(Op, Op),
    /// The first operation is a release that was confirmed before the second operation began, although the second must
    /// precede it.
    Overtaken(Op, Op),
    /// A hold was ended twice, or by a process that was not granted it.
    Stray(Op),
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (what, ops): (_, Vec<&Op>) = match self {
            Violation::Repeated(a, b) => ("one token, granted twice", vec![a, b]),
            Violation::TwoHolders(a, b) => ("granted while held", vec![a, b]),
            Violation::Backwards(a, b) => ("a later grant has a smaller token", vec![a, b]),
            Violation::Overtaken(a, b) => ("released in time, and held by another", vec![a, b]),
            Violation::Stray(a) => ("ended by somebody who did not hold it", vec![a]),
        };
        write!(f, "{what}:")?;
        ops.iter().try_for_each(|op| write!(f, "\n  {op:?}"))
    }
}

/// A grant, and the operation that ended its hold, if any.
#[derive(Clone, Copy, Debug)]
struct Hold {
    grant: Op,
    end: Option<Op>,
}

/// Checks that the history is linearizable, and returns the number of holds.
///
/// # Errors
///
/// The first violation in the order of tokens.
pub fn check(ops: &[Op], promise: Promise) -> Result<usize, Violation> {
    let holds = holds(ops)?;
    let mut now = 0;
    // The operation that the next grant must follow, and whether the constraint comes from a grant or from the end of a
    // hold.
    let mut predecessor: Option<(Op, What)> = None;
    for hold in &holds {
        if let Some((before, what)) = predecessor
            && hold.grant.to < now
        {
            return Err(match what {
                What::Grant => Violation::Backwards(before, hold.grant),
                What::End => Violation::TwoHolders(before, hold.grant),
            });
        }
        if hold.grant.from >= now {
            now = hold.grant.from;
            predecessor = Some((hold.grant, What::Grant));
        }
        if promise == Promise::Tokens {
            continue;
        }
        let Some(end) = hold.end else {
            // The hold never ended, so no grant may follow it.
            (now, predecessor) = (OPEN, Some((hold.grant, What::End)));
            continue;
        };
        if end.to < now {
            let (before, _) = predecessor.unwrap_or((hold.grant, What::Grant));
            return Err(Violation::Overtaken(end, before));
        }
        if end.from >= now {
            now = end.from;
            predecessor = Some((end, What::End));
        }
    }
    Ok(holds.len())
}

/// Pairs each grant with its end, and returns the holds sorted by token.
fn holds(ops: &[Op]) -> Result<Vec<Hold>, Violation> {
    let mut sorted = ops.to_vec();
    sorted.sort_by_key(|op| (op.token, op.what == What::End));
    let mut holds: Vec<Hold> = Vec::new();
    for op in sorted {
        let last = holds.last_mut().filter(|hold| hold.grant.token == op.token);
        match (op.what, last) {
            (What::Grant, None) => holds.push(Hold {
                grant: op,
                end: None,
            }),
            (What::Grant, Some(hold)) => return Err(Violation::Repeated(hold.grant, op)),
            (What::End, Some(hold)) if hold.end.is_none() && hold.grant.process == op.process => {
                hold.end = Some(op);
            }
            (What::End, _) => return Err(Violation::Stray(op)),
        }
    }
    Ok(holds)
}
