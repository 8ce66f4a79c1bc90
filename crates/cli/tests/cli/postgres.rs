//! All that the command does, on PostgreSQL instead of nodes.

use std::process::Stdio;

use crate::common::*;
use support::*;

#[test]
fn every_subcommand_works_on_postgresql() {
    let (server, dir) = (Postgres::start(), tempfile::tempdir().expect("a directory"));
    let node = server.url("postgres");
    let run = |args: &[&str]| {
        let mut command = command(dir.path(), args);
        command
            .env("QUORUMLOCK_NODES", &node)
            .env("QUORUMLOCK_RESTART_GUARD", "strict");
        let output = command
            .stdin(Stdio::null())
            .output()
            .expect("the command runs");
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        (
            output.status.code(),
            text(&output.stdout),
            text(&output.stderr),
        )
    };
    let (code, _, errors) = run(&["run", "job", "true"]);
    assert_eq!(code, Some(69), "{errors}");
    assert!(errors.contains("run `quorumlock sql | psql`"), "{errors}");
    let (_, sql, _) = run(&["sql"]);
    server.psql(&sql);

    let notice = "restart_guard = \"strict\"";
    let look = "test -n \"$QUORUMLOCK_FENCING_TOKEN\" && \"$0\" status job && \"$0\" list j";
    let program = env!("CARGO_BIN_EXE_quorumlock");
    let (code, out, errors) = run(&[
        "run", "--label", "by hand", "job", "sh", "-c", look, program,
    ]);
    assert_eq!(code, Some(0), "{out}{errors}");
    assert!(
        out.contains("lock \"job\": held") && errors.contains(notice),
        "{out}{errors}"
    );
    let (code, out, _) = run(&["status", "job"]);
    assert_eq!(
        (code, out.starts_with("lock \"job\": free")),
        (Some(1), true),
        "{out}"
    );

    let (code, _, errors) = run(&["run", "--at-least", "20s", "hourly", "true"]);
    assert_eq!(code, Some(0), "{errors}");
    assert_eq!(run(&["run", "--wait", "0s", "hourly", "true"]).0, Some(75));
    assert_eq!(run(&["release", "--force", "hourly"]).0, Some(0));
    assert_eq!(run(&["status", "hourly"]).0, Some(1));

    let (_, out, _) = run(&["check"]);
    assert!(
        out.contains("1 node, quorum 1; 1 with a vote") && out.contains("PostgreSQL"),
        "{out}"
    );
    let (code, out, _) = run(&["config"]);
    assert!(code == Some(0) && out.contains("/postgres\""), "{out}");
}
