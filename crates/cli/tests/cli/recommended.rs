//! `check` as an alert, with each configuration that the manual recommends.

use std::fs;
use std::path::Path;

use crate::common::*;
use support::Cluster;

fn configurations() -> Vec<String> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let read = |name| fs::read_to_string(root.join(name)).expect(name);
    let mut all = vec![read("examples/compose/quorumlock.toml")];
    for page in ["README.md", "docs/guide.md"].map(read) {
        assert!(page.contains("```toml\n"));
        let blocks = page
            .split("```toml\n")
            .skip(1)
            .filter_map(|rest| rest.split("```").next());
        all.extend(
            blocks
                .filter(|block| !block.contains("[dependencies]"))
                .map(str::to_owned),
        );
    }
    all.extend(["auto", "trust-aof", "off"].map(|guard| format!("restart_guard = {guard:?}")));
    all
}

#[test]
fn recommended_settings_fail_check_only_with_a_node_down() {
    let cluster = Cluster::with(5, |_, server| {
        server.aof(true).args(["--appendfsync", "everysec"])
    });
    let dir = tempfile::tempdir().expect("a directory");
    let expect = |args: &[&str], code| {
        for (index, text) in configurations().iter().enumerate() {
            fs::write(dir.path().join("quorumlock.toml"), text).expect("a file");
            let mut command = command(dir.path(), args);
            command.env("QUORUMLOCK_NODES", cluster.urls().join(","));
            command.env("QUORUMLOCK_PREFIX", format!("{index}:"));
            // The latency of a busy machine is not what this test is about.
            command.env("QUORUMLOCK_NODE_TIMEOUT", "1s");
            let done = Running::start(command).finish();
            assert_eq!(done.code(), code, "{text}\n{done:?}");
        }
    };
    expect(&["run", "job", "true"], 0);
    expect(&["check"], 0);
    cluster[4].kill();
    expect(&["check"], 1);
}
