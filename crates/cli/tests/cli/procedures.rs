//! Runs the scripts of docs/operations.md on real servers, under a busy client, a holder, tickets and an idle client.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use quorumlock::blocking::Client;
use quorumlock::{Config, Node};
use support::{Cluster, Proxy, Reply, Server, eventually};

use crate::common::{LIMIT, Running, Site, program};

/// Each of the operator's own commands leaves its name in the file `step`, and waits until the test has carried it out.
const PRELUDE: &str = r#"
nodes="0 1 2"
quorumlock() { "$0" "$@"; }
step() { echo "$@" >next; mv next step; while [ -e step ]; do sleep 0.1; done; }
restart_server() { step stop "$1"; sleep 1; step start "$1"; }
stop_old_server() { step stop "$1"; }
empty_new_server() { step empty "$1"; }
move_name() { step move "$1"; }
old=first new=second
on_each_node() { step "$@"; }
update_clients() { step clients "$new"; }
"#;

fn script(heading: &str) -> String {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/operations.md");
    let page = fs::read_to_string(page).unwrap();
    let (_, section) = page.split_once(&format!("\n## {heading}\n")).unwrap();
    let (_, block) = section.split_once("```sh\n").unwrap();
    format!("{PRELUDE}{}", block.split_once("```").unwrap().0)
}

fn persistent() -> Cluster {
    Cluster::with(3, |_, server| server.aof(true))
}

/// Three nodes, each behind a proxy that stands for its name.
fn site(guard: &str) -> (Site, Vec<Proxy>) {
    let (cluster, dir) = (persistent(), tempfile::tempdir().unwrap());
    let names = Proxy::in_front_of_all(cluster.ports());
    let urls: Vec<_> = names.iter().map(Proxy::url).collect();
    let ttl = Duration::from_secs(5);
    let text = format!(
        "nodes = {urls:?}\nttl = '{ttl:?}'\nmax_ttl = '{ttl:?}'\nnode_timeout = '1s'\nrestart_guard = '{guard}'"
    );
    fs::write(dir.path().join("quorumlock.toml"), text).unwrap();
    (Site { cluster, dir, ttl }, names)
}

fn follow(heading: &str, guard: &str) {
    let ((site, names), spares) = (site(guard), persistent());
    // The replacements have been tried out, so they would vote at once unless the steps prevent it.
    let trial = Client::open(spares.urls()).unwrap();
    trial.lock("trial").acquire().unwrap().release().unwrap();
    trial.close().unwrap();

    let config = Config::from_file(site.path("quorumlock.toml")).unwrap();
    let [busy, idle, holder] = [(); 3].map(|()| Client::with_config(config.clone()).unwrap());
    let held = holder.lock("held").acquire().unwrap();
    drop(idle.lock("before").acquire().unwrap());
    let mut ticket = busy.lock("seat").acquire().unwrap().detach().unwrap();

    let arguments = ["-c", &script(heading), env!("CARGO_BIN_EXE_quorumlock")];
    let mut operator = Running::start(program("sh", site.dir.path(), &arguments));
    let (started, mut stopped) = (Instant::now(), 0);
    while !operator.has_ended() {
        assert!(started.elapsed() < 6 * LIMIT, "the procedure does not end");
        if let Some((step, node)) = site.read("step").trim().split_once(' ') {
            let node: usize = node.parse().unwrap();
            match step {
                "stop" => site.cluster[node].stop(),
                "start" => site.cluster[node].restart(),
                "empty" => spares[node].probe().flushall(),
                _ => names[node].lead_to(spares[node].port()),
            }
            stopped += usize::from(step == "stop");
            if step == "stop" && node == 2 {
                // The idle client has made no call since the start, and now needs both other nodes.
                drop(idle.lock("after").try_acquire().unwrap());
            }
            fs::remove_file(site.path("step")).unwrap();
        }
        busy.attach(&ticket).unwrap().release().unwrap();
        ticket = busy.lock("seat").try_acquire().unwrap().detach().unwrap();
        assert!(busy.lock("held").try_acquire().is_err());
        assert!(held.is_held(), "{:?}", held.loss());
        std::thread::sleep(Duration::from_millis(50));
    }
    let done = operator.finish();
    assert_eq!((done.code(), stopped), (0, 3), "{done:?}");
    held.release().unwrap();
}

#[test]
fn rolling_restart_fails_no_call() {
    follow("Rolling restart", "auto");
}

#[test]
fn trusted_rolling_restart_fails_no_call() {
    follow("Rolling restart", "trust-aof");
}

#[test]
fn replacement_fails_no_call() {
    follow("Replacing a node", "auto");
}

/// After each step all connections are closed, so that the holder must log in again.
#[test]
fn password_change_locks_no_client_out() {
    let dir = tempfile::tempdir().unwrap();
    let (password, step) = (dir.path().join("password"), dir.path().join("step"));
    fs::write(&password, "first").unwrap();
    let cluster = Cluster::with(3, |index, server| {
        let users = dir.path().join(format!("{index}.acl"));
        fs::write(&users, "user locker on >first ~* &* +@all\n").unwrap();
        server.args(["--aclfile", users.to_str().unwrap()])
    });
    let config = cluster.iter().fold(Config::default(), |config, server| {
        config.node(
            Node::url(server.url())
                .username("locker")
                .password_file(&password),
        )
    });
    let client = Client::with_config(config.ttl(LIMIT)).unwrap();
    let held = client.lock("held").acquire().unwrap();

    let script = script("Changing the password");
    let mut operator = Running::start(program("sh", dir.path(), &["-c", &script]));
    while eventually(LIMIT, || step.exists() || operator.has_ended()) && step.exists() {
        let line = fs::read_to_string(&step).unwrap();
        let words: Vec<_> = line.split_whitespace().collect();
        if let ["clients", new] = words[..] {
            fs::write(&password, new).unwrap();
        } else {
            for server in cluster.iter() {
                assert_eq!(server.probe().command(&words), Reply::Simple("OK".into()));
            }
        }
        for server in cluster.iter() {
            server
                .probe()
                .command(&["CLIENT", "KILL", "USER", "locker"]);
        }
        drop(client.lock("call").acquire().unwrap());
        assert!(held.is_held(), "{line}: {:?}", held.loss());
        fs::remove_file(&step).unwrap();
    }
    assert_eq!(operator.finish().code(), 0);
    held.release().unwrap();
    for server in cluster.iter() {
        server.restart();
        let accepts = |password| {
            server.probe().command(&["AUTH", "locker", password]) == Reply::Simple("OK".into())
        };
        assert_eq!(["first", "second"].map(accepts), [false, true]);
    }
}

#[test]
fn restart_check_has_a_status_for_each_no() {
    let site = Site::start(3);
    assert_eq!(site.run(&["run", "first", "sleep", "1"]).code(), 0);
    for (node, status) in [(0, 1), (1, 69)] {
        site.cluster[node].kill();
        let done = site.run(&["check", "--restart", "--json"]);
        let report: serde_json::Value = serde_json::from_str(&done.out).unwrap();
        assert_eq!(
            (done.code(), &report["may_restart"]),
            (status, &false.into())
        );
    }
    let only = site.cluster[2].url();
    let refused = site.run(&["check", "--restart", "--node", &only]);
    assert!(
        refused.code() == 64 && refused.err.starts_with("quorumlock: a restart"),
        "{refused:?}"
    );
    assert_eq!(site.run(&["check", "--wait", "1s"]).code(), 64);
}

#[test]
fn restart_check_without_scan_waits_for_the_delay() {
    let site = Site::start(3);
    for server in site.cluster.iter() {
        server
            .probe()
            .command(&["ACL", "SETUSER", "default", "-scan"]);
    }
    let mut command = site.command(&["check", "--restart"]);
    command.envs([
        ("QUORUMLOCK_MAX_TTL", "5m"),
        ("QUORUMLOCK_TTL", "10s"),
        ("QUORUMLOCK_NODE_TIMEOUT", "2s"),
    ]);
    let done = Running::start(command).finish();
    assert!(
        done.code() == 1 && done.out.contains("+scan is missing"),
        "{done:?}"
    );
}

/// A node is moved by replication. `check` must name it, and its cure must end the wait after later restarts.
#[test]
fn cure_for_a_replicated_node_works() {
    let (site, names) = site("trust-aof");
    let lock = || assert_eq!(site.run(&["run", "job", "sleep", "1"]).code(), 0);
    let report = || -> serde_json::Value {
        serde_json::from_str(&site.run(&["check", "--json"]).out).unwrap()
    };
    lock();
    let (old, new) = (&site.cluster[0], Server::builder().aof(true).start());
    old.probe()
        .command(&["CONFIG", "SET", "repl-diskless-sync-delay", "0"]);
    new.probe()
        .command(&["REPLICAOF", "127.0.0.1", &old.port().to_string()]);
    assert!(eventually(
        LIMIT,
        || new.probe().info("replication")["master_link_status"] == "up"
            && new.probe().info("persistence")["aof_rewrite_in_progress"] == "0"
    ));
    old.stop();
    new.probe().command(&["REPLICAOF", "NO", "ONE"]);
    names[0].lead_to(new.port());
    lock();

    let findings = report()["findings"].take();
    let mut remedies = findings.as_array().unwrap().iter();
    let cure = remedies.find_map(|found| found["remedy"].as_str()?.split_once(" DEL "));
    new.restart();
    lock();
    assert!(eventually(LIMIT, || report()["votes"] == 3));
    new.probe().command(&["DEL", cure.expect("a finding").1]);
    new.restart();
    assert_eq!(report()["votes"], 3);
}
