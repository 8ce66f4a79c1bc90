//! The soak of the read-write lock: a writer never overlaps another holder.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io::Write;
use std::time::Duration;

use quorumlock::{Guard, RestartGuard};

use super::exclusive::{Book, heals, span};
use super::nemesis::Scene;
use super::worker::{MAX_TTL, NAME, TTL};
use support::boot_nanos;
use support::helpers::*;

/// The number of tasks in each process. With several tasks, readers of the same client also hold the lock together.
const TASKS: usize = 3;

#[test]
#[ignore = "runs as a child process of other tests"]
fn child_process_takes_shared_and_exclusive_locks() {
    let config = settings(told_urls(), TTL).max_ttl(MAX_TTL);
    let client = open(config.restart_guard(RestartGuard::Auto));
    let lock = client.lock(NAME).wait(Duration::from_secs(3));
    // The start time identifies this process, because a pid may be reused.
    let born = boot_nanos();
    let task = |task: usize| {
        let lock = lock.clone();
        let mut notes = OpenOptions::new();
        notes.create(true).append(true);
        let notes = notes.open(told("WORKER_NOTES")).expect("the notes");
        async move {
            let mut dice = Dice::new();
            // The test kills the worker long before this loop ends.
            for number in 0..1_000_000_u64 {
                let is_writer = dice.below(4) == 0;
                let lock = lock.clone();
                let lock = if is_writer { lock } else { lock.shared() };
                let Ok(mut guard) = lock.acquire().await else {
                    continue;
                };
                let name = format!("{born}-{task}-{number}");
                hold(&guard, is_writer, &name, &notes, &mut dice).await;
                if is_writer && dice.below(3) == 0 {
                    let _ = guard.downgrade().await;
                    hold(&guard, false, &format!("{name}-down"), &notes, &mut dice).await;
                }
            }
        }
    };
    block_on(async { drop(futures::future::join_all((0..TASKS).map(task)).await) });
}

/// Checks the guard up to three times, a few milliseconds apart, and records each time at which it is still held.
async fn hold(guard: &Guard, is_writer: bool, name: &str, mut notes: &File, dice: &mut Dice) {
    for _ in 0..1 + dice.below(3) {
        let now = boot_nanos();
        if !guard.is_held() {
            return;
        }
        // The final full stop lets the reader recognize a record that a kill has truncated.
        let line = format!("\n{name} {} {now} .\n", u8::from(is_writer));
        notes.write_all(line.as_bytes()).expect("noted");
        tokio::time::sleep(dice.span(8 * MS)).await;
    }
}

/// The interval from the first to the last time at which a guard was seen to be held.
#[derive(Clone, Copy, Debug)]
struct Hold {
    is_writer: bool,
    from: u64,
    to: u64,
}

fn read(text: &str) -> BTreeMap<&str, Hold> {
    let mut holds = BTreeMap::new();
    for line in text.lines() {
        let [name, is_writer, at, "."] = line.split(' ').collect::<Vec<_>>()[..] else {
            continue;
        };
        let at = at.parse().expect("a moment");
        let (is_writer, from) = (is_writer == "1", at);
        let hold = holds.entry(name).or_insert(Hold {
            is_writer,
            from,
            to: at,
        });
        hold.to = at;
    }
    holds
}

/// How many holds were exclusive, and how many shared.
fn count(holds: &BTreeMap<&str, Hold>) -> (usize, usize) {
    let exclusive = holds.values().filter(|hold| hold.is_writer).count();
    (exclusive, holds.len() - exclusive)
}

/// Finds an exclusive hold that overlaps another hold.
fn together(holds: &BTreeMap<&str, Hold>) -> Option<(Hold, Hold)> {
    let mut holds: Vec<Hold> = holds.values().copied().collect();
    holds.sort_by_key(|hold| hold.from);
    // Among the holds seen so far, `writer` is the exclusive hold that ends last, and `any` is the hold of either kind
    // that ends last.
    let (mut writer, mut any): (Option<Hold>, Option<Hold>) = (None, None);
    for hold in holds {
        let before = if hold.is_writer { any } else { writer };
        if let Some(other) = before.filter(|other| other.to >= hold.from) {
            return Some((other, hold));
        }
        let longer = |other: &Option<Hold>| other.is_none_or(|other| other.to < hold.to);
        if longer(&any) {
            any = Some(hold);
        }
        if hold.is_writer && longer(&writer) {
            writer = Some(hold);
        }
    }
    None
}

#[test]
fn no_writer_overlaps_a_reader_under_faults() {
    let book = Book::new();
    let mut scene = Scene::new(
        "soak::shared::child_process_takes_shared_and_exclusive_locks",
        8,
        book.path(),
        None,
    );
    let notes = || {
        let notes = std::fs::read(book.path()).unwrap_or_default();
        String::from_utf8_lossy(&notes).into_owned()
    };
    scene.run_until(span(), |_| {
        let (exclusive, shared) = count(&read(&notes()));
        exclusive > 10 && shared > 30
    });
    scene.over();
    heals(&scene);
    let notes = notes();
    let holds = read(&notes);
    let (exclusive, shared) = count(&holds);
    eprintln!("{exclusive} exclusive, {shared} shared; {:?}", scene.done);
    assert_eq!(together(&holds).map(|two| format!("{two:?}")), None);
}

#[test]
fn overlap_with_a_writer_is_detected() {
    let found = |text| together(&read(text)).is_some();
    assert!(!found(
        "a 0 1 .\nb 0 2 .\na 0 9 .\nc 1 10 .\nc 1 12 .\nd 0 13 .\n"
    ));
    assert!(found("a 0 1 .\nb 0 2 .\na 0 9 .\nc 1 8 .\n"));
    assert!(found("c 1 1 .\nc 1 5 .\nb 0 2 .\n"));
    assert!(found("c 1 1 .\nc 1 5 .\nb 1 2 .\n"));
}
