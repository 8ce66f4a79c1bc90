//! Texts from the settings and from users stay text in the output.

use std::fs;

use serde_json::Value;

use crate::common::*;

#[test]
fn newline_in_the_settings_starts_no_line() {
    let site = Site::start(1);
    let (url, dir) = (site.cluster[0].url(), site.dir.path().display());
    for settings in [
        format!(r#"nodes = [{{ url = "{url}", password_env = "A\nFORGED" }}]"#),
        format!(r#"nodes = [{{ url = "{url}", password_file = "a\nFORGED" }}]"#),
        format!(r#"nodes = ["redis+unix://{dir}/a%0AFORGED"]"#),
        format!(r#"nodes = ["postgres:///a%0AFORGED?host={dir}/b%0AFORGED&user=c%0AFORGED"]"#),
        r#""a\nFORGED" = 1"#.to_owned(),
        "ttl = ".to_owned(),
        String::new(),
    ] {
        let file = "file\nFORGED.toml";
        fs::write(site.path(file), &settings).expect("a file");
        for line in ["config", "status job", "list", "check", "run -nv job true"] {
            let args = Vec::from_iter(["--config", file].into_iter().chain(line.split(' ')));
            let done = site.run(&args);
            let text = done.out + &done.err;
            assert!(text.contains(r"\nFORGED"), "{settings}: {line}: {text}");
            assert!(!text.contains("\nFORGED"), "{settings}: {line}: {text}");
        }
    }
}

#[test]
fn json_escapes_control_characters_and_direction_marks() {
    let site = Site::start(1);
    let name = "é\u{7f}\u{9b}\u{202e}\u{2028}";
    let is_escaped = |text: &str| {
        text.contains(r"é\u007f\u009b\u202e\u2028") && !text.contains(['\u{9b}', '\u{202e}'])
    };
    let _run = site.spawn_patient(&["run", "--label", name, name, "sleep", "60"]);
    let status = || site.run(&["--json", "status", name]).out;
    let label = || serde_json::from_str::<Value>(&status()).expect("JSON")["label"] == name;
    assert!(support::eventually(LIMIT, label), "{}", status());
    assert!(is_escaped(&status()), "{}", status());
    let refused = site.run(&["--json", "run", "-n", name, "true"]);
    assert!(is_escaped(&refused.err), "{refused:?}");

    let mut watch = site.command(&["--json", "watch", name]);
    watch.stdout(fs::File::create(site.path("changes")).expect("a file"));
    let _watch = Running::start(watch);
    assert!(support::eventually(LIMIT, || is_escaped(
        &site.read("changes")
    )));
}
