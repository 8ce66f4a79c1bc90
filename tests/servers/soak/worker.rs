//! The worker process, which competes for the lock.

use std::time::Duration;

use quorumlock::{Guard, Loss, ReleaseError, RestartGuard};

use super::history::{How, Notes};
use support::boot_nanos;
use support::helpers::*;

/// The workers' TTL. Their `MAX_TTL` gives a restart delay of 3 s.
pub const TTL: Duration = Duration::from_millis(600);
pub const MAX_TTL: Duration = Duration::from_millis(1000);

/// The name of the contended lock.
pub const NAME: &str = "soaked";

/// The number of tasks in each process. With several tasks, the lock is also handed over within a client.
const TASKS: usize = 2;

/// The name of the ignored test that serves as the worker's entry point.
pub const WORKER: &str = "soak::worker::child_process_takes_the_lock_and_records_its_history";

#[test]
#[ignore = "runs as a child process of other tests"]
fn child_process_takes_the_lock_and_records_its_history() {
    let urls = told_urls();
    // A store other than Redis counts as a single node, so no other node can make up for a late reply. It gets longer
    // timeouts.
    let config = match urls[0].starts_with("redis") {
        true => settings(urls, TTL),
        false => patient(urls, TTL),
    };
    let config = config.max_ttl(MAX_TTL);
    let client = open(config.restart_guard(RestartGuard::Auto));
    let lock = client.lock(NAME).wait(Duration::from_secs(3));
    block_on(async {
        let task = || {
            let lock = lock.clone();
            let notes = Notes::open(told("WORKER_NOTES")).expect("the notes");
            async move {
                let mut dice = Dice::new();
                // The test kills the worker long before this loop ends.
                for _ in 0..1_000_000_u64 {
                    let asked = boot_nanos();
                    if let Ok(guard) = lock.acquire().await {
                        notes.grant(token(&guard), asked, boot_nanos());
                        hold(guard, &notes, &mut dice).await;
                    }
                }
            }
        };
        futures::future::join_all((0..TASKS).map(|_| task())).await;
    });
}

pub fn token(guard: &Guard) -> u64 {
    u64::from(guard.fencing_token())
}

/// Returns whether the lock is held. If it is, records the time and the end of its validity.
pub fn look(guard: &Guard, notes: &Notes) -> bool {
    // Read the clock first, so that the recorded validity never exceeds the real one.
    let now = boot_nanos();
    let left = guard.remaining();
    let held = guard.is_held();
    if held {
        let left = u64::try_from(left.as_nanos()).expect("a short lease");
        notes.held(token(guard), now, now + left);
    }
    held
}

pub async fn hold(guard: Guard, notes: &Notes, dice: &mut Dice) {
    let mut left = match dice.below(80) {
        0 => dice.span(2 * TTL),
        1..20 => Duration::ZERO,
        _ => dice.span(6 * MS),
    };
    let mut held = look(&guard, notes);
    while held && !left.is_zero() {
        let nap = left.min(30 * MS);
        tokio::time::sleep(nap).await;
        left -= nap;
        held = look(&guard, notes);
    }
    leave(guard, notes, dice.below(4) > 0).await;
}

/// Releases the lock, with or without waiting for the result.
pub async fn leave(guard: Guard, notes: &Notes, asks: bool) {
    let token = token(&guard);
    notes.leaving(token, boot_nanos());
    let how = if asks {
        match guard.release().await {
            Ok(()) => How::InTime,
            Err(ReleaseError::Lost(Loss::Expired)) => How::Expired,
            Err(ReleaseError::Lost(_)) => How::Early,
            Err(_) => How::Unsure,
        }
    } else {
        drop(guard);
        How::Unsure
    };
    notes.left(token, boot_nanos(), how);
}
