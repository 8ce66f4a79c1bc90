//! The imports between the library's modules follow one table, which has no cycle.

use crate::tidy::files;

/// Each module, with the modules that it may import. These must be listed above its own row, so there is no cycle.
const IMPORTS: &[(&str, &[&str])] = &[
    ("clock", &[]),
    ("hash", &[]),
    ("metrics", &[]),
    ("quorum", &["clock"]),
    ("proto", &["clock", "quorum"]),
    ("error", &["proto"]),
    ("net", &["clock", "proto"]),
    ("fence", &["quorum"]),
    ("engine", &["clock", "hash", "proto", "quorum", "error"]),
    ("store/redis", &["clock", "proto", "quorum"]),
    ("store", &["clock", "proto", "quorum", "error", "net"]),
    (
        "connection",
        &["clock", "hash", "proto", "quorum", "store/redis"],
    ),
    ("hub", &["clock", "proto", "engine", "connection"]),
    ("config", &["proto", "quorum", "error", "net", "store"]),
    (
        "driver",
        &[
            "clock",
            "hash",
            "metrics",
            "proto",
            "error",
            "net",
            "engine",
            "store",
            "store/redis",
            "connection",
            "hub",
        ],
    ),
];

/// The outermost modules. Each may import any module except those that follow it in this list.
const OUTER: &[&str] = &["api", "compat", "testing"];

/// Exceptions that keep a released public path working. Each entry is a file, and the outer module that it may import.
const RELEASED_PATHS: &[(&str, &str)] = &[("src/fence/mod.rs", "compat")];

/// These modules get the time as an argument and do no I/O, so that the simulation can run them.
const PURE: &[&str] = &[
    "proto",
    "quorum",
    "engine",
    "store/redis",
    "connection",
    "hub",
];

const IO: &[&str] = &[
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

/// The name in `IMPORTS` of the module that contains `path`, which is relative to the crate's root.
fn module_of(path: &[&str]) -> String {
    match path {
        ["store", "redis", ..] => "store/redis".to_owned(),
        _ => path.first().copied().unwrap_or_default().to_owned(),
    }
}

fn may_import(module: &str, imported: &str) -> bool {
    let row = |name: &str| IMPORTS.iter().find(|(row, _)| *row == name);
    module == imported
        || match OUTER.iter().position(|outer| *outer == module) {
            Some(place) => !OUTER[place..].contains(&imported),
            None => row(module).is_some_and(|(_, allowed)| allowed.contains(&imported)),
        }
}

/// The modules that `line` refers to through `crate::` or `super::`. `here` is the path of the module that contains the
/// line.
fn imports(here: &[&str], line: &str) -> Vec<String> {
    let words = line.split(|c: char| !c.is_alphanumeric() && !"_:".contains(c));
    let resolve = |word: &str| {
        let mut parts = word.split("::").peekable();
        let mut path = match parts.peek() {
            Some(&"crate") if word.contains("::") => Vec::new(),
            Some(&"super") if word.contains("::") => here.to_vec(),
            _ => return None,
        };
        for part in parts {
            match part {
                "crate" => {}
                "super" => drop(path.pop()),
                _ => path.push(part),
            }
        }
        Some(module_of(&path))
    };
    words.filter_map(resolve).collect()
}

/// The forbidden imports in one source file of the library. Comments and inline tests are ignored.
fn offences(name: &str, text: &str) -> Vec<String> {
    let path = name.trim_start_matches("src/").trim_end_matches(".rs");
    let here: Vec<&str> = path.split('/').filter(|part| *part != "mod").collect();
    let module = module_of(&here);
    if !OUTER.contains(&&*module) && !IMPORTS.iter().any(|(row, _)| *row == module) {
        return vec![format!("{module} is not in the table of imports")];
    }
    let code = text.split("\nmod tests {").next().unwrap_or_default();
    let mut found = Vec::new();
    for line in code.lines().filter(|line| !line.trim().starts_with("//")) {
        let mut foreign = imports(&here, line);
        foreign.retain(|it| !may_import(&module, it) && !RELEASED_PATHS.contains(&(name, it)));
        if PURE.contains(&&*module) {
            let io = IO.iter().filter(|path| line.contains(**path));
            foreign.extend(io.map(ToString::to_string));
        }
        found.extend(foreign.iter().map(|what| format!("{name} uses {what}")));
    }
    found
}

#[test]
fn allowed_imports_between_modules_have_no_cycle() {
    for (place, (module, allowed)) in IMPORTS.iter().enumerate() {
        for imported in *allowed {
            let is_above = IMPORTS[..place].iter().any(|(row, _)| row == imported);
            assert!(is_above, "{module} may import {imported}");
        }
    }
}

#[test]
fn library_modules_use_only_allowed_imports_and_io() {
    let sources = files().into_iter().filter(|(name, _)| {
        let is_source = name.starts_with("src/") && name.ends_with(".rs");
        is_source && name != "src/lib.rs" && !name.contains("/tests")
    });
    let found: Vec<String> = sources
        .flat_map(|(name, text)| offences(&name, &text))
        .collect();
    assert!(found.is_empty(), "{found:#?}");
}

#[test]
fn forbidden_import_is_found_in_any_form() {
    let text = "// crate::driver\nuse crate::engine::Spec;\nuse super::super::hub;\n\
                use super::round;\nlet now = std::time::Instant::now();\nuse crate::Client;\n";
    let found = ["engine", "hub", "std::time::Instant", "Client"];
    let found = found.map(|what| format!("src/quorum/a.rs uses {what}"));
    assert_eq!(offences("src/quorum/a.rs", text), found);
    assert!(offences("src/api/a.rs", "use crate::driver::start;").is_empty());
    assert_eq!(offences("src/store/a.rs", "use super::redis::a;").len(), 1);
    assert_eq!(offences("src/new.rs", "").len(), 1);
}
