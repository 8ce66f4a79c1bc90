//! The command while it waits for the lock: signals, contention and progress messages.

use std::time::{Duration, Instant};

use crate::common::*;
use support::helpers::*;
use support::*;

#[test]
fn signal_ends_the_wait_immediately() {
    let site = Site::start(5);
    site.occupy("job", LIMIT);
    // All checks share one connection, because a connection that was just closed could be mistaken for the command's.
    let mut probe = site.cluster[0].probe();
    for _ in 0..times() {
        for signal in [
            libc::SIGTERM,
            libc::SIGINT,
            libc::SIGHUP,
            libc::SIGQUIT,
            libc::SIGUSR1,
        ] {
            let mut asked = || probe.client_list().len() > 1;
            assert!(
                eventually(LIMIT, || !asked()),
                "the previous command is still connected"
            );
            let run = site.spawn(&["run", "job", "--", "touch", "ran"]);
            // The command is waiting once it has connected.
            assert!(eventually(LIMIT, asked), "the command did not connect");
            std::thread::sleep(20 * MS);
            run.signal(signal);
            let begin = Instant::now();
            let done = run.finish();
            let took = begin.elapsed();
            assert_eq!(done.code(), 128 + signal, "{done:?}");
            assert!(took < 200 * MS + SLACK, "{took:?}");
            assert!(!site.exists("ran"));
        }
    }
}

/// SIGTERM arrives just before the lock is released. The command must start no child and leave no key. The full tier
/// runs this 200 times.
#[test]
fn signal_racing_a_release_starts_no_child() {
    let site = Site::start(5);
    let (rounds, together) = pick((2, 5), (20, 10));
    let mut dice = Dice::new();
    for round in 0..rounds {
        let resource = |index: usize| format!("job-{round}-{index}");
        let mark = |index: usize| format!("ran-{round}-{index}");
        let waiting: Vec<_> = (0..together)
            .map(|index| {
                site.occupy(&resource(index), LIMIT);
                site.spawn_patient(&["run", &resource(index), "--", "touch", &mark(index)])
            })
            .collect();
        std::thread::sleep(300 * MS);
        for (index, run) in waiting.into_iter().enumerate() {
            // Connect first, so that the lock is released on all nodes at almost the same moment.
            let mut probes: Vec<_> = site.cluster.iter().map(Server::probe).collect();
            let name = key(&resource(index));
            std::thread::sleep(dice.span(30 * MS));
            run.signal(libc::SIGTERM);
            for command in [&["DEL", &*name][..], &["PUBLISH", &*name, "1"]] {
                for probe in &mut probes {
                    probe.command(command);
                }
            }
            let begin = Instant::now();
            let done = run.finish();
            let took = begin.elapsed();
            assert_eq!(done.code(), 128 + libc::SIGTERM, "{done:?}");
            assert!(took < 200 * MS + SLACK * 2, "{took:?}");
            assert!(!site.exists(&mark(index)), "a child ran after TERM");
            let gone = site.no_key(&resource(index), Duration::from_secs(5));
            assert!(gone, "a key is left");
        }
    }
}

/// The command is stopped while the grant and SIGTERM arrive, so both are pending when it resumes. It must exit without
/// starting the child.
#[test]
fn signal_arriving_with_the_grant_starts_no_child() {
    let site = Site::start(3);
    let proxies = Proxy::in_front_of_all(site.cluster.ports());
    let urls: Vec<_> = proxies.iter().map(Proxy::url).collect();
    site.configure("behind.toml", &urls);
    let mut met = 0;
    let rounds = pick(3, 40);
    // On a busy machine, SIGSTOP may come too late in every round. Extra rounds then run until one stops the command in
    // time.
    for round in 0..rounds + 100 {
        if round >= rounds && met > 0 {
            break;
        }
        let (resource, mark) = (format!("job-{round}"), format!("ran-{round}"));
        site.occupy(&resource, LIMIT);
        let args = [
            "run",
            "--config",
            "behind.toml",
            &resource,
            "--",
            "touch",
            &mark,
        ];
        let run = site.spawn(&args);
        let asked = || proxies[0].accepted() > round;
        assert!(eventually(LIMIT, asked), "the command did not connect");
        std::thread::sleep(50 * MS);
        // Delay the replies, which leaves time to stop the command after the nodes have granted the lock.
        proxies.iter().for_each(|proxy| proxy.delay(60 * MS));
        let mut not_yet_granted = std::time::Instant::now();
        site.vacate(&resource);
        let probe = site.cluster.probe();
        let granted = eventually(1000 * MS, || {
            let now = std::time::Instant::now();
            let granted = copies(&probe, &key(&resource)) >= 2;
            if !granted {
                not_yet_granted = now;
            }
            granted
        });
        run.signal(libc::SIGSTOP);
        // If this thread was held up, the whole run may have passed between two looks at the keys.
        if !granted || not_yet_granted.elapsed() >= 60 * MS {
            // The grant may have reached the command before SIGSTOP, in which case the child may run. Skip this round.
            proxies.iter().for_each(Proxy::heal);
            run.signal(libc::SIGTERM);
            run.signal(libc::SIGCONT);
            run.finish();
            continue;
        }
        proxies.iter().for_each(Proxy::heal);
        std::thread::sleep(80 * MS);
        met += 1;
        run.signal(libc::SIGTERM);
        run.signal(libc::SIGCONT);
        let done = run.finish();
        assert_eq!(done.code(), 128 + libc::SIGTERM, "{done:?}");
        assert!(!site.exists(&mark), "a child ran after TERM");
        assert!(site.no_key(&resource, site.ttl + SLACK), "a key is left");
    }
    assert!(met > 0, "no grant was under way in any round");
}

/// Another thread could take the signal and be preempted in its handler, while the main thread starts the child.
#[cfg(target_os = "linux")]
#[test]
fn only_the_main_thread_takes_sigterm() {
    let site = Site::start(3);
    let run = site.spawn_patient(&["run", "-v", "job", "-c", "touch ran; sleep 30"]);
    site.await_file("ran");
    let threads = std::fs::read_dir(format!("/proc/{}/task", run.pid())).unwrap();
    let mut others = 0;
    for thread in threads
        .flatten()
        .filter(|thread| thread.file_name() != *run.pid().to_string())
    {
        let status = std::fs::read_to_string(thread.path().join("status")).unwrap_or_default();
        if let Some(mask) = status.lines().find_map(|line| line.strip_prefix("SigBlk:")) {
            let mask = u64::from_str_radix(mask.trim(), 16).unwrap();
            assert_eq!(mask >> (libc::SIGTERM - 1) & 1, 1, "{status}");
            others += 1;
        }
    }
    assert!(others >= 2);
    run.signal(libc::SIGTERM);
    assert_eq!(run.finish().code(), 128 + libc::SIGTERM);
}

#[test]
fn waiter_runs_when_the_lock_is_released() {
    let site = Site::start(3);
    site.occupy("job", LIMIT);
    let run = site.spawn(&["run", "--wait", "forever", "job", "--", "touch", "ran"]);
    std::thread::sleep(100 * MS);
    assert!(!site.exists("ran"));
    site.vacate("job");
    assert_eq!(run.finish_within(Duration::from_secs(10)).code(), 0);
    assert!(site.exists("ran"));
}

/// When several commands each try once at the same moment, at least one of them runs its job.
#[test]
fn at_least_one_of_several_non_waiting_runs_gets_the_lock() {
    let site = Site::start(5);
    for round in 0..pick(4, 50) {
        let resource = format!("job-{round}");
        let script = "echo x >> $QUORUMLOCK_RESOURCE; sleep 0.3";
        let once = [["--if-held", "skip"], ["--wait", "0s"]][round % 2];
        let args = ["run", once[0], once[1], &resource, "--", "sh", "-c", script];
        let runs: Vec<_> = (0..6).map(|_| site.spawn_patient(&args)).collect();
        for run in runs {
            let done = run.finish();
            assert!([0, 75].contains(&done.code()), "{done:?}");
        }
        assert!(site.read(&resource).starts_with('x'), "all have skipped");
    }
}

/// The command names the holder when the wait is long, and when it gives up.
#[test]
fn holder_is_named_while_waiting_and_on_timeout() {
    let site = Site::start(3);
    let script = "touch up; while [ ! -e enough ]; do sleep 0.01; done";
    let args = ["run", "--label", "weekly report", "job", "sh", "-c", script];
    let holder = site.spawn(&args);
    site.await_file("up");
    let labelled = || site.run(&["status", "job"]).out.contains("weekly report");
    assert!(eventually(LIMIT, labelled), "no label");
    let name = format!("process {}", holder.pid());

    let [waits, once, quiet, json] = [
        &["run", "--wait", "3s", "job", "true"][..],
        &["run", "--wait", "0s", "job", "true"],
        &["run", "--wait", "3s", "--quiet", "job", "true"],
        &["run", "--wait", "3s", "--json", "job", "true"],
    ]
    .map(|args| site.spawn_patient(args))
    .map(Running::finish);
    for done in [&waits, &once, &quiet, &json] {
        assert_eq!(done.code(), 75, "{done:?}");
    }
    let lines: Vec<_> = waits.err.lines().collect();
    let [waiting, held] = lines[..] else {
        panic!("{waits:?}");
    };
    assert!(waiting.contains("waiting for lock \"job\": held by weekly report ("));
    assert!(waiting.ends_with("s; gives up in 1s"), "{waiting}");
    for line in [waiting, held, &once.err] {
        assert!(line.contains(&name) && line.contains(", for "), "{line}");
    }
    assert_eq!((once.err.lines().count(), &*quiet.err), (1, ""));
    for line in json.err.lines() {
        let line: serde_json::Value = serde_json::from_str(line).expect("JSON");
        assert_eq!(line["holder"]["process"], holder.pid());
        assert_eq!(line["holder"]["label"], "weekly report");
    }
    std::fs::write(site.path("enough"), "").expect("a file");
    assert_eq!(holder.finish().code(), 0);
}

#[test]
fn verbose_reports_acquire_release_and_warnings() {
    let site = Site::start(3);
    site.cluster[0].kill();
    let done = site.run(&["run", "--verbose", "job", "sleep", "0.1"]);
    assert_eq!(done.code(), 0, "{done:?}");
    for words in ["lock \"job\" taken after", "was held for", "WARN"] {
        assert!(done.err.contains(words), "{words}: {done:?}");
    }
}

#[test]
fn shared_runs_overlap_and_block_an_exclusive_run() {
    let site = Site::start(3);
    let each = |mine: &str, other: &str| {
        let script = format!("touch {mine}; while ! test -e {other}; do sleep 0.02; done");
        site.spawn(&["run", "--shared", "job", "--", "sh", "-c", &script])
    };
    let one = each("one", "two");
    site.await_file("one");
    let alone = site.run(&["run", "--wait", "0s", "job", "--", "touch", "alone"]);
    assert_eq!(alone.code(), 75, "{alone:?}");
    let status = site.run(&["status", "job"]);
    assert!(format!("{status:?}").contains("by 1 reader"), "{status:?}");
    let two = each("two", "one");
    for run in [one, two] {
        let done = run.finish();
        assert_eq!(done.code(), 0, "{done:?}");
    }
    let alone = site.run(&["run", "job", "--", "touch", "alone"]);
    assert_eq!(alone.code(), 0, "{alone:?}");
    assert!(site.no_key("job", TTL));
}
