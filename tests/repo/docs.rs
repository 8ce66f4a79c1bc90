//! Checks that the documentation's references exist, and that its examples are valid.

use std::fs;
use std::path::{Path, PathBuf};

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// The path and the text of each Markdown page in docs/, benches/ and examples/, and of the page on adding a store.
fn pages() -> Vec<(PathBuf, String)> {
    let folders = ["docs/", "benches/", "examples/"];
    let is_page = |name: &str| {
        name.ends_with(".md") && folders.iter().any(|folder| name.starts_with(folder))
            || name == ".github/ADDING_A_STORE.md"
    };
    let files = crate::tidy::files().into_iter();
    files
        .filter(|(name, _)| is_page(name))
        .map(|(name, text)| (root().join(name), text))
        .collect()
}

/// The Rust files that a text names in backticks, each with the function name that directly follows it, if any.
fn references(text: &str) -> Vec<(String, Option<String>)> {
    let parts: Vec<&str> = text.split('`').collect();
    let quoted = |at: usize| parts.get(at).filter(|_| at % 2 == 1);
    (1..parts.len())
        .step_by(2)
        .filter(|at| parts[*at].contains('/') && parts[*at].ends_with(".rs"))
        .map(|at| {
            let next = quoted(at + 2).filter(|_| parts[at + 1].trim().is_empty());
            (parts[at].to_owned(), next.map(|name| (*name).to_owned()))
        })
        .collect()
}

/// Returns the references in `text` that name a file or function that does not exist.
fn dangling(text: &str, read: impl Fn(&str) -> Option<String>) -> Vec<String> {
    references(text)
        .into_iter()
        .filter(|(file, function)| {
            let found = read(file);
            let has = |name: &String| {
                found
                    .as_ref()
                    .is_some_and(|text| text.contains(&format!("fn {name}(")))
            };
            found.is_none() || !function.as_ref().is_none_or(has)
        })
        .map(|(file, function)| format!("{file} {}", function.unwrap_or_default()))
        .collect()
}

/// The file and the fragment of each relative link in a text. Either may be empty.
fn local_links(text: &str) -> Vec<(&str, &str)> {
    let links = text.split("](").skip(1);
    links
        .filter_map(|rest| Some(rest.split_once(')')?.0))
        .filter(|target| !target.contains("://"))
        .map(|target| target.split_once('#').unwrap_or((target, "")))
        .collect()
}

/// Whether GitHub gives one of the page's headings this fragment.
fn has_heading(page: &str, fragment: &str) -> bool {
    let mut headings = page.lines().filter(|line| line.starts_with('#'));
    headings.any(|heading| {
        let mut words = heading.to_lowercase();
        words.retain(|letter| letter.is_alphanumeric() || " -_".contains(letter));
        words.trim().replace(' ', "-") == fragment
    })
}

/// The contents of the fenced code blocks in `text` that are marked with `language`.
#[cfg(all(feature = "serde", feature = "tls"))]
fn blocks<'a>(text: &'a str, language: &str) -> Vec<&'a str> {
    let start = format!("```{language}\n");
    let blocks = text.split(start.as_str()).skip(1);
    blocks.filter_map(|rest| rest.split("```").next()).collect()
}

/// The messages that a text quotes as log lines: `WARN the node is down`.
fn log_lines(text: &str) -> Vec<&str> {
    let quoted = text.split('`').skip(1).step_by(2);
    let level = |line: &'_ str| {
        ["WARN ", "INFO "]
            .iter()
            .any(|level| line.starts_with(level))
    };
    let lines = quoted.filter(|line| level(line));
    lines.map(|line| &line[5..]).collect()
}

/// The contents of all files below `directory`.
fn sources(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).unwrap();
    let entries = entries.map(|entry| entry.unwrap().path());
    let read = |path: PathBuf| match path.is_dir() {
        true => sources(&path),
        false => vec![fs::read_to_string(path).unwrap()],
    };
    entries.flat_map(read).collect()
}

#[test]
fn files_and_tests_cited_in_the_docs_exist() {
    for (page, text) in pages() {
        let enough = if page.ends_with("evidence.md") { 30 } else { 0 };
        assert!(
            references(&text).len() >= enough,
            "the references are not read"
        );
        let lost = dangling(&text, |file| fs::read_to_string(root().join(file)).ok());
        assert!(lost.is_empty(), "{page:?}\n{}\n", lost.join("\n"));
    }
}

#[test]
fn rules_for_split_votes_cite_existing_tests() {
    let read = |file: &str| fs::read_to_string(root().join(file)).ok();
    let text = read("src/quorum/contest.rs").unwrap();
    assert!(references(&text).len() > 15, "the references are not read");
    assert_eq!(dangling(&text, read), [""; 0]);
}

#[test]
fn dangling_test_reference_is_detected() {
    let read = |file: &str| (file == "tests/a.rs").then(|| "fn here() {}".to_owned());
    let text = "`tests/a.rs` `here`, `tests/a.rs`, `x`; `tests/a.rs` `gone` `tests/b.rs` and `y/z`";
    assert_eq!(dangling(text, read), ["tests/a.rs gone", "tests/b.rs "]);
}

/// The names of the form `Type::member` in `text` for which no file has both that type's code and such a member.
fn unknown_members<'a>(text: &'a str, files: &[String]) -> Vec<&'a str> {
    let words = |text: &str, word: &str| {
        let is_apart = |letter: char| !letter.is_alphanumeric() && letter != '_';
        text.contains(word) && text.split(is_apart).any(|found| found == word)
    };
    let is_unknown = |name: &&str| {
        let mut path = name.split('(').next().unwrap().rsplit("::");
        let (member, owner) = (path.next().unwrap(), path.next().unwrap_or_default());
        let defines = |line: &str| {
            ["impl", "enum", "struct"]
                .iter()
                .any(|keyword| words(line, keyword))
                && words(line, owner)
        };
        let code = |file: &'_ String, has: &dyn Fn(&str) -> bool| {
            file.lines()
                .any(|line| !line.trim().starts_with("//") && has(line))
        };
        let mut candidates = files
            .iter()
            .filter(|file| file.contains(owner) && file.contains(member));
        owner.starts_with(char::is_uppercase)
            && !candidates
                .any(|file| code(file, &defines) && code(file, &|line| words(line, member)))
    };
    let prose = text.split("```").step_by(2);
    let quoted = prose.flat_map(|part| part.split('`').skip(1).step_by(2));
    quoted.filter(is_unknown).collect()
}

#[test]
fn members_named_in_the_docs_exist() {
    let hub = ["impl Hub {\n// A turn.\nfn step() {}\n}".to_owned()];
    assert_eq!(
        unknown_members("`Hub::step()`, `Hub::turn`, `a::b`", &hub),
        ["Hub::turn"]
    );
    let files = sources(&root().join("src"));
    let pages = pages();
    let unknown = pages
        .iter()
        .flat_map(|(_, text)| unknown_members(text, &files));
    let is_foreign = |name: &str| {
        ["ClientConfig::", "LockManager::", "LockError::"]
            .iter()
            .any(|owner| name.starts_with(owner))
    };
    assert_eq!(
        Vec::from_iter(unknown.filter(|name| !is_foreign(name))),
        [""; 0]
    );
}

#[test]
fn links_lead_to_files_and_headings() {
    assert_eq!(
        local_links("[a](b.md#c) [d](#e) [f](https://g) h"),
        [("b.md", "c"), ("", "e")]
    );
    let mut all = pages();
    for name in [
        "README.md",
        "CHANGELOG.md",
        "UPGRADING.md",
        ".github/CONTRIBUTING.md",
        ".github/SECURITY.md",
    ] {
        let path = root().join(name);
        all.push((path.clone(), fs::read_to_string(path).unwrap()));
    }
    let links: usize = all.iter().map(|(_, text)| local_links(text).len()).sum();
    assert!(links > 15, "the links are not read");
    for (page, text) in all {
        let beside = page.parent().unwrap();
        for (file, fragment) in local_links(&text) {
            let target = if file.is_empty() {
                page.clone()
            } else {
                beside.join(file)
            };
            assert!(target.exists(), "{page:?} links to {file}");
            assert!(
                fragment.is_empty() || has_heading(&fs::read_to_string(target).unwrap(), fragment),
                "{page:?} links to {file}#{fragment}"
            );
        }
    }
}

#[test]
fn index_links_to_every_page() {
    let docs = root().join("docs");
    let index = fs::read_to_string(docs.join("README.md")).unwrap();
    let links = local_links(&index);
    for (page, _) in pages() {
        let needs_link = page.starts_with(&docs) && !page.ends_with("README.md");
        let has_link = links.iter().any(|(file, _)| docs.join(file) == page);
        assert!(has_link || !needs_link, "{page:?}");
    }
}

/// The README, the crate's page and the guide begin with one program, which a newcomer can take in at a glance.
#[test]
fn front_pages_begin_with_the_same_short_program() {
    let first_program = |page: &str| -> Vec<String> {
        let text = fs::read_to_string(root().join(page)).unwrap();
        let text = text.replace("//! ", "").replace("//!", "");
        let mut code = text.split("```").skip(1).step_by(2);
        let program = code.find(|code| !code.starts_with("sh\n") && !code.starts_with("toml\n"));
        program.unwrap().lines().skip(1).map(Into::into).collect()
    };
    let program = first_program("README.md");
    assert!(program.iter().any(|line| line.contains("fn main")));
    assert!(program.len() <= 15, "{program:#?}");
    assert_eq!(first_program("src/lib.rs"), program);
    assert_eq!(first_program("docs/guide.md"), program);
}

/// Readers copy these programs, and an unconfirmed release must not fail work that is done.
#[test]
fn no_program_fails_for_every_release_error() {
    let readme = root().join("README.md");
    let readme = (readme.clone(), fs::read_to_string(readme).unwrap());
    for (page, text) in pages().into_iter().chain([readme]) {
        let mut code = text.split("```").skip(1).step_by(2);
        assert!(
            !code.any(|code| code.contains(".release().await?")),
            "{page:?}"
        );
    }
}

/// Every TOML block in the documentation is a valid configuration, or a valid addition to a list of nodes.
#[cfg(all(feature = "serde", feature = "tls"))]
#[test]
fn documented_configurations_are_valid() {
    let mut shown = 0;
    let readme = root().join("README.md");
    let readme = (readme.clone(), fs::read_to_string(readme).unwrap());
    for (page, text) in pages().into_iter().chain([readme]) {
        for block in blocks(&text, "toml") {
            let nodes = if block.contains("nodes") {
                ""
            } else {
                "nodes = ['redis://a']\n"
            };
            let config = quorumlock::Config::from_toml(&format!("{nodes}{block}"));
            let valid = config.and_then(|config| config.validate());
            assert!(valid.is_ok(), "{page:?}: {valid:?}\n{block}");
            shown += 1;
        }
    }
    assert!(shown >= 4, "the blocks are not read");
    let wrong = blocks("x\n```toml\nttll = \"1s\"\n```\n```text\ny\n```\n", "toml");
    assert_eq!(wrong, ["ttll = \"1s\"\n"]);
    assert!(quorumlock::Config::from_toml(wrong[0]).is_err());
}

#[test]
fn settings_page_mentions_every_setting() {
    let text = fs::read_to_string(root().join("docs/settings.md")).unwrap();
    let config = quorumlock::Config::new(["redis://a", "redis://b", "redis://c"]);
    for setting in config.effective().unwrap() {
        let name = setting.name();
        let spoken_of = text.contains(&format!("`{name}`"));
        assert!(spoken_of || name.starts_with("nodes"), "{name}");
    }
}

#[test]
fn quoted_log_lines_exist_in_the_source() {
    assert_eq!(log_lines("`WARN a b` and `c` or `INFO d`"), ["a b", "d"]);
    let sources = sources(&root().join("src"));
    // A string literal may continue on the next line after a backslash, so join such lines.
    let sources = sources.concat().replace("\\\n", "");
    let plain: String = sources.split_whitespace().collect::<Vec<_>>().join(" ");
    let mut quoted = 0;
    for (page, text) in pages() {
        for line in log_lines(&text) {
            let line = line.split_whitespace().collect::<Vec<_>>().join(" ");
            assert!(plain.contains(&format!("\"{line}\"")), "{page:?}: {line}");
            quoted += 1;
        }
    }
    assert!(quoted >= 5, "the lines are not read");
}

/// The headings other than "Examples" under which the documentation of an item in `source` has an example.
fn headings_over_stray_examples(source: &str) -> Vec<&str> {
    let mut found = Vec::new();
    let mut heading = None;
    let mut in_code = false;
    for line in source.lines() {
        let Some(text) = line.trim().strip_prefix("///").map(str::trim) else {
            heading = None;
            continue;
        };
        if let Some(language) = text.strip_prefix("```") {
            in_code = !in_code;
            if in_code && !["text", "toml", "sql"].contains(&language) {
                found.extend(heading.filter(|title| *title != "Examples"));
            }
        } else if !in_code {
            heading = text.strip_prefix("# ").or(heading);
        }
    }
    found
}

/// Without a heading of its own, an example reads as part of the section before it, such as "Errors".
#[test]
fn api_examples_have_their_own_heading() {
    let example = "/// ```\n/// # hidden();\n/// ```\n";
    let stray = format!("/// # Errors\n{example}");
    assert_eq!(headings_over_stray_examples(&stray), ["Errors"]);
    let proper = format!("/// # Errors\n/// # Examples\n{example}{example}");
    assert!(headings_over_stray_examples(&proper).is_empty());

    for (name, text) in crate::tidy::files() {
        if name.starts_with("src/") {
            let headings = headings_over_stray_examples(&text);
            assert!(headings.is_empty(), "{name}: examples under {headings:?}");
        }
    }
}
