//! The subcommands on PostgreSQL.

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
    let remedy = "run `quorumlock sql | psql -v ON_ERROR_STOP=1 DATABASE`";
    assert!(errors.contains(remedy), "{errors}");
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

    assert!(!out.contains("quorum 1"), "{out}");

    let (code, _, errors) = run(&["run", "--at-least", "20s", "hourly", "true"]);
    assert_eq!(code, Some(0), "{errors}");
    assert_eq!(run(&["run", "--wait", "0s", "hourly", "true"]).0, Some(75));
    assert_eq!(run(&["release", "--force", "hourly"]).0, Some(0));
    assert_eq!(run(&["status", "hourly"]).0, Some(1));

    let (_, out, _) = run(&["check"]);
    assert!(
        out.starts_with("PostgreSQL serves locks") && !out.contains("quorum 1"),
        "{out}"
    );
    let (code, out, _) = run(&["config"]);
    assert!(code == Some(0) && out.contains("/postgres\""), "{out}");

    server.kill();
    for args in [
        &["run", "--wait", "0s", "job", "true"][..],
        &["status", "job"],
        &["list"],
        &["release", "--force", "job"],
        &["check"],
    ] {
        let (code, out, errors) = run(args);
        let text = (out + &errors).replace("quorumlock", "");
        let of_redis = ["quorum", "too few", "1 nodes", "nodes failed", "vote"];
        assert_eq!(code, Some(69), "{args:?}: {text}");
        assert!(!of_redis.iter().any(|it| text.contains(it)), "{text}");
    }
}

#[test]
fn config_and_status_fingerprints_match_for_each_schema() {
    let (server, dir) = (Postgres::start(), tempfile::tempdir().expect("a directory"));
    let table = quorumlock::POSTGRES_TABLE;
    server.psql(&format!(
        "{table}; CREATE SCHEMA app; SET search_path = app; {table}"
    ));
    let fingerprint = |args: &[&str], parameters: &str, options: &str| {
        let mut command = command(dir.path(), args);
        command.env("QUORUMLOCK_NODES", server.url("postgres") + parameters);
        let output = command.env("PGOPTIONS", options).output();
        let json: serde_json::Value =
            serde_json::from_slice(&output.expect("the command runs").stdout).expect("JSON");
        json["settings_fingerprint"].as_str().map(str::to_owned)
    };
    let [public, by_url, by_variable] = [
        ("", ""),
        ("&options=-csearch_path%3Dapp", ""),
        ("", "-c search_path=APP"),
    ]
    .map(|(parameters, options)| {
        let offline = fingerprint(&["--json", "config"], parameters, options);
        let online = fingerprint(&["--json", "status", "job"], parameters, options);
        assert_eq!(offline, online, "{parameters}{options}");
        offline
    });
    assert_eq!(by_url, by_variable);
    assert_ne!(public, by_url);
}

#[test]
fn libpq_variables_and_the_password_file_complete_the_url() {
    use std::os::unix::fs::PermissionsExt;

    let (server, dir) = (Postgres::start(), tempfile::tempdir().expect("a directory"));
    server.psql(quorumlock::POSTGRES_TABLE);
    server.psql(
        "SET synchronous_commit = on; CREATE USER locker PASSWORD 'secret';
         GRANT ALL ON quorumlock_lease TO locker",
    );
    let rules = "local all all md5\n";
    std::fs::write(server.dir().join("data/pg_hba.conf"), rules).expect("a file");
    server.restart();
    let run = |password: &str| {
        let mut command = command(dir.path(), &["run", "job", "true"]);
        command
            .env("QUORUMLOCK_NODES", "postgres://")
            .env("HOME", dir.path());
        command
            .env("PGHOST", server.dir())
            .env("PGDATABASE", "postgres");
        command.env("PGUSER", "locker").env("PGPASSWORD", password);
        let output = command
            .stdin(Stdio::null())
            .output()
            .expect("the command runs");
        (
            output.status.code(),
            String::from_utf8_lossy(&output.stderr).into_owned(),
        )
    };
    let (code, errors) = run("");
    assert!(
        code == Some(69) && errors.contains("PGPASSWORD"),
        "{errors}"
    );
    assert_eq!(run("secret").0, Some(0));
    let file = dir.path().join(".pgpass");
    std::fs::write(&file, "*:5432:postgres:locker:secret\n").expect("a file");
    std::fs::set_permissions(&file, PermissionsExt::from_mode(0o600)).expect("its mode");
    assert_eq!(run("").0, Some(0));
    assert_eq!(
        run("wrong").0,
        Some(69),
        "the variable takes precedence over the file"
    );
}

/// A trigger raises the error with which PostgreSQL 11 refuses the settings of every transaction.
#[test]
fn error_of_an_old_postgresql_names_the_version() {
    let (server, dir) = (Postgres::start(), tempfile::tempdir().expect("a directory"));
    server.psql(quorumlock::POSTGRES_TABLE);
    server.psql(
        "CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN \
         RAISE undefined_object USING MESSAGE = 'unrecognized configuration parameter \"plan_cache_mode\"'; END $$; \
         CREATE TRIGGER refuse BEFORE INSERT ON quorumlock_lease EXECUTE FUNCTION refuse()",
    );
    let mut command = command(dir.path(), &["run", "job", "true"]);
    command.env("QUORUMLOCK_NODES", server.url("postgres"));
    let done = Running::start(command).finish();
    assert_eq!(done.code(), 69, "{done:?}");
    assert!(done.err.contains("PostgreSQL 12 or later"), "{done:?}");
}
