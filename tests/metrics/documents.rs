//! The dashboard, the alerts and the docs use only metrics and label values that exist.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use saphyr::{LoadableYamlNode, Yaml};

fn read(name: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(name);
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("{path:?}: {error}"))
}

/// The metric names in a text, without the suffixes of histograms.
fn named(text: &str) -> BTreeSet<String> {
    let letter = |letter: char| letter.is_ascii_lowercase() || letter == '_';
    let words = text.split(|other| !letter(other));
    let words = words.filter(|word| word.starts_with("quorumlock_"));
    let plain = |word: &str| {
        let ends = ["_bucket", "_count", "_sum"];
        let end = ends.iter().find_map(|end| word.strip_suffix(end));
        end.unwrap_or(word).to_owned()
    };
    words.map(plain).collect()
}

/// The names in a text that look like our metrics, but are not.
fn unknown_names(text: &str) -> Vec<String> {
    let known: BTreeSet<&str> = quorumlock::metrics::names().collect();
    let named = named(text).into_iter();
    // `quorumlock_lease` is the name of a PostgreSQL table.
    named
        .filter(|name| !known.contains(name.as_str()) && name != "quorumlock_lease")
        .collect()
}

/// The name and the expression of each alert.
fn alerts(text: &str) -> Vec<(String, String)> {
    let documents = Yaml::load_from_str(text).expect("YAML");
    let groups = documents[0].as_mapping_get("groups");
    let groups = groups.and_then(Yaml::as_sequence).expect("groups");
    let mut alerts = Vec::new();
    for group in groups {
        let rules = group.as_mapping_get("rules").and_then(Yaml::as_sequence);
        for rule in rules.expect("rules") {
            let text = |name: &str| {
                let text = rule.as_mapping_get(name).and_then(Yaml::as_str);
                text.unwrap_or_else(|| panic!("a rule without {name}"))
                    .to_owned()
            };
            for part in ["labels", "annotations"] {
                assert!(rule.as_mapping_get(part).is_some(), "{part}");
            }
            alerts.push((text("alert"), text("expr")));
        }
    }
    alerts
}

/// Each expression in the dashboard, with the title of its panel.
fn panels(text: &str) -> Vec<(String, String)> {
    let dashboard: serde_json::Value = serde_json::from_str(text).expect("JSON");
    let mut panels = Vec::new();
    for panel in dashboard["panels"].as_array().expect("panels") {
        let title = panel["title"].as_str().expect("a title");
        for target in panel["targets"].as_array().expect("targets") {
            let expression = target["expr"].as_str().expect("an expression");
            panels.push((title.to_owned(), expression.to_owned()));
        }
    }
    panels
}

#[test]
fn metric_names_are_extracted_from_expressions() {
    let text = r#"sum(rate(quorumlock_a_seconds_bucket{x="1"}[5m])) / quorumlock_b_total"#;
    let found: Vec<_> = named(text).into_iter().collect();
    assert_eq!(found, ["quorumlock_a_seconds", "quorumlock_b_total"]);
    assert_eq!(unknown_names(text).len(), 2);
}

#[test]
fn alerts_and_panels_use_existing_metrics() {
    let alerts = alerts(&read("docs/observability/alerts.yml"));
    let panels = panels(&read("docs/observability/dashboard.json"));
    assert!(alerts.len() >= 5 && panels.len() >= 15);
    for (name, expression) in alerts.iter().chain(&panels) {
        assert!(!named(expression).is_empty(), "{name}");
        assert_eq!(unknown_names(expression), Vec::<String>::new(), "{name}");
    }
    let shown: String = panels.into_iter().map(|(_, text)| text + "\n").collect();
    let shown = named(&shown);
    for name in quorumlock::metrics::names() {
        assert!(shown.contains(name), "{name} is in no panel");
    }
}

#[test]
fn alerts_use_existing_label_values() {
    let all = read("docs/observability/alerts.yml") + &read("docs/observability/dashboard.json");
    let module = read("src/metrics.rs");
    for value in [
        "down",
        "suspect",
        "excluded",
        "restarting",
        "unavailable",
        "rejected",
    ] {
        assert!(all.contains(value), "{value}");
        assert!(module.contains(value), "{value}");
    }
}

#[test]
fn docs_list_exactly_the_existing_metrics() {
    // The list is in the API documentation, to which the manual links.
    let list = read("src/metrics.rs");
    for name in quorumlock::metrics::names() {
        assert!(list.contains(&format!("`{name}`")), "{name}");
    }
    for page in ["src/metrics.rs", "docs/operations.md"] {
        assert_eq!(unknown_names(&read(page)), Vec::<String>::new(), "{page}");
    }
}

/// Each alert is explained in `docs/operations.md` and triggered by `scripts/demo-observe`.
#[test]
fn each_alert_appears_in_the_docs_and_the_demo() {
    let (page, demo) = (read("docs/operations.md"), read("scripts/demo-observe"));
    for (alert, _) in alerts(&read("docs/observability/alerts.yml")) {
        assert!(page.contains(&format!("`{alert}`")), "{alert}");
        assert!(demo.contains(&alert), "{alert}");
    }
}
