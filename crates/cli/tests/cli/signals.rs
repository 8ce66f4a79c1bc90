//! Signals to the command while its child runs.

use std::time::{Duration, Instant};

use crate::common::*;
use support::helpers::*;
use support::*;

/// The terminating signals that the command forwards, each with its name for `trap`.
const PASSED: [(i32, &str); 6] = [
    (libc::SIGTERM, "TERM"),
    (libc::SIGINT, "INT"),
    (libc::SIGHUP, "HUP"),
    (libc::SIGQUIT, "QUIT"),
    (libc::SIGUSR1, "USR1"),
    (libc::SIGUSR2, "USR2"),
];

#[test]
fn lock_is_held_until_the_signalled_child_exits() {
    let site = Site::with(5, Duration::from_secs(1));
    for _ in 0..pick(1, 5) {
        std::thread::scope(|scope| {
            for (signal, name) in PASSED {
                let site = &site;
                scope.spawn(move || assert_held_during_cleanup(site, signal, name));
            }
        });
    }
}

/// Signals a child that then keeps working for more than a third of the TTL and exits with 7. The lock must be extended
/// meanwhile.
fn assert_held_during_cleanup(site: &Site, signal: i32, name: &str) {
    let script = format!(
        "trap 'touch got-{name}; sleep 0.4; exit 7' {name}; touch up-{name}; \
         while :; do sleep 0.01; done"
    );
    let resource = format!("job-{name}");
    let mut run = site.spawn(&["run", &resource, "--", "sh", "-c", &script]);
    site.await_file(&format!("up-{name}"));
    let begin = Instant::now();
    run.signal(signal);
    site.await_file(&format!("got-{name}"));
    let took = begin.elapsed();
    assert!(took < 50 * MS + SLACK, "{name}: {took:?}");
    let probe = site.cluster.probe();
    while !run.has_ended() && begin.elapsed() < 350 * MS {
        let held = probe.holder_by_quorum(key(&resource)).is_some();
        // The child works for 0.4 s, and a busy machine may delay the probe beyond that.
        let may_have_ended = begin.elapsed() >= 400 * MS;
        assert!(held || may_have_ended, "{name}: free while its child works");
        std::thread::sleep(20 * MS);
    }
    let done = run.finish();
    assert_eq!(done.code(), 7, "{name}: {done:?}");
    assert!(site.no_key(&resource, site.ttl / 10 + SLACK), "{name}");
    for mark in ["up", "got"] {
        let _ = std::fs::remove_file(site.path(&format!("{mark}-{name}")));
    }
}

#[test]
fn child_killed_by_signal_exits_128_plus_signal() {
    let site = Site::start(3);
    for _ in 0..times() {
        for (signal, name) in PASSED {
            let up = format!("up-{name}");
            let script = format!("touch {up}; exec sleep 30");
            let run = site.spawn(&["run", "job", "--", "sh", "-c", &script]);
            site.await_file(&up);
            run.signal(signal);
            assert_eq!(run.finish().code(), 128 + signal, "{name}");
            let _ = std::fs::remove_file(site.path(&up));
        }
    }
}

#[test]
fn lock_is_held_until_the_signalled_group_exits() {
    let site = Site::with(5, Duration::from_secs(1));
    // The group leader exits at once, and a grandchild keeps working for longer than the TTL.
    let script = "echo $$ > leader; \
                  (trap 'touch told' TERM; touch up; sleep 0.7; sleep 0.7; touch done) & exit 3";
    let run = site.spawn(&["run", "job", "--", "sh", "-c", script]);
    site.await_file("up");
    std::thread::sleep(50 * MS);
    assert!(eventually(LIMIT, || !is_alive(pid_in(&site, "leader"))));
    run.signal(libc::SIGTERM);
    site.await_file("told");
    let probe = site.cluster.probe();
    while !site.exists("done") {
        let holder = probe.holder_by_quorum(key("job"));
        assert!(
            holder.is_some() || site.exists("done"),
            "free before the end"
        );
        std::thread::sleep(10 * MS);
    }
    let done = run.finish();
    assert_eq!(done.code(), 3, "{done:?}");
    assert!(site.no_key("job", SLACK));
}

#[test]
fn stopped_child_keeps_its_lock_and_resumes() {
    let site = Site::with(3, Duration::from_secs(1));
    // The loop uses only builtins, because a shell that is stopped while it starts a program shows as waiting instead
    // of stopped.
    let script = "echo $$ > pid; : > up; while [ ! -e enough ]; do :; done; exit 5";
    let run = site.spawn(&["run", "job", "--", "sh", "-c", script]);
    site.await_file("up");
    let child = site.read("pid").trim().parse().expect("a number");
    run.signal(libc::SIGTSTP);
    assert!(
        eventually(LIMIT, || state_of(child) == Some('T')),
        "not stopped"
    );
    // Without a terminal the command does not stop itself, so it keeps extending the lock.
    std::thread::sleep(site.ttl + SLACK);
    assert!(site.cluster.probe().holder_by_quorum(key("job")).is_some());
    run.signal(libc::SIGCONT);
    assert!(
        eventually(LIMIT, || state_of(child) != Some('T')),
        "still stopped"
    );
    std::fs::write(site.path("enough"), "").expect("a file");
    assert_eq!(run.finish().code(), 5);
}

#[test]
fn child_inherits_ignored_signals() {
    let site = Site::start(3);
    let program = env!("CARGO_BIN_EXE_quorumlock");
    let script = format!(
        "trap '' HUP; exec '{program}' run job -- sh -c 'grep SigIgn /proc/self/status; \
         kill -HUP $$; echo alive'"
    );
    let mut command = site.command(&[]);
    let envs: Vec<_> = command
        .get_envs()
        .map(|(name, value)| (name.to_owned(), value.map(ToOwned::to_owned)))
        .collect();
    let mut shell = std::process::Command::new("sh");
    shell.args(["-c", &script]).current_dir(site.dir.path());
    for (name, value) in envs {
        match value {
            Some(value) => shell.env(name, value),
            None => shell.env_remove(name),
        };
    }
    command = shell;
    command
        .stdout(std::process::Stdio::piped())
        .stderr(std::process::Stdio::piped());
    let done = Running::start(command).finish();
    assert!(done.out.ends_with("alive\n"), "{done:?}");
}

/// Starts a daemon that notes each signal in a file. Any signal kills its worker, which otherwise ends when told to.
fn daemon(site: &Site) -> Running {
    let script = "for name in TERM INT HUP QUIT USR1 USR2; do trap \": > got-$name\" $name; done; echo $$ > main; \
                  sh -c 'echo $$ > worker; : > up; until [ -e end ]; do sleep 0.05; done; : > finished' & \
                  until wait; do :; done";
    site.spawn_patient(&["run", "--signal-main", "job", "sh", "-c", script])
}

fn pid_in(site: &Site, file: &str) -> u32 {
    site.read(file).trim().parse().expect("a number")
}

#[test]
fn signal_main_spares_the_workers() {
    let site = Site::start(1);
    let run = daemon(&site);
    site.await_file("up");
    for (signal, name) in PASSED {
        run.signal(signal);
        site.await_file(&format!("got-{name}"));
    }
    std::fs::write(site.path("end"), "").expect("a file");
    assert_eq!(run.finish().code(), 0);
    assert!(site.exists("finished"));
}

#[test]
fn signal_main_kills_the_workers_after_the_grace() {
    let site = Site::start(1);
    let run = daemon(&site);
    site.await_file("up");
    let worker = pid_in(&site, "worker");
    site.cluster[0].kill();
    site.await_file("got-TERM");
    std::thread::sleep(100 * MS);
    assert!(is_alive(worker));
    assert_eq!(run.finish().code(), 76);
    assert!(!is_alive(worker));
}

#[test]
fn signal_main_ends_the_workers_of_a_crashed_daemon() {
    let site = Site::start(1);
    let run = daemon(&site);
    site.await_file("up");
    send_signal(pid_in(&site, "main"), libc::SIGKILL).expect("it runs");
    assert_eq!(run.finish().code(), 128 + libc::SIGKILL);
    assert!(!is_alive(pid_in(&site, "worker")));
}

/// The worker tidies up after TERM, for which it must get its grace, and then hangs.
#[test]
fn signal_main_kills_a_stuck_worker_of_a_crashed_daemon() {
    let site = Site::start(1);
    let script = "echo $$ > main; (trap 'sleep 0.2; : > tidied' TERM; \
                  for i in $(seq 600); do : > up; sleep 0.1; done) & wait";
    let run = site.spawn_patient(&["run", "--signal-main", "job", "sh", "-c", script]);
    site.await_file("up");
    send_signal(pid_in(&site, "main"), libc::SIGKILL).expect("it runs");
    let done = run.finish();
    assert_eq!(done.code(), 128 + libc::SIGKILL, "{done:?}");
    assert!(
        site.exists("tidied") && done.err.contains("gets KILL") && done.err.contains("`exec`"),
        "{done:?}"
    );
    assert!(site.no_key("job", TTL));
}

#[test]
fn standby_ignores_reloads_but_not_a_stop() {
    let site = Site::start(1);
    site.occupy("job", 2 * LIMIT);
    let [reloaded, stopped] = [daemon(&site), daemon(&site)];
    for standby in [&reloaded, &stopped] {
        // The watchdog starts after the handlers are installed.
        assert!(eventually(LIMIT, || standby.find_watchdog().is_some()));
        for signal in [libc::SIGHUP, libc::SIGUSR1, libc::SIGUSR2] {
            standby.signal(signal);
        }
    }
    stopped.signal(libc::SIGTERM);
    assert_eq!(stopped.finish().code(), 128 + libc::SIGTERM);
    std::fs::write(site.path("end"), "").expect("a file");
    site.vacate("job");
    assert_eq!(reloaded.finish().code(), 0);
    assert!(site.exists("finished") && !site.exists("got-HUP"));
}
