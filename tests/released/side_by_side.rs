//! The released command and today's contend for one lock on each store, as during a rolling upgrade.
//!
//! These run under `QUORUMLOCK_FULL=1` only, since they build the release from the repository's history.
//! `RELEASED_QUORUMLOCK` may name a built one instead.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use serde_json::Value;
use support::{Cluster, Postgres, Zookeeper, full};

use crate::command::isolated;
use crate::stores::{start_etcd, urls};

const COMMIT: &str = "24c49e4";
const RUNS: usize = 15;

pub fn released_command() -> &'static Path {
    static BUILT: OnceLock<PathBuf> = OnceLock::new();
    BUILT.get_or_init(|| {
        if let Some(built) = std::env::var_os("RELEASED_QUORUMLOCK") {
            return built.into();
        }
        let checkout = Path::new(env!("CARGO_TARGET_TMPDIR")).join(COMMIT);
        let script = r#"mkdir -p "$1" && git archive -o "$1.tar" "$2" && cd "$1" && tar xf "$1.tar" &&
            "${CARGO:-cargo}" build --quiet --locked -p quorumlock-cli --target-dir target"#;
        let mut build = Command::new("sh");
        build.args(["-c", script, "sh"]).arg(&checkout).arg(COMMIT);
        let built = build.current_dir("../..").output().unwrap();
        let errors = String::from_utf8_lossy(&built.stderr);
        assert!(built.status.success(), "cannot build {COMMIT} (is the clone shallow?): {errors}");
        checkout.join("target/debug/quorumlock")
    })
}

/// Two processes of each version take the lock in turns. `mkdir` fails if another job is inside.
fn contend(nodes: &[String]) {
    let programs = [
        released_command(),
        Path::new(env!("CARGO_BIN_EXE_quorumlock")),
    ];
    let directory = tempfile::tempdir().unwrap();
    let run = |program: &Path, args: &[&str]| {
        let mut command = isolated(program);
        command
            .env("QUORUMLOCK_NODES", nodes.join(","))
            .env("QUORUMLOCK_NODE_TIMEOUT", "2s");
        command.current_dir(&directory).args(args).output().unwrap()
    };
    let job =
        "mkdir inside && echo $QUORUMLOCK_FENCING_TOKEN >>tokens && sleep 0.02 && rmdir inside";
    std::thread::scope(|scope| {
        for program in [programs, programs].concat() {
            scope.spawn(move || {
                for _ in 0..RUNS {
                    let output = run(program, &["run", "--wait", "50s", "job", "sh", "-c", job]);
                    assert!(output.status.success(), "{program:?}: {output:?}");
                }
            });
        }
    });
    let tokens = std::fs::read_to_string(directory.path().join("tokens")).unwrap();
    let tokens: Vec<u64> = tokens.lines().map(|line| line.parse().unwrap()).collect();
    assert_eq!(tokens.len(), 4 * RUNS);
    assert!(
        tokens.is_sorted_by(|earlier, later| earlier < later),
        "{tokens:?}"
    );
    for program in programs {
        let report: Value =
            serde_json::from_slice(&run(program, &["--json", "check"]).stdout).unwrap();
        let all = report["nodes"].as_array().unwrap().len();
        assert_eq!(report["votes"], all, "{program:?}: {report:#}");
    }
}

#[test]
fn on_redis() {
    if !full() {
        return;
    }
    let nodes = Cluster::start(3);
    let markers = || {
        Vec::from_iter(
            nodes
                .iter()
                .map(|node| node.probe().get("quorumlock:since")),
        )
    };
    let mut first = isolated(released_command());
    first.env("QUORUMLOCK_NODES", nodes.urls().join(","));
    assert!(
        first
            .args(["run", "job", "sleep", "1"])
            .status()
            .unwrap()
            .success()
    );
    let before = markers();
    contend(&nodes.urls());
    assert_eq!(
        markers(),
        before,
        "a rewritten marker costs the node its vote"
    );
}

#[test]
fn on_postgres() {
    if full() {
        let server = Postgres::start();
        server.psql(include_str!("samples/lease_24c49e4.sql"));
        contend(&[server.url("postgres")]);
    }
}

#[test]
fn on_etcd() {
    if full() {
        let etcd = start_etcd();
        contend(&urls("etcd", &etcd.hosts()));
    }
}

#[test]
fn on_zookeeper() {
    if full() {
        let zookeeper = Zookeeper::start(3);
        contend(&urls("zookeeper", &zookeeper.hosts()));
    }
}
