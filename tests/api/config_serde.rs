//! `Config` inside an application's settings. `examples/services` tests it with figment, `config`, TOML and YAML.

use std::time::Duration;

use quorumlock::{Config, Credentials, Node, Origin};
use serde_json::{Value, json};

fn read(value: Value) -> Result<Config, String> {
    serde_json::from_value(value).map_err(|error| error.to_string())
}

#[test]
fn json_means_the_same_as_toml() {
    let json = read(json!({
        "Nodes": ["redis://a,b", { "url": "redis://c", "passwordEnv": "C" }],
        "max-ttl": "PT30S",
        "fencing": "off",
        "queue": false,
        "drift": { "factor": 0.02 },
        "retry_attempts": 3,
        "cohort": null,
    }));
    let toml = Config::from_toml(
        r#"
        nodes = ["redis://a", "redis://b", { url = "redis://c", password_env = "C" }]
        max_ttl = "30s"
        fencing = false
        queue = false
        drift.factor = 0.02
        retry.attempts = 3
        "#,
    );
    assert_eq!(
        json.unwrap().to_toml().unwrap(),
        toml.unwrap().to_toml().unwrap()
    );
}

#[test]
fn errors_name_the_setting_and_never_a_password() {
    let node = |password: Value| json!({ "nodes": [{ "url": "redis://a", "password": password }] });
    for (value, expected) in [
        (
            json!({ "tll": "5s" }),
            "tll (application settings): is not a setting of quorumlock; did you mean ttl?",
        ),
        (json!({ "ttl": 5 }), "ttl = \"5\" (application settings): "),
        (json!({ "ttl": "5s", "TTL": "6s" }), "is set twice"),
        (
            json!({ "retry": { "ttl": "5s" } }),
            "is nested inside retry; did you mean ttl?",
        ),
        (
            json!({ "locks": { "ttl": "5s" } }),
            "move its keys up one level",
        ),
        (json!({ "max_ttl": null }), "is empty"),
        (node(json!(null)), "is empty"),
        (json!({ "prefix": 1.10 }), "write it in quotes"),
        (json!({ "nodes": ["redis://a", null] }), "nodes[1]"),
        (json!({ "password": "4711" }), "is a key of a node"),
        (node(json!(4711)), "nodes[0].password"),
        (node(json!(["4711"])), "nodes[0].password"),
        (json!("redis://:4711@a"), "put URLs under the key nodes"),
        (json!(["redis://:4711@a"]), "put URLs under the key nodes"),
    ] {
        let error = read(value).unwrap_err();
        assert!(
            error.contains(expected) && !error.contains("4711"),
            "{error}"
        );
    }
}

#[test]
fn deserialized_settings_are_validated_like_a_file() {
    let config = read(json!({ "nodes": "redis://a", "prefix": " app:" })).unwrap();
    let error = config.validate().unwrap_err();
    assert_eq!(
        (error.setting(), error.origin()),
        ("prefix", &Origin::Deserialized)
    );
}

#[test]
fn serialization_omits_defaults_and_passwords() {
    assert_eq!(serde_json::to_value(Config::default()).unwrap(), json!({}));
    let config = Config::new(["redis://app:4711@a", "redis://b"])
        .node(Node::url("redis://c").password("4711"))
        .ttl(Duration::from_secs(5))
        .drift_factor(0.02)
        .retry_attempts(3)
        .queue(false);
    let value = serde_json::to_value(&config).unwrap();
    let expected = json!({
        "nodes": [
            { "url": "redis://app@a", "password_env": "LOCK_NODE_0_PASSWORD" },
            "redis://b",
            { "url": "redis://c", "password_env": "LOCK_NODE_2_PASSWORD" },
        ],
        "ttl": "5s",
        "drift": { "factor": 0.02 },
        "retry": { "attempts": 3 },
        "queue": false,
    });
    assert_eq!(value, expected);
    assert_eq!(
        read(value).unwrap().to_toml().unwrap(),
        config.to_toml().unwrap()
    );

    let error = serde_json::to_string(&Config::new(["redis://app:47/11@a"])).unwrap_err();
    assert!(error.to_string().starts_with("nodes[0]") && !error.to_string().contains("47"));
}

#[test]
fn user_whose_password_comes_from_a_hook_is_serialized() {
    let config = Config::new(["redis://app@a"])
        .credentials_with(async |_node| Ok(Credentials::new("token")));
    let value = serde_json::to_value(&config).unwrap();
    assert_eq!(value, json!({ "nodes": ["redis://app@a"] }));
}

#[test]
fn error_in_a_config_section_reports_its_line_in_the_whole_file() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let text = "ttl = [\"not ours\"]\n[app.locks]\nnodes = \"redis://a\"\n[app.locks.retry]\n\
                delay = \"5ms\"\n[app.typo]\ntll = \"5s\"\n";
    std::fs::write(file.path(), text).unwrap();
    let section = |name| Config::from_file_section(file.path(), name);
    let toml = section("app.locks").unwrap().to_toml().unwrap();
    assert!(toml.contains("\nretry.delay = \"5ms\"\n"), "{toml}");
    for (name, expected) in [
        ("app.typo", "line 7): is not a setting"),
        ("locks", "the file has no such table"),
        ("ttl", "the file has no such table"),
    ] {
        let error = section(name).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn redis_clients_replace_the_nodes_of_a_deserialized_config() {
    let cache = redis::Client::open("redis://cache/2").unwrap();
    let expected = Config::new(["redis://cache/2"]).prefix("shop:");
    for value in [
        json!({"prefix": "shop:"}),
        json!({"prefix": "shop:", "nodes": "redis://a"}),
    ] {
        let config = read(value).unwrap().with_redis([&cache]).unwrap();
        assert_eq!(
            config.fingerprint().unwrap(),
            expected.fingerprint().unwrap()
        );
    }
}

/// A header such as `[drift]` would end the table `[locks]`, and its settings would be lost without an error.
#[test]
fn example_files_can_be_pasted_under_a_table() {
    let file = tempfile::NamedTempFile::new().unwrap();
    for example in [
        "nodes = ['redis://a']\ndrift.factor = 0.02\nretry.attempts = 3",
        include_str!("../../examples/quorumlock.example.toml"),
        include_str!("../../examples/compose/quorumlock.toml"),
    ] {
        let given = |config: Config| -> Vec<_> {
            let rows = config.effective().unwrap().into_iter();
            let rows = rows.filter(|row| *row.origin() != quorumlock::Origin::Default);
            rows.map(|row| format!("{} = {}", row.name(), row.value()))
                .collect()
        };
        let alone = given(Config::from_toml(example).unwrap());
        assert!(alone.iter().any(|row| row.starts_with("drift.factor")));
        let pasted = format!("[locks]\n{example}");
        std::fs::write(&file, &pasted).unwrap();
        assert_eq!(
            given(Config::from_file_section(file.path(), "locks").unwrap()),
            alone
        );
    }
}
