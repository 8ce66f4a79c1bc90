//! House rules that neither the compiler nor clippy checks.

use std::fs;
use std::path::Path;
use std::process::Command;

/// The core: what each of its parts may import of this crate. Everything else may import all of them.
const IMPORTS: &[(&str, &[&str])] = &[
    ("src/quorum", &["clock", "quorum"]),
    ("src/node", &["clock", "node"]),
    (
        "src/engine",
        &[
            "clock", "engine", "error", "hash", "key", "node", "quorum", "status",
        ],
    ),
    ("src/hub.rs", &["clock", "engine", "node"]),
];

/// The core is told the time, and does no I/O.
const OUTSIDE: &[&str] = &[
    "std::net",
    "std::io",
    "std::fs",
    "std::thread",
    "std::env",
    "std::time::Instant",
    "SystemTime",
    "tokio::net",
    "tokio::time",
    "tokio::spawn",
    "getrandom",
];

/// Lines of code in a file, without comments and tests; and the files that had more when this was
/// written, which may only shrink.
const LINES: usize = 350;
const LONGER: &[(&str, usize)] = &[("src/engine/nodes.rs", 430), ("src/testing/redis.rs", 570)];

/// Split, so that this file does not offend itself.
const MACHINE_PATHS: &[&str] = &[
    concat!(" /ho", "me/"),
    concat!(" /ro", "ot/"),
    concat!(" /wo", "rk/"),
    concat!(" /Us", "ers/"),
];

fn git(arguments: &[&str]) -> (bool, String) {
    let mut git = Command::new("git");
    git.args(arguments).current_dir(env!("CARGO_MANIFEST_DIR"));
    let output = git.output().expect("git runs");
    let said = [output.stdout, output.stderr].concat();
    let said = String::from_utf8_lossy(&said).into_owned();
    (output.status.success(), said)
}

/// What git knows of the project, and has text.
fn files() -> Vec<(String, String)> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let (works, names) = git(&["ls-files", "--cached", "--others", "--exclude-standard"]);
    assert!(works, "{names}");
    let names = names.lines().map(str::to_owned);
    let read = |name: String| Some((fs::read_to_string(root.join(&name)).ok()?, name));
    names
        .filter_map(read)
        .map(|(text, name)| (name, text))
        .collect()
}

/// The lines of code of a source file, without comments, and without the tests that end it.
fn code(text: &str) -> Vec<&str> {
    let code = text.split("#[cfg(test)]\nmod tests {").next();
    let lines = code.unwrap_or_default().lines().map(str::trim);
    lines
        .filter(|line| !line.is_empty() && !line.starts_with("//"))
        .collect()
}

/// What is wrong with one source file of the library.
fn offences(name: &str, text: &str) -> Vec<String> {
    let code = code(text);
    let mut found = Vec::new();
    let limit = LONGER.iter().find(|(longer, _)| *longer == name);
    let limit = limit.map_or(LINES, |(_, lines)| *lines);
    if code.len() > limit {
        found.push(format!(
            "{name}: {} lines of code, {limit} at most",
            code.len()
        ));
    }
    if let Some((_, allowed)) = IMPORTS.iter().find(|(part, _)| name.starts_with(part)) {
        for line in code {
            let modules = line.split("crate::").skip(1).map(|path| {
                let end = path.find(|c: char| !c.is_alphanumeric() && c != '_');
                &path[..end.unwrap_or(path.len())]
            });
            let foreign = modules.filter(|module| !allowed.contains(module));
            let outside = OUTSIDE.iter().copied().filter(|path| line.contains(path));
            found.extend(
                foreign
                    .chain(outside)
                    .map(|what| format!("{name} uses {what}")),
            );
        }
    }
    found
}

#[test]
fn the_core_imports_inward_and_does_no_io_and_files_are_short() {
    let is_test = |name: &str| {
        name.contains("/tests") || name.contains("/model") || name.ends_with("quorum/search.rs")
    };
    let sources = files()
        .into_iter()
        .filter(|(name, _)| name.starts_with("src/") && name.ends_with(".rs") && !is_test(name));
    let found: Vec<String> = sources
        .flat_map(|(name, text)| offences(&name, &text))
        .collect();
    assert!(found.is_empty(), "{found:#?}");
}

#[test]
fn an_offence_is_found() {
    let text = "// crate::driver\nuse crate::engine::Spec;\nlet now = std::time::Instant::now();\n";
    let found = [
        "src/quorum/a.rs uses engine",
        "src/quorum/a.rs uses std::time::Instant",
    ];
    assert_eq!(offences("src/quorum/a.rs", text), found);
    assert!(offences("src/driver/a.rs", text).is_empty());
    assert_eq!(offences("src/driver/a.rs", &"x\n".repeat(351)).len(), 1);
}

#[test]
fn no_file_names_a_path_of_somebodys_machine() {
    for (name, text) in files() {
        for (number, line) in text.lines().enumerate() {
            // A path begins a word, or stands in quotes.
            let line = format!(" {}", line.replace(['"', '\'', '`', '=', '('], " "));
            let found = MACHINE_PATHS.iter().find(|path| line.contains(**path));
            assert!(found.is_none(), "{name}:{}: {line}", number + 1);
        }
    }
}

/// Else nobody notices that a fault is not planted any more.
#[test]
fn planted_faults_can_be_planted() {
    let patches = files()
        .into_iter()
        .filter(|(name, _)| name.ends_with(".patch"));
    let stale: Vec<String> = patches
        .map(|(name, _)| git(&["apply", "--check", &name]))
        .filter_map(|(applies, said)| (!applies).then_some(said))
        .collect();
    assert!(stale.is_empty(), "{}", stale.concat());
}

/// Crates beside the workspace have lock files of their own, and are built with `--locked`.
#[test]
fn every_lock_file_knows_the_dependencies_of_the_library() {
    let files = files();
    let text = |wanted: &str| files.iter().find(|(name, _)| name == wanted);
    let (_, manifest) = text("Cargo.toml").expect("the manifest");
    let (_, after) = manifest.split_once("\n[dependencies]\n").expect("a table");
    let table = after.split("\n\n").next().unwrap_or_default();
    let needed: Vec<&str> = table
        .lines()
        .filter(|line| !line.contains("optional = true"))
        .filter_map(|line| Some(line.split_once(" = ")?.0))
        .collect();
    assert!(needed.contains(&"redis"), "{needed:?}");
    for (name, lock) in files
        .iter()
        .filter(|(name, _)| name.ends_with("Cargo.lock"))
    {
        let entry = lock
            .split("[[package]]")
            .find(|it| it.contains("name = \"quorumlock\"\n"));
        let entry = entry.unwrap_or_default();
        let missing = needed
            .iter()
            .find(|need| !entry.contains(&format!("\n \"{need}")));
        assert!(
            missing.is_none(),
            "{name} does not know {missing:?}: run `cargo update -w` there"
        );
    }
}
