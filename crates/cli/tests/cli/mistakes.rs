//! A mistake on the command line gets a message in the command's own terms, which says what to type instead.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use crate::common::*;

fn site() -> Site {
    Site::with(1, Duration::from_secs(10))
}

#[test]
fn bad_value_is_reported_with_its_argument() {
    let site = site();
    // Two spaces in a row, or one at the end, make an empty argument.
    for (line, start) in [
        ("run --permits 0 job true", "--permits = 0: "),
        ("run --permits 2 --shared job true", "--shared: "),
        ("run -v --once-per 0s job true", "--once-per = 0"),
        (
            "run --once-for 1960-01-01T00:00:00Z job true",
            "--once-for: ",
        ),
        (
            "run --once-per 1h --expire-mark 1s job true",
            "--expire-mark = 1s: ",
        ),
        ("run --also  job true", "--also has 0 bytes: "),
        ("run  true", "RESOURCE has 0 bytes: "),
        ("run --permits 2  true", "RESOURCE has 0 bytes: "),
        ("status ", "RESOURCE has"),
        ("watch ", "RESOURCE has"),
        ("forget ", "RESOURCE has"),
        ("release --force ", "RESOURCE has"),
    ] {
        let done = site.run(&Vec::from_iter(line.split(' ')));
        assert_eq!(done.code(), 64, "{line}: {done:?}");
        assert!(
            done.err.starts_with(&format!("quorumlock: {start}")),
            "{line}: {done:?}"
        );
    }
}

#[test]
fn missing_nodes_name_three_ways_and_the_places_searched() {
    let dir = tempfile::tempdir().expect("a directory");
    for (file, found) in [
        (None, "no readable file at ./quorumlock.toml, /"),
        (Some("ttl = '5s'"), "none in quorumlock.toml"),
        (
            Some("nodes = []"),
            "an empty list in quorumlock.toml, line 1",
        ),
    ] {
        if let Some(text) = file {
            fs::write(dir.path().join("quorumlock.toml"), text).expect("a file");
        }
        let done = Running::start(command(dir.path(), &["config"])).finish();
        assert_eq!(done.code(), 64, "{done:?}");
        for words in ["--node", "QUORUMLOCK_NODES", "--config", found] {
            assert!(done.err.contains(words), "{words}: {done:?}");
        }
    }
}

#[test]
fn missing_program_points_to_the_likely_mistake() {
    let site = site();
    for (args, hint) in [
        (
            &["run", "sleep", "1"][..],
            "\"sleep\" was taken as the lock's name",
        ),
        (&["run", "job", "echo hi"], "put -c before it"),
        (&["run", "job", "-c", "echo hi"], "correct SHELL"),
    ] {
        let mut command = site.command(args);
        command
            .env("SHELL", "./missing shell")
            .env("PATH", site.dir.path());
        let done = Running::start(command).finish();
        assert!(done.code() == 127 && done.err.contains(hint), "{done:?}");
    }
}

/// The script first lacks its execute bit, and then only its interpreter.
#[test]
fn broken_script_gets_no_hint_about_the_name() {
    let site = site();
    let script = site.path("script");
    fs::write(&script, "#!/missing\n").expect("a file");
    for (mode, code) in [(0o644, 126), (0o755, 127)] {
        fs::set_permissions(&script, fs::Permissions::from_mode(mode)).expect("a mode");
        let done = site.run(&["run", "job", "./script"]);
        assert_eq!(done.code(), code, "{done:?}");
        assert!(
            done.err.contains("cannot be run") && !done.err.contains("lock's name"),
            "{done:?}"
        );
    }
}

#[test]
fn forced_release_of_a_semaphore_only_names_its_permits() {
    let site = site();
    site.occupy("uploads/1", 4 * LIMIT);
    let release = |name| site.run(&["release", "--force", name]);
    let done = release("uploads");
    assert!(
        done.code() == 1 && done.out.contains("\"uploads/1\""),
        "{done:?}"
    );
    let headline = "semaphore \"uploads\": 1 permit is still held\n";
    assert!(
        done.out.starts_with(headline) && !done.out.contains("not held"),
        "{done:?}"
    );
    let done = site.run(&["release", "--force", "--json", "uploads"]);
    let json: serde_json::Value = serde_json::from_str(&done.out).expect("JSON");
    assert_eq!(json["permits"][0]["resource"], "uploads/1");
    assert_eq!(release("uploads/1").code(), 0);
    assert!(!release("uploads").out.contains("permit"));
}

#[test]
fn marks_take_the_patterns_of_list() {
    let site = site();
    site.run(&["run", "--once-per", "1h", "nightly", "true"]);
    let done = site.run(&["marks", "night*"]);
    assert!(
        done.out.contains("\"nightly\"") && done.err.is_empty(),
        "{done:?}"
    );
    for args in [&["marks", "*ly"][..], &["forget", "--expired", "*ly"]] {
        let done = site.run(args);
        assert!(done.err.contains("not a pattern"), "{done:?}");
    }
}

/// What the command says of a file with these settings.
fn refusal_of(settings: &str) -> String {
    let dir = tempfile::tempdir().expect("a directory");
    let text = format!("nodes = ['redis://a']\n{settings}");
    fs::write(dir.path().join("quorumlock.toml"), text).expect("a file");
    let done = Running::start(command(dir.path(), &["config"])).finish();
    assert_eq!(done.code(), 64, "{done:?}");
    done.err
}

#[test]
fn late_extension_names_the_extension_timeout() {
    let late = "ttl = '1s'\nextend_every = '950ms'";
    let text = refusal_of(late);
    assert!(text.contains("the extension timeout (50ms)"), "{text}");
    assert!(!text.contains("node_timeout"), "{text}");
    let text = refusal_of(&format!("{late}\nnode_timeout = '200ms'"));
    assert!(text.contains("the extension timeout (200ms)"), "{text}");
    assert!(
        text.contains("lower extend_every or node_timeout"),
        "{text}"
    );
}

#[test]
fn guessed_keys_point_to_what_was_meant() {
    for (line, hint) in [
        ("timeout = '5s'", "did you mean wait or node_timeout?"),
        ("fail_open = true", "the method Lock::fail_open"),
        ("retry.backoff = '1s'", "did you mean retry.delay?"),
    ] {
        let text = refusal_of(line);
        assert!(text.contains(hint), "{text}");
    }
}

/// The parser's own tip, to put `--` before the flag, would make the flag the name of the lock.
#[test]
fn flag_that_spells_a_setting_is_told_its_variable_and_key() {
    let dir = tempfile::tempdir().expect("a directory");
    let refusal = |line: &str| {
        let done = Running::start(command(dir.path(), &Vec::from_iter(line.split(' ')))).finish();
        assert_eq!(done.code(), 64, "{line}: {done:?}");
        done.err
    };
    let assert_told = |line: &str, key: &str| {
        let text = refusal(line);
        let variable = key.replace('.', "_").to_uppercase();
        let tip = format!("set QUORUMLOCK_{variable}, or {key} in the configuration file");
        assert!(
            text.contains(&tip) && !text.contains("'-- "),
            "{line}: {text}"
        );
    };
    let config = quorumlock::Config::new(["redis://a"]);
    let rows = config.effective().expect("the defaults");
    for row in rows.iter().filter(|row| !row.name().starts_with("nodes")) {
        let flag = row.name().replace(['.', '_'], "-");
        assert_told(&format!("status --{flag} 1 job"), row.name());
    }
    for (line, key) in [
        ("run --max-ttl 1h job true", "max_ttl"),
        ("run job --max_ttl=1h true", "max_ttl"),
        ("--max-ttl 1h run job true", "max_ttl"),
        ("run --retry.delay 1s job true", "retry.delay"),
        ("run --no-fencing job true", "fencing"),
        ("check --nodes redis://a", "nodes"),
    ] {
        assert_told(line, key);
    }
    // The parser's other tips stay.
    assert!(refusal("check --nodes redis://a").contains("'--node'"));
    assert!(refusal("--ttl 5s run job true").contains("'run --ttl'"));
    let unrelated = refusal("run --colour job true");
    assert!(
        unrelated.contains("'-- --colour'") && !unrelated.contains("QUORUMLOCK_"),
        "{unrelated}"
    );
}
