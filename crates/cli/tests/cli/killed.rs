//! The command gets SIGKILL: its child must not work on, since the lock runs out.

use std::os::unix::process::CommandExt;
use std::time::Duration;

use crate::common::*;
use support::helpers::*;
use support::*;

/// The child and a grandchild, which ignore whatever can be ignored and write down who they are.
const FAMILY: &str = "trap '' TERM HUP INT; echo $$ >> pids; \
                      (echo $(exec sh -c 'echo $PPID') >> pids; for i in $(seq 2000); do sleep 0.01; done) & \
                      for i in $(seq 2000); do sleep 0.01; done";

fn living(site: &Site) -> usize {
    let pids = site.read("pids");
    let pids = pids.lines().filter_map(|line| line.parse().ok());
    pids.filter(|pid| is_alive(*pid)).count()
}

#[test]
fn all_of_the_childs_group_ends_with_the_command() {
    // So long that the lock itself has no part in it.
    let site = Site::with(3, Duration::from_secs(10));
    for together in [false, true] {
        let mut command = site.command(&["run", "job", "--", "sh", "-c", FAMILY]);
        command.process_group(0);
        let mut run = Running::start(command);
        assert!(eventually(LIMIT, || living(&site) == 2), "no family");
        let pid = i32::try_from(run.pid()).expect("a number");
        // Also where somebody kills the command's whole group.
        let whom = if together { -pid } else { pid };
        // SAFETY: it touches no memory, and the process is a child of ours that was not waited for.
        assert_eq!(unsafe { libc::kill(whom, libc::SIGKILL) }, 0);
        assert_eq!(run.wait(LIMIT).code(), None);
        let ended = eventually(1000 * MS, || living(&site) == 0);
        assert!(ended, "the child works without the command");
        site.vacate("job");
    }
}

/// There is no moment at the start of the child at which it could be left behind.
#[test]
fn a_command_that_is_killed_while_it_starts_its_child_leaves_nobody() {
    let site = Site::with(3, Duration::from_secs(10));
    let mut dice = Dice::new();
    let (rounds, mut met) = (pick(30, 1000), 0);
    // A busy machine may start no child in time, and gets more rounds with longer delays.
    for round in 0..rounds + 200 {
        if round >= rounds && met > 0 {
            break;
        }
        let extra = u32::saturating_sub(round, rounds) * MS;
        let resource = format!("job-{round}");
        let run = site.spawn(&["run", &resource, "--", "sh", "-c", FAMILY]);
        let probe = site.cluster.probe();
        assert!(eventually(LIMIT, || copies(&probe, &key(&resource)) >= 2));
        std::thread::sleep(dice.span(8 * MS) + extra);
        run.signal(libc::SIGKILL);
        drop(run);
        // Whoever was started says so soon.
        std::thread::sleep(30 * MS);
        let ended = eventually(1000 * MS, || living(&site) == 0);
        assert!(ended, "round {round}: a child was left behind");
        met += usize::from(site.exists("pids"));
        let _ = std::fs::remove_file(site.path("pids"));
    }
    assert!(met > 0, "no child was started in any round");
}

/// `timeout` makes a group of its own, and its parent has ended: nothing ties it to the child.
#[test]
fn an_orphan_in_another_group_ends_with_the_command() {
    let site = Site::start(3);
    let work = "timeout 60 sh -c 'echo $$ > pid; touch up; sleep 60'";
    for script in [format!("{work} &"), format!("({work} &); sleep 60")] {
        for signal in [libc::SIGKILL, libc::SIGSTOP] {
            let run = site.spawn(&["run", "job", "--", "sh", "-c", &script]);
            site.await_file("up");
            let pid = site.read("pid").trim().parse().expect("a number");
            let parent = |pid| status_of(pid, "PPid");
            let is_orphan = || parent(pid).and_then(parent) == Some(run.pid());
            assert!(eventually(LIMIT, is_orphan), "its parent lives");
            await_turn(run.watchdog());
            run.signal(signal);
            let ended = eventually(site.ttl + SLACK, || !is_alive(pid));
            assert!(ended, "{script}: it works on after signal {signal}");
            drop(run);
            site.vacate("job");
            std::fs::remove_file(site.path("up")).expect("it was there");
        }
    }
}

/// A shell that becomes the command by `exec` leaves its children to it.
#[test]
fn whoever_was_there_before_the_command_is_left_alone() {
    let site = Site::with(3, Duration::from_secs(10));
    let script = format!(
        "set -m; sleep 60 > /dev/null 2>&1 & echo $! > helper; \
         exec {} run job -- sh -c 'touch up; exec sleep 60'",
        env!("CARGO_BIN_EXE_quorumlock")
    );
    for (signal, code) in [
        (libc::SIGTERM, Some(128 + libc::SIGTERM)),
        (libc::SIGKILL, None),
    ] {
        let shell = program("bash", site.dir.path(), &["-c", &script]);
        let mut run = Running::start(shell);
        site.await_file("up");
        let helper = site.read("helper").trim().parse().expect("a number");
        let watchdog = run.watchdog();
        run.signal(signal);
        assert_eq!(run.wait(LIMIT).code(), code);
        assert!(eventually(LIMIT, || !is_alive(watchdog)), "it watches on");
        assert!(is_alive(helper), "killed by signal {signal}");
        send_signal(helper, libc::SIGKILL).expect("it is alive");
        site.vacate("job");
        std::fs::remove_file(site.path("up")).expect("it was there");
    }
}

/// As after a sleep of the machine: what it was told meanwhile counts, not what it knew before.
#[test]
fn a_watchdog_that_stood_still_kills_nobody_whose_lock_is_held() {
    let site = Site::start(3);
    let script = "touch up; while [ ! -e enough ]; do sleep 0.01; done; exit 5";
    let run = site.spawn(&["run", "job", "--", "sh", "-c", script]);
    site.await_file("up");
    let watchdog = run.watchdog();
    send_signal(watchdog, libc::SIGSTOP).expect("it is alive");
    // All that it knows of is over then.
    std::thread::sleep(site.ttl);
    send_signal(watchdog, libc::SIGCONT).expect("it is alive");
    await_turn(watchdog);
    std::fs::write(site.path("enough"), "").expect("a file");
    assert_eq!(run.finish().code(), 5);
}

/// The first process of a container may wait for its own children alone.
#[cfg(target_os = "linux")]
#[test]
fn nothing_is_left_of_a_run_for_others_to_wait_for() {
    let site = Site::start(3);
    let ours = env!("CARGO_BIN_EXE_quorumlock");
    let script = format!("{ours} run job -- touch ran & exec sleep 60");
    let mut first = program("sh", site.dir.path(), &["-c", &script]);
    for (name, value) in site.command(&[]).get_envs() {
        if let Some(value) = value {
            first.env(name, value);
        }
    }
    let adopt = || {
        // SAFETY: async-signal-safe, and it touches the calling process alone.
        unsafe { libc::prctl(libc::PR_SET_CHILD_SUBREAPER, 1) };
        Ok(())
    };
    // SAFETY: between fork and exec the closure allocates nothing and takes no lock.
    unsafe { first.pre_exec(adopt) };
    let run = Running::start(first);
    site.await_file("ran");
    assert!(site.no_key("job", LIMIT));
    std::thread::sleep(300 * MS);
    let children = format!("/proc/{0}/task/{0}/children", run.pid());
    let children = std::fs::read_to_string(children).expect("a process");
    // The command itself has ended, and nobody waits for it here.
    assert_eq!(children.split_whitespace().count(), 1, "{children}");
}
