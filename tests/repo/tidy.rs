//! Conventions of the repository that neither the compiler nor clippy checks.

use std::fs;
use std::path::Path;
use std::process::Command;

/// Prefixes of paths on a developer's machine. The strings are split, so that this file does not fail its own check.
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

/// The names and contents of all text files, except build output and the hidden files of editors and other tools.
pub fn files() -> Vec<(String, String)> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut files = Vec::new();
    let mut directories = vec![String::new()];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(root.join(&directory)).unwrap() {
            let entry = entry.unwrap();
            let name = entry.file_name().to_string_lossy().into_owned();
            let is_ours =
                [".ci", ".config", ".github"].contains(&&*name) || name.ends_with(".toml");
            let is_output = name == "target" || entry.path().join("CACHEDIR.TAG").exists();
            if is_output || name.ends_with(".log") || name.starts_with('.') && !is_ours {
                continue;
            }
            if entry.file_type().unwrap().is_dir() {
                directories.push(format!("{directory}{name}/"));
            } else if let Ok(text) = fs::read_to_string(entry.path()) {
                files.push((format!("{directory}{name}"), text));
            }
        }
    }
    files
}

#[test]
fn no_file_names_a_path_of_a_developers_machine() {
    for (name, text) in files() {
        for (number, line) in text.lines().enumerate() {
            // A path counts only at the start of a word or after a quote, `=` or `(`, so replace those characters with
            // spaces.
            let line = format!(" {}", line.replace(['"', '\'', '`', '=', '('], " "));
            let found = MACHINE_PATHS.iter().find(|path| line.contains(**path));
            assert!(found.is_none(), "{name}:{}: {line}", number + 1);
        }
    }
}

/// Each patch that plants a fault must still apply. A stale patch would otherwise go unnoticed until
/// `scripts/plant-bugs` runs.
#[support::tier(standard, "needs git")]
#[test]
fn mutation_testing_patches_still_apply() {
    let patches = files()
        .into_iter()
        .filter(|(name, _)| name.ends_with(".patch"));
    let stale: Vec<String> = patches
        .map(|(name, _)| git(&["apply", "--check", &name]))
        .filter_map(|(applies, said)| (!applies).then_some(said))
        .collect();
    assert!(stale.is_empty(), "{}", stale.concat());
}

#[test]
fn every_mutation_testing_patch_names_an_existing_test() {
    let files = files();
    for (name, patch) in files.iter().filter(|(name, _)| name.ends_with(".patch")) {
        let tests: Vec<&str> = patch
            .lines()
            .filter_map(|line| line.strip_prefix("Test: "))
            .flat_map(|line| line.split(' ').skip(1))
            .collect();
        assert!(!tests.is_empty(), "{name} has no line `Test: SUITE NAME`");
        for test in tests {
            // A test is a function, or is given to a macro with its case.
            let last = test.rsplit("::").next().unwrap();
            let forms = [format!("fn {last}("), format!(" {last} \"")];
            let defines = |text: &str| forms.iter().any(|form| text.contains(form));
            let exists = files.iter().any(|(_, text)| defines(text));
            assert!(exists, "{name} names {test}, which does not exist");
        }
    }
}

/// Crates outside the workspace have their own `Cargo.lock` and are built with `--locked`, so each lock file must list
/// the library's current dependencies.
#[test]
fn cargo_lock_files_list_the_librarys_dependencies() {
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
        // The benchmarks also list the last release, under another version.
        let library = concat!(
            "name = \"quorumlock\"\nversion = \"",
            env!("CARGO_PKG_VERSION"),
            "\"\n"
        );
        let entry = lock.split("[[package]]").find(|it| it.contains(library));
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
