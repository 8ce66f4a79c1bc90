//! Owner tokens stay unique across forks, and a child neither extends nor releases its parent's locks.
//!
//! 8 children and 8 threads take 50 locks each, or 1,000 in the full tier.

use std::collections::{HashMap, HashSet};
use std::io::{Read, Write};
use std::time::{Duration, Instant};

use futures::FutureExt;
use quorumlock::{Client, Guard, ReleaseError};

use support::helpers::*;
use support::*;

const TTL: Duration = Duration::from_secs(2);
const LONG: Duration = Duration::from_secs(120);

fn family(entry: &str, cluster: &Cluster) -> Worker {
    let count = pick("50", "1000");
    let urls = cluster.urls().join(" ");
    Worker::start(entry, &[("WORKER_URLS", &urls), ("WORKER_COUNT", count)])
}

#[test]
fn owner_tokens_are_unique_across_forks() {
    let cluster = Cluster::start(5);
    // Every quorum of the five nodes includes one of these three.
    let monitors = [0, 1, 2].map(|node| Monitor::on(cluster[node].port()));
    let probe = cluster.probe();
    let mut parent = family(
        "process::forked::child_process_forks_eight_times_while_holding_a_lock",
        &cluster,
    );
    parent.hear("held", Duration::from_secs(10));
    let token = probe.holder_by_quorum(key("parents")).expect("a holder");
    let deadline = Instant::now() + LONG;
    let released = std::thread::spawn(move || {
        parent.hear("still held", LONG);
        parent.hear("released", LONG);
        parent.finish(LONG)
    });
    let mut looks = 0;
    while !released.is_finished() {
        assert!(
            Instant::now() < deadline,
            "the parent and its children take too long"
        );
        let holder = probe.holder_by_quorum(key("parents"));
        // The parent releases its lock only at the very end.
        if holder.as_ref() != Some(&token) {
            break;
        }
        looks += 1;
        std::thread::sleep(10 * MS);
    }
    let (status, said) = released
        .join()
        .expect("the parent reports its steps in order");
    assert!(status.success(), "{said:#?}");
    assert!(looks > 0, "the parent never held its lock");

    let mut names: HashMap<Vec<u8>, Vec<u8>> = HashMap::new();
    for monitor in &monitors {
        let grants: Vec<Seen> = monitor.of("set").into_iter().filter(is_grant).collect();
        let here: HashSet<&Vec<u8>> = grants.iter().map(|set| &set.args[2]).collect();
        assert_eq!(here.len(), grants.len(), "a token was used twice");
        for set in &grants {
            let (name, token) = (&set.args[1], &set.args[2]);
            let known = names.entry(token.clone()).or_insert_with(|| name.clone());
            assert_eq!(known, name, "two locks with one token");
        }
    }
    assert!(names.len() > 16 * pick(50, 1000), "{}", names.len());
    // Forty hexadecimal digits are 160 bits.
    let printable = |token: &Vec<u8>| token.len() == 40 && token.iter().all(u8::is_ascii_hexdigit);
    assert!(names.keys().all(printable));
}

#[test]
#[ignore = "runs as a child process of other tests"]
fn child_process_forks_eight_times_while_holding_a_lock() {
    // Seventeen clients and five servers share the CPU, so use a long TTL.
    let client = open(patient(told_urls(), 3 * TTL));
    let count: u32 = told("WORKER_COUNT").parse().expect("a number");
    let guard = block_on(client.lock("parents").acquire()).expect("the lock");
    eprintln!("held");
    let mut children = Vec::new();
    for child in 0..8 {
        match fork() {
            0 => {
                // Half of the children try to release the guard that they inherited, which must fail. The other half do
                // not use it.
                let kept = (child % 2 == 1).then_some(guard);
                run_child(
                    || take_many(&client, &format!("child-{child}"), count),
                    kept,
                )
            }
            pid => children.push(pid),
        }
    }
    std::thread::scope(|scope| {
        for thread in 0..8 {
            let client = &client;
            scope.spawn(move || take_many(client, &format!("thread-{thread}"), count));
        }
    });
    for pid in children {
        assert_eq!(wait_for(pid), 0, "a child failed");
    }
    // Sleep until the lock, which is extended every 2 s, has been extended once more.
    std::thread::sleep(TTL + TTL / 4);
    assert_eq!(guard.loss(), None);
    eprintln!("still held");
    block_on(guard.release()).expect("released");
    eprintln!("released");
}

#[test]
fn child_does_not_extend_a_dead_parents_lock() {
    let cluster = Cluster::start(5);
    let probe = cluster.probe();
    let mut parent = family(
        "process::forked::child_process_holds_a_lock_and_forks_before_it_is_killed",
        &cluster,
    );
    parent.hear("child holds", Duration::from_secs(10));
    // After this sleep, the parent's lock and the child's lock have both been extended.
    std::thread::sleep(TTL);
    let holder = |name| probe.holder_by_quorum(key(name));
    let (parents, childs) = (holder("parents"), holder("childs"));
    assert!(parents.is_some() && childs.is_some());
    parent.kill();
    let gone = eventually(TTL + SLACK, || copies(&probe, &key("parents")) == 0);
    assert!(gone, "the parent's lock outlives it");
    assert_eq!(
        holder("childs"),
        childs,
        "the child lives and renews its own"
    );
    assert!(eventually(4 * TTL, || lock_keys(&probe).is_empty()));
}

#[test]
#[ignore = "runs as a child process of other tests"]
fn child_process_holds_a_lock_and_forks_before_it_is_killed() {
    let client = open(settings(told_urls(), TTL));
    let guard = block_on(client.lock("parents").acquire()).expect("the lock");
    if fork() == 0 {
        let held = || {
            let own = block_on(client.lock("childs").acquire()).expect("the child's lock");
            eprintln!("child holds");
            std::thread::sleep(3 * TTL);
            block_on(own.release()).expect("released");
        };
        run_child(held, Some(guard));
    }
    std::thread::sleep(LONG);
}

/// The first acquire in a process initializes lookup tables. A child that is forked at that moment must not wait for
/// the initializing thread, which does not exist in the child.
#[test]
fn fork_during_first_acquire_does_not_hang() {
    let cluster = Cluster::start(1);
    let parent = family(
        "process::forked::child_process_forks_during_its_first_acquire",
        &cluster,
    );
    let (status, said) = parent.finish(LONG);
    assert!(status.success(), "{said:#?}");
}

#[test]
#[ignore = "runs as a child process of other tests"]
fn child_process_forks_during_its_first_acquire() {
    let client = open(patient(told_urls(), 3 * TTL));
    let lock = client.lock("parents");
    let mut first = std::pin::pin!(lock.acquire());
    let mut children = Vec::new();
    while children.len() < 30 && first.as_mut().now_or_never().is_none() {
        let name = format!("child-{}", children.len());
        match fork() {
            0 => run_child(|| take_many(&client, &name, 1), None),
            pid => children.push(pid),
        }
    }
    for pid in children {
        assert_eq!(wait_for(pid), 0, "a child failed");
    }
}

/// A forked daemon closes its inherited file descriptors, including the one that wakes the client's thread. That
/// descriptor's number may then be reused for another file, so the child must be able to drop the client without using
/// it.
#[cfg(target_os = "linux")]
#[test]
fn child_drops_client_after_closing_descriptors() {
    let cluster = Cluster::start(3);
    let urls = cluster.urls().join(" ");
    let mut parent = Worker::start(
        "process::forked::child_process_forks_a_daemon_that_closes_its_descriptors",
        &[("WORKER_URLS", &urls)],
    );
    parent.hear("the child has lived", LONG);
}

#[cfg(target_os = "linux")]
#[test]
#[ignore = "runs as a child process of other tests"]
fn child_process_forks_a_daemon_that_closes_its_descriptors() {
    let client = open(settings(told_urls(), TTL));
    drop(block_on(client.lock("job").acquire()).expect("a lock"));
    // Let the client's thread go to sleep.
    std::thread::sleep(300 * MS);
    let mut client = Some(client);
    match fork() {
        0 => {
            let client = std::sync::Mutex::new(client.take());
            let life = || {
                // SAFETY: the rest of the child's code uses none of these descriptors.
                let closed = unsafe { libc::close_range(3, libc::c_uint::MAX, 0) };
                assert_eq!(closed, 0);
                drop(client.lock().map(|mut client| client.take()));
            };
            run_child(life, None)
        }
        pid => assert_eq!(wait_for(pid), 0, "the child failed"),
    }
    eprintln!("the child has lived");
}

/// Runs `life` in a forked child, and exits. `kept` is the inherited guard, whose release must fail.
fn run_child(life: impl Fn(), kept: Option<Guard>) -> ! {
    // The alarm kills a child that hangs.
    // SAFETY: alarm(2) accesses no memory of this process.
    unsafe { libc::alarm(100) };
    let lived = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
        life();
        if let Some(guard) = kept {
            let refused = block_on(guard.release());
            let lost = matches!(refused, Err(ReleaseError::Lost(_)));
            assert!(lost, "released what the parent holds: {refused:?}");
        }
    }));
    // SAFETY: _exit(2) accesses no memory of this process.
    unsafe { libc::_exit(i32::from(lived.is_err())) }
}

/// Takes `count` locks one after the other.
fn take_many(client: &Client, who: &str, count: u32) {
    block_on(async {
        for one in 0..count {
            let lock = client.lock(format!("{who}-{one}"));
            let guard = lock.acquire().await.expect("a lock of one's own");
            guard.release().await.expect("released");
        }
    });
}

/// Forks a child that is able to start threads.
///
/// The standard library holds a mutex while a thread starts or ends. A child that inherits this mutex in the locked
/// state can never start a thread, and `docs/limits.md` promises nothing for that case. So each child first starts an
/// empty thread, before it uses quorumlock. If that fails, the child exits and another one is forked.
fn fork() -> libc::pid_t {
    for _ in 0..20 {
        let (mut reader, mut writer) = std::io::pipe().expect("a pipe");
        // SAFETY: only the calling thread continues in the child. The child uses the allocator, which glibc keeps
        // usable across a fork, and takes no mutex of this library that another thread may have held.
        let pid = unsafe { libc::fork() };
        assert!(pid >= 0, "no fork: {}", std::io::Error::last_os_error());
        if pid == 0 {
            if can_start_threads() && writer.write_all(&[0]).is_ok() {
                return 0;
            }
            // SAFETY: _exit(2) accesses no memory of this process.
            unsafe { libc::_exit(1) }
        }
        drop(writer);
        if reader.read_exact(&mut [0]).is_ok() {
            return pid;
        }
        wait_for(pid);
    }
    panic!("20 children in a row could not start a thread");
}

/// Whether a new thread starts in time. On a busy machine this may wrongly return false, which only costs another fork.
fn can_start_threads() -> bool {
    let (started, has_started) = std::sync::mpsc::channel();
    std::thread::spawn(move || started.send(()));
    has_started.recv_timeout(SLACK).is_ok()
}

/// Waits for a child and returns its exit code, or 128 if a signal killed it.
fn wait_for(pid: libc::pid_t) -> i32 {
    let mut status = 0;
    // SAFETY: `status` outlives the call.
    let waited = unsafe { libc::waitpid(pid, &mut status, 0) };
    assert_eq!(waited, pid);
    if libc::WIFEXITED(status) {
        libc::WEXITSTATUS(status)
    } else {
        128
    }
}
