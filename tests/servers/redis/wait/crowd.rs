//! Many processes compete for one lock.

use std::collections::BTreeMap;
use std::time::Duration;

use support::helpers::*;
use support::*;

const TTL: Duration = Duration::from_secs(10);
const NAME: &str = "crowd";

/// Takes the lock repeatedly for `WORKER_MILLIS`, then prints the token and interval of each hold.
#[test]
#[ignore = "runs as a child process of other tests"]
fn child_process_competes_for_the_lock() {
    let millis: u64 = told("WORKER_MILLIS").parse().expect("milliseconds");
    block_on(async {
        let client = open(patient(told_urls(), TTL));
        drop(take(&client, "warm").await);
        eprintln!("ready");
        let go = std::path::PathBuf::from(told("WORKER_GO"));
        assert!(eventually(Duration::from_secs(30), || go.exists()));
        let end = std::time::Instant::now() + Duration::from_millis(millis);
        let lock = client.lock(NAME).wait_forever();
        let mut holds = Vec::new();
        // On a busy machine, continue past the deadline until there are enough holds for the test.
        while std::time::Instant::now() < end || holds.len() < 10 {
            let guard = lock.acquire().await.expect("a lock on healthy nodes");
            let (from, token) = (boot_nanos(), u64::from(guard.fencing_token()));
            std::thread::sleep(MS);
            assert!(guard.is_held());
            holds.push((token, from, boot_nanos()));
            drop(guard);
        }
        drop(client.close().await);
        for (token, from, until) in holds {
            eprintln!("held {token} {from} {until}");
        }
    });
}

#[test]
fn processes_take_turns_without_a_stampede() {
    let cluster = Cluster::start(5);
    let urls = cluster.urls().join(" ");
    let millis = pick(1_500, 10_000).to_string();
    let dir = tempfile::tempdir().expect("a directory");
    let go = dir.path().join("go");
    let go_text = go.to_str().expect("plain");
    let vars = [
        ("WORKER_URLS", &*urls),
        ("WORKER_MILLIS", &*millis),
        ("WORKER_GO", go_text),
    ];
    let start = |_| {
        Worker::start(
            "redis::wait::crowd::child_process_competes_for_the_lock",
            &vars,
        )
    };
    let mut workers: Vec<Worker> = (0..8).map(start).collect();
    for worker in &mut workers {
        worker.hear("ready", Duration::from_secs(20));
    }
    let monitor = Monitor::on(cluster.ports()[0]);
    std::fs::write(&go, "").expect("a file");
    let mut holds: BTreeMap<u64, (u64, u64)> = BTreeMap::new();
    for worker in workers {
        let (status, said) = worker.finish(EVENTS_LIMIT);
        assert!(status.success(), "{said:#?}");
        let number = |text: &str| text.parse::<u64>().expect("a number");
        let lines = said.iter().filter_map(|line| line.strip_prefix("held "));
        let before = holds.len();
        for line in lines {
            let words: Vec<u64> = line.split(' ').map(number).collect();
            assert!(
                holds.insert(words[0], (words[1], words[2])).is_none(),
                "{line}"
            );
        }
        assert!(holds.len() > before, "one was never served: {said:#?}");
    }
    // Sorted by token, no two holds overlap.
    let times: Vec<_> = holds.values().collect();
    assert!(
        times.windows(2).all(|pair| pair[0].1 <= pair[1].0),
        "two at once"
    );

    // There is no thundering herd: no 5 ms window contains more than a fifth of all tries.
    let tries: Vec<_> = monitor.stop().into_iter().filter(is_grant).collect();
    let mut bins: BTreeMap<u64, usize> = BTreeMap::new();
    for seen in &tries {
        *bins.entry((seen.at * 200.0) as u64).or_default() += 1;
    }
    let most = bins.values().max().copied().unwrap_or(0);
    assert!(
        tries.len() > 30 && most * 5 <= tries.len(),
        "{most} of {}",
        tries.len()
    );
    assert!(
        tries.len() <= holds.len() * 6,
        "{} tries for {} holds",
        tries.len(),
        holds.len()
    );
}
