//! Workers take lock sets, semaphore permits and plain locks at the same time, on real servers. Each name's history
//! must be linearizable, which rules out a partly held set and more holders than permits.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorumlock::{Client, Lock, RestartGuard};

use super::exclusive::{Book, heals, span};
use super::history::{History, Notes};
use super::linearizability::{Promise, check};
use super::nemesis::Scene;
use super::worker::{TTL, hold, token};
use support::helpers::*;
use support::*;

const PROCESSES: usize = 8;
const PERMITS: usize = 3;

/// How long a permit's queue can outlast a killed waiter. It must outlast a live waiter's longest pause, which is a
/// minute for each other permit and twice the interval of up to a minute between checks. The queue blocks nobody (P32).
const QUEUE_TTL_SECONDS: i64 = 60 * (PERMITS as i64 + 1);

/// The number of tasks in each process. With several tasks, locks are also handed over within a client.
const TASKS: usize = 3;

/// All lock names, including those of the permits.
const NAMES: [&str; 6] = ["a", "b", "c", "p/0", "p/1", "p/2"];

/// The sets overlap, and list their names in opposite orders.
const SETS: [&[&str]; 6] = [
    &["a", "b"],
    &["b", "a"],
    &["c", "a"],
    &["b", "c"],
    &["c", "b", "a"],
    &["p/1", "a"],
];

/// The kinds of lock that a worker requests in turn. Each kind also has its own file of records, from which its holds
/// are counted.
const KINDS: [&str; 3] = ["plain", "set", "permit"];

fn notes_of(book: &Path, name: &str) -> PathBuf {
    let name = name.replace('/', "-");
    book.with_extension(name)
}

fn choose_lock(client: &Client, kind: &str, dice: &mut Dice) -> Lock {
    let choice = dice.below(1_000) as usize;
    match kind {
        "plain" => client.lock(NAMES[choice % NAMES.len()]),
        "set" => client.lock_all(SETS[choice % SETS.len()]),
        _ => client.semaphore("p", PERMITS),
    }
}

#[test]
#[ignore = "runs as a child process of other tests"]
fn child_process_takes_lock_sets_and_semaphore_permits() {
    let config = settings(told_urls(), TTL).max_ttl(Duration::from_millis(1_000));
    let client = open(config.restart_guard(RestartGuard::Auto));
    let book = PathBuf::from(told("WORKER_NOTES"));
    let turns = std::env::var("WORKER_TURNS").ok();
    let turns = turns.map_or(usize::MAX, |turns| turns.parse().expect("a number"));
    block_on(async {
        let tasks = (0..TASKS).map(|_| work(&client, &book, turns / TASKS));
        futures::future::join_all(tasks).await;
        let _ = client.close().await;
    });
}

async fn work(client: &Client, book: &Path, turns: usize) {
    let mut dice = Dice::new();
    let mut turn = 0;
    while turn < turns {
        let kind = KINDS[turn % KINDS.len()];
        let lock = choose_lock(client, kind, &mut dice).wait(Duration::from_secs(30));
        let asked = boot_nanos();
        let Ok(guard) = lock.acquire().await else {
            continue;
        };
        let names = guard.resources().into_iter().map(String::from_utf8_lossy);
        let names = names.chain([kind.into()]);
        let notes = Notes::of(names.map(|name| notes_of(book, &name))).expect("the notes");
        notes.grant(token(&guard), asked, boot_nanos());
        hold(guard, &notes, &mut dice).await;
        turn += 1;
    }
}

/// Asserts that each name's history is linearizable, and returns the number of holds of each process.
fn judge(book: &Path) -> HashMap<u32, usize> {
    let mut holds = HashMap::new();
    for name in NAMES {
        let history = History::read(&notes_of(book, name)).expect("notes");
        if let Err(violation) = check(&history.ops, Promise::Lock) {
            panic!("{name}: {violation}");
        }
        for (process, count) in history.by_process {
            *holds.entry(process).or_default() += count;
        }
    }
    holds
}

/// The number of holds of each kind, in the order of `KINDS`.
fn holds_by_kind(book: &Path) -> [usize; 3] {
    KINDS.map(|kind| {
        let history = History::read(&notes_of(book, kind)).unwrap_or_default();
        history.by_process.values().sum()
    })
}

/// Runs until each kind of lock has been held 10 times, or 10,000 times in the full tier.
#[test]
fn sets_and_permits_are_linearizable_under_faults() {
    let book = Book::new();
    let mut scene = Scene::new(
        "soak::sets::child_process_takes_lock_sets_and_semaphore_permits",
        PROCESSES,
        book.path(),
        None,
    );
    let enough = |holds: [usize; 3]| holds.iter().all(|&holds| holds >= pick(10, 10_000));
    scene.run_until(span(), |_| enough(holds_by_kind(&book.path())));
    scene.over();
    heals(&scene);
    let probe = scene.cluster.probe();
    let is_expiring_queue = |(node, key): &(usize, String)| {
        let mut probe = scene.cluster.iter().nth(*node).unwrap().probe();
        let left = probe.command(&["TTL", key]).int();
        key.ends_with(":queue") && matches!(left, Some(0..=QUEUE_TTL_SECONDS))
    };
    let gone = eventually(Duration::from_secs(12) + 10 * SLACK, || {
        lock_keys(&probe).iter().all(is_expiring_queue)
    });
    assert!(gone, "left behind: {:?}", lock_keys(&probe));
    judge(&book.path());
    let holds = holds_by_kind(&book.path());
    eprintln!("{KINDS:?}: {holds:?} holds, {:?}", scene.done);
}

/// Eight processes ask for overlapping sets in opposite orders, and none deadlocks or starves. The full tier has 10,000
/// holds of each kind.
#[test]
fn overlapping_sets_neither_deadlock_nor_starve() {
    let (book, cluster) = (Book::new(), Cluster::start(3));
    let turns = pick(30, 3 * 10_000 / PROCESSES);
    let (urls, path) = (cluster.urls().join(" "), book.path());
    let vars = [
        ("WORKER_URLS", &*urls),
        ("WORKER_NOTES", path.to_str().expect("a plain path")),
        ("WORKER_TURNS", &turns.to_string()),
    ];
    let start = |_| {
        Worker::start(
            "soak::sets::child_process_takes_lock_sets_and_semaphore_permits",
            &vars,
        )
    };
    let workers: Vec<Worker> = (0..PROCESSES).map(start).collect();
    for worker in workers {
        let (status, said) = worker.finish(pick(180, 1_200) * Duration::from_secs(1));
        assert!(status.success(), "{said:#?}");
    }
    let holds = judge(&path);
    assert_eq!(holds.len(), PROCESSES, "{holds:?}");
    assert!(holds.values().all(|&count| count >= turns), "{holds:?}");
}
