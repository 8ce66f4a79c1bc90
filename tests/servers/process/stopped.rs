//! Tests in which the holder's process or a majority of the nodes is paused with SIGSTOP. The full tier repeats them.

use std::time::Duration;

use quorumlock::{Config, Guard};

use support::helpers::*;
use support::*;

const TTL: Duration = Duration::from_secs(1);

#[test]
fn paused_holder_sees_expiry_on_first_check() {
    let cluster = Cluster::start(5);
    let rival = client(&cluster, 4 * TTL);
    let urls = cluster.urls().join(" ");
    for _ in 0..pick(1, 50) {
        let mut holder = Worker::start(
            "process::stopped::child_process_holds_a_lock_while_it_is_paused",
            &[("WORKER_URLS", &urls)],
        );
        holder.hear("held", Duration::from_secs(10));
        let lock = rival.lock("slept");
        let waiting = std::thread::spawn(move || block_on(lock.wait(4 * TTL).acquire()));
        holder.signal(libc::SIGSTOP);
        std::thread::sleep(2 * TTL);
        let guard = waiting
            .join()
            .expect("no panic")
            .expect("the rival is served");
        // Pause the nodes, to show that the holder detects the loss without any I/O.
        cluster.iter().for_each(Server::pause);
        let woken = boot_nanos();
        holder.signal(libc::SIGCONT);
        assert_eq!(holder.hear("first look: held ", 10 * TTL), "false");
        let told = holder.hear("lost ", 10 * TTL);
        let (at, loss) = told.split_once(' ').expect("when and why");
        let at: u64 = at.parse().expect("nanoseconds");
        assert_eq!(loss, "Expired");
        let late = Duration::from_nanos(at.saturating_sub(woken));
        assert!(late < 50 * MS + SLACK, "{late:?} after it woke");
        assert_eq!(holder.hear("extended ", 10 * TTL), "Err(Lost(Expired))");
        cluster.iter().for_each(Server::resume);
        block_on(guard.release()).expect("an answer");
    }
}

#[test]
#[ignore = "runs as a child process of other tests"]
fn child_process_holds_a_lock_while_it_is_paused() {
    let client = open(settings(told_urls(), TTL));
    let guard = block_on(client.lock("slept").acquire()).expect("the lock");
    let lost = guard.lost();
    let teller = std::thread::spawn(move || {
        let loss = block_on(lost);
        eprintln!("lost {} {loss:?}", boot_nanos());
    });
    let guard: Guard = guard;
    let mut last = boot_nanos();
    eprintln!("held");
    for _ in 0..100_000 {
        std::thread::sleep(MS / 5);
        let now = boot_nanos();
        if Duration::from_nanos(now - last) > TTL {
            eprintln!("first look: held {}", guard.is_held());
            teller.join().expect("no panic");
            eprintln!("extended {:?}", block_on(guard.extend()));
            return;
        }
        last = now;
    }
}

/// The process is paused while a request is in flight, and the replies arrive during the pause. When the process
/// resumes, the node timeout has passed, but the client must read those replies instead of reporting a timeout.
#[test]
fn paused_process_reads_replies_before_timing_out() {
    let cluster = Cluster::start(5);
    let proxies = Proxy::in_front_of_all(cluster.ports());
    proxies.iter().for_each(|proxy| proxy.delay(100 * MS));
    let urls = proxies.iter().map(Proxy::url).collect::<Vec<_>>().join(" ");
    let mut worker = Worker::start(
        "process::stopped::child_process_acquires_and_extends_over_a_delayed_link",
        &[("WORKER_URLS", &urls)],
    );
    for _ in 0..pick(1, 20) {
        for (asked, answer) in [
            ("acquiring", "Ok(true)"),
            ("extending", "Ok(())"),
            ("releasing", "Ok(())"),
        ] {
            worker.hear(asked, Duration::from_secs(20));
            std::thread::sleep(60 * MS);
            worker.signal(libc::SIGSTOP);
            std::thread::sleep(700 * MS);
            worker.signal(libc::SIGCONT);
            let heard = worker.hear("outcome ", Duration::from_secs(20));
            assert_eq!(heard, answer, "{asked}");
        }
    }
}

#[test]
#[ignore = "runs as a child process of other tests"]
fn child_process_acquires_and_extends_over_a_delayed_link() {
    // With this TTL, the node timeout is half a second.
    let ttl = Duration::from_secs(10);
    let client = open(settings(told_urls(), ttl).extend_every(9 * TTL));
    block_on(async {
        let ready = client.lock("ready").acquire().await.expect("a lock");
        ready.release().await.expect("released");
        for walk in 0..pick(1, 20) {
            let lock = client.lock(format!("walk-{walk}"));
            eprintln!("acquiring");
            let guard = lock.try_acquire().await;
            eprintln!("outcome {:?}", guard.as_ref().map(Guard::is_held));
            let guard = guard.expect("acquired");
            eprintln!("extending");
            eprintln!("outcome {:?}", guard.extend().await);
            eprintln!("releasing");
            eprintln!("outcome {:?}", guard.release().await);
        }
    });
}

#[test]
fn thousands_of_locks_outlive_four_seconds_without_a_quorum() {
    Busy::and_idle(hold_without_a_quorum);
}

/// Pauses three of five nodes for four seconds while 1,000 locks are held, or 20,000 in the full tier. No lock may be
/// lost.
fn hold_without_a_quorum() {
    let cluster = Cluster::start(5);
    let client = open(Config::new(cluster.urls()));
    block_on(async {
        let locks = (0..pick(1_000, 20_000)).map(|number| {
            let lock = client.lock(format!("held {number}"));
            async move { lock.acquire().await.expect("a free lock") }
        });
        let guards = futures::future::join_all(locks).await;
        cluster.iter().take(3).for_each(Server::pause);
        let outage = Duration::from_secs(4);
        tokio::time::sleep(outage).await;
        cluster.iter().for_each(Server::resume);
        // Only a lock that was extended after the outage began can have more time left than this.
        let left = Duration::from_secs(10) - outage;
        let mut waiting: Vec<&Guard> = guards.iter().collect();
        let extended = || {
            waiting.retain(|guard| guard.remaining() <= left);
            waiting.is_empty()
        };
        let all = eventually_async(left, extended).await;
        let lost = guards.iter().filter_map(Guard::loss).count();
        assert!(all && lost == 0, "{lost} of {}", guards.len());
    });
}
