//! The soak tests of the exclusive lock.

use std::time::{Duration, Instant};

use quorumlock::RestartGuard;

use super::history::{History, How, Notes};
use super::linearizability::{Promise, Violation, What, check};
use super::nemesis::{NODES, Scene};
use super::worker::{NAME, TTL, WORKER, leave, look, token};
use support::helpers::*;
use support::*;

/// The duration of a soak.
pub fn span() -> Duration {
    let seconds = std::env::var("QUORUMLOCK_SOAK_SECONDS").ok();
    let seconds = seconds.and_then(|text| text.parse().ok());
    Duration::from_secs(seconds.unwrap_or(pick(6, 300)))
}

/// The directory for the workers' records. It is kept if the test fails.
pub struct Book(Option<tempfile::TempDir>);

impl Book {
    pub fn new() -> Book {
        Book(Some(tempfile::tempdir().expect("a directory")))
    }

    pub fn path(&self) -> std::path::PathBuf {
        let dir = self.0.as_ref().expect("open");
        dir.path().join("notes")
    }
}

impl Drop for Book {
    fn drop(&mut self) {
        if let Some(dir) = self.0.take().filter(|_| std::thread::panicking()) {
            eprintln!("the history is left in {}", dir.path().display());
            std::mem::forget(dir);
        }
    }
}

#[test]
fn history_is_linearizable_under_faults() {
    let book = Book::new();
    let mut scene = Scene::new(WORKER, 4, book.path(), None);
    scene.run_until(span(), |_| {
        let history = History::read(&book.path()).unwrap_or_default();
        let has_released = history.ends.contains_key(&How::InTime);
        history.ops.len() > 50 && history.by_process.len() > 1 && has_released
    });
    scene.over();
    heals(&scene);
    let probe = scene.cluster.probe();
    let gone = eventually(TTL + 10 * SLACK, || lock_keys(&probe).is_empty());
    assert!(gone, "left behind: {:?}", lock_keys(&probe));
    let history = History::read(&book.path()).expect("notes");
    say("lock", &scene, &history);
    if let Err(violation) = check(&history.ops, Promise::Lock) {
        panic!("{violation}\n{:?}", scene.done);
    }
}

#[test]
fn tokens_increase_despite_clock_jumps() {
    let clocks = (0..NODES).map(|_| ServerClock::default()).collect();
    let book = Book::new();
    let mut scene = Scene::new(WORKER, 4, book.path(), Some(clocks));
    scene.run_until(span(), |scene| {
        let history = History::read(&book.path()).unwrap_or_default();
        history.ops.len() > 50 && scene.done.contains_key("clock set")
    });
    scene.over();
    heals(&scene);
    let history = History::read(&book.path()).expect("notes");
    say("tokens", &scene, &history);
    if let Err(violation) = check(&history.leases(), Promise::Tokens) {
        panic!("{violation}\n{:?}", scene.done);
    }
    let mut tokens: Vec<_> = history
        .ops
        .iter()
        .filter(|op| op.what == What::Grant)
        .collect();
    tokens.sort_by_key(|op| op.token);
    let twice = tokens
        .windows(2)
        .find(|pair| pair[0].token == pair[1].token);
    assert_eq!(twice, None, "one token, granted twice");
}

/// Asserts that a new client acquires the lock soon after the faults have ended.
pub fn heals(scene: &Scene) {
    let client = open(settings(scene.proxies.iter().map(Proxy::url), TTL));
    let began = Instant::now();
    block_on(async {
        let guard = take(&client, NAME).await;
        let _ = guard.release().await;
    });
    let took = began.elapsed();
    assert!(took < Duration::from_secs(20), "healed, but {took:?}");
}

fn say(what: &str, scene: &Scene, history: &History) {
    let holds = history.by_process.values().sum::<usize>();
    let (ends, killed, torn) = (&history.ends, history.killed, history.torn);
    eprintln!(
        "{what}: {holds} holds by {} processes, {ends:?}, {killed} killed, {torn} notes torn; {:?}",
        history.by_process.len(),
        scene.done
    );
}

/// Shows that the checker detects a real violation. With the restart guard off, three nodes that are flushed grant a
/// lock that is still held. A restart would not do, because the holder would notice it and restore its keys.
#[test]
fn checker_detects_two_holders_on_real_servers() {
    let (book, other) = (Book::new(), Book::new());
    let cluster = Cluster::start(NODES);
    let off = || settings(cluster.urls(), 10 * TTL).restart_guard(RestartGuard::Off);
    let (first, second) = (open(off()), open(off()));
    block_on(async {
        let hold = async |client: &quorumlock::Client, path| {
            let notes = Notes::open(path).expect("a file");
            let asked = boot_nanos();
            let lock = client.lock(NAME).auto_extend(false);
            let guard = lock
                .acquire()
                .await
                .expect("the nodes consider the lock free");
            notes.grant(token(&guard), asked, boot_nanos());
            assert!(look(&guard, &notes));
            (guard, notes)
        };
        let (guard, notes) = hold(&first, book.path()).await;
        (0..3).for_each(|node| drop(cluster[node].probe().command(&["FLUSHALL"])));
        let (rival, others) = hold(&second, other.path()).await;
        assert!(look(&guard, &notes), "too slow to show anything");
        leave(rival, &others, true).await;
        leave(guard, &notes, true).await;
    });
    let read = |book: &Book| History::read(&book.path()).expect("notes").ops;
    let ops = [read(&book), read(&other)].concat();
    let found = check(&ops, Promise::Lock).expect_err("two holders");
    // The flushed nodes have also lost their token registers, so within the same second they may issue the same token
    // again. Either violation shows two holders.
    let two = matches!(found, Violation::TwoHolders(..) | Violation::Repeated(..));
    assert!(two, "{found}");
}
