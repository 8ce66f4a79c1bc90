//! The scheduler forgets the rounds that need no votes once they are over, or its memory would grow with every call.

use super::*;

fn start_without_votes(scheduler: &mut Scheduler) -> Vec<Job> {
    let can = Capability {
        grant: false,
        extend: true,
        attach: true,
    };
    std::iter::from_fn(|| scheduler.next(can, |_| true, START)).collect()
}

#[test]
fn round_that_needs_no_votes_starts_only_once() {
    for push in [Scheduler::push_attachment, Scheduler::push_for_all_nodes] {
        for has_votes in [false, true] {
            let mut scheduler = Scheduler::new(5, TIMEOUT);
            scheduler.push_round(LockId(0), START);
            push(&mut scheduler, LockId(0));
            let mut jobs = Vec::new();
            if has_votes {
                jobs = start_all(&mut scheduler, START);
            }
            jobs.extend(start_without_votes(&mut scheduler));
            assert_eq!(jobs, [Job::Round(LockId(0))]);
        }
    }
}

#[test]
fn abandoned_attachments_are_pruned() {
    let mut scheduler = Scheduler::new(5, TIMEOUT);
    for lock in (0..1_000).map(LockId) {
        scheduler.push_round(lock, START);
        scheduler.push_attachment(lock);
    }
    let waiting = LockId(500);
    scheduler.prune(1, |round| round.lock == waiting);
    assert_eq!(start_without_votes(&mut scheduler), [Job::Round(waiting)]);
}
