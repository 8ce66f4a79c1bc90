//! Checks that many lock cycles leak no memory, threads, connections or keys. It runs 3,000 cycles on 150 names, or
//! 200,000 on 10,000 in the full tier.

use std::time::Duration;

use quorumlock::Client;

use support::helpers::*;
use support::*;

const TTL: Duration = Duration::from_secs(3);

#[test]
fn many_cycles_leak_no_resources() {
    let cluster = Cluster::with(5, |_, server| server.args(["--maxclients", "64"]));
    let proxies = Proxy::in_front_of_all(cluster.ports());
    let urls = proxies.iter().map(Proxy::url).collect::<Vec<_>>().join(" ");
    let mut worker = Worker::start(
        "process::growth::child_process_acquires_and_releases_many_locks",
        &[("WORKER_URLS", &urls)],
    );
    let limit = Duration::from_secs(pick(300, 1800));
    for tenth in 0..10 {
        worker.hear("tenth", limit);
        // Force an occasional reconnect.
        proxies[tenth % 5].reset();
    }
    let grown = worker.hear("grown ", limit);
    // The worker is still running, and must have at most two connections to each node.
    for proxy in &proxies {
        assert!(proxy.connections() <= 2, "{}", proxy.connections());
    }
    let probe = cluster.probe();
    let gone = eventually(TTL + SLACK, || lock_keys(&probe).is_empty());
    assert!(gone, "{:?}", lock_keys(&probe));
    worker.kill();

    let numbers: Vec<u64> = grown
        .split(' ')
        .map(|n| n.parse().expect("a number"))
        .collect();
    let [before, after, threads_before, threads_after] = numbers[..] else {
        panic!("{grown}");
    };
    // Allow 5 % and 2 MiB for pages that the allocator retains.
    let limit = before + before / 20 + (2 << 10);
    assert!(after <= limit, "{before} kB grew to {after} kB");
    assert!(threads_after <= threads_before, "{grown}");
}

#[test]
#[ignore = "runs as a child process of other tests"]
fn child_process_acquires_and_releases_many_locks() {
    let (cycles, names) = pick((3_000, 150), (200_000, 10_000));
    let client = open(patient(told_urls(), TTL));
    let tenth = cycles / 10;
    block_on(async {
        // The first two tenths are the warm-up, which covers every name and every kind of cycle. The baseline is
        // measured after them.
        let mut before = (0, 0);
        for part in 0..10 {
            for cycle in part * tenth..(part + 1) * tenth {
                turn(&client, cycle, &format!("cycled-{}", cycle % names)).await;
            }
            eprintln!("tenth");
            if part == 1 {
                before = (resident_kib(), threads());
            }
        }
        // Let the temporary threads of reconnects exit.
        tokio::time::sleep(500 * MS).await;
        let after = (resident_kib(), threads());
        eprintln!("grown {} {} {} {}", before.0, after.0, before.1, after.1);
        // Stay alive until the parent has counted the connections and kills this process.
        std::future::pending::<()>().await;
    });
}

#[test]
fn fail_open_names_leave_no_memory() {
    let mut worker = Worker::start(
        "process::growth::child_process_fails_open_on_many_names",
        &[],
    );
    let grown: u64 = worker
        .hear("grown ", Duration::from_secs(600))
        .parse()
        .expect("a number");
    assert!(grown < 2 << 10, "{grown} kB");
}

/// Uses 100,000 names, or a million in the full tier. An outage keeps that quick, and a name has the same queue in it.
#[test]
#[ignore = "runs as a child process of other tests"]
fn child_process_fails_open_on_many_names() {
    let cluster = quorumlock::testing::Cluster::new(1);
    cluster.node(0).kill();
    let (client, mut before) = (cluster.client(), 0);
    block_on(async {
        for name in 0..pick(100_000, 1_000_000) {
            let lock = client.lock(format!("name-{name}")).fail_open();
            let filled = lock.fill_once(
                || async { Ok::<_, ()>(None) },
                async |held| Ok(held.is_some()),
            );
            assert_eq!(filled.await.unwrap(), Ok(false));
            if name % 500 == 0 {
                // The client's thread catches up, so that its backlog of commands is not measured.
                client.nodes().await;
            }
            if name == 5_000 {
                before = resident_kib();
            }
        }
    });
    eprintln!("grown {}", resident_kib().saturating_sub(before));
}

async fn turn(client: &Client, cycle: u32, name: &str) {
    let lock = client.lock(name);
    match cycle % 20 {
        // An acquire that is cancelled at a varying point.
        7 => {
            let brief = Duration::from_micros(u64::from(cycle % 700));
            drop(tokio::time::timeout(brief, lock.acquire()).await);
        }
        // A contended acquire. Errors are ignored, because a connection may just have been reset.
        13 => {
            let first = lock.acquire().await;
            drop(lock.try_acquire().await);
            drop(first);
        }
        other => {
            let guard = lock.acquire().await;
            if other % 2 == 0
                && let Ok(guard) = guard
            {
                let _ = guard.release().await;
            }
        }
    }
}

fn status(field: &str) -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").expect("the status");
    let line = status.lines().find_map(|line| line.strip_prefix(field));
    let number = line.and_then(|rest| rest.split_whitespace().next());
    number.and_then(|n| n.parse().ok()).expect("a number")
}

fn resident_kib() -> u64 {
    status("VmRSS:")
}

fn threads() -> u64 {
    status("Threads:")
}
