//! A generic linearizability search, which cross-checks the fast checker on small histories.
//!
//! An operation may be linearized next unless another remaining operation ended before it began (Wing and Gong).
//! Visited states are memoized (Lowe).

use std::collections::HashSet;

use super::linearizability::{OPEN, Op, Promise, What};

/// The sequential specification of the lock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Machine {
    holder: Option<(u64, u32)>,
    last: u64,
}

impl Machine {
    fn take(self, op: &Op, promise: Promise) -> Option<Machine> {
        let alone = promise == Promise::Lock;
        match op.what {
            What::Grant => {
                let free = !alone || self.holder.is_none();
                (free && op.token > self.last).then_some(Machine {
                    holder: alone.then_some((op.token, op.process)),
                    last: op.token,
                })
            }
            What::End => {
                let ours = !alone || self.holder == Some((op.token, op.process));
                ours.then_some(Machine {
                    holder: None,
                    ..self
                })
            }
        }
    }
}

/// Whether these operations, at most 64, are linearizable.
pub fn has_order(ops: &[Op], promise: Promise) -> bool {
    assert!(ops.len() <= 64, "a small history");
    step(ops, promise, 0, Machine::default(), &mut HashSet::new())
}

fn step(
    ops: &[Op],
    promise: Promise,
    done: u64,
    machine: Machine,
    tried: &mut HashSet<(u64, Machine)>,
) -> bool {
    let open = |index: &usize| done & (1 << index) == 0;
    let left: Vec<usize> = (0..ops.len()).filter(open).collect();
    if left.iter().all(|&index| ops[index].to == OPEN) {
        return true;
    }
    if !tried.insert((done, machine)) {
        return false;
    }
    let first_end = left.iter().map(|&index| ops[index].to).min();
    let may_be_next = |&&index: &&usize| Some(ops[index].from) <= first_end;
    left.iter().filter(may_be_next).any(|&index| {
        let next = machine.take(&ops[index], promise);
        next.is_some_and(|next| step(ops, promise, done | 1 << index, next, tried))
    })
}
