//! `quorumlock::Config` as a field of an application's settings, in each common format and library.

use config::{Environment, File, FileFormat};
use figment::Figment;
use figment::providers::{Format, Serialized, Toml};
use quorumlock::Config;
use serde::{Deserialize, Serialize};

#[derive(Default, Deserialize, Serialize)]
struct Settings {
    port: u16,
    locks: Config,
}

const TOML: &str = r#"
port = 80
[locks]
nodes = ["redis://a,b", { url = "redis://c", password = "hunter2" }]
max-ttl = "30s"
fencing = false
drift.factor = 0.02
[locks.retry]
attempts = 3
"#;

const YAML: &str = "
port: 80
locks:
  nodes:
    - redis://a,b
    - url: redis://c
      password: hunter2
  maxTtl: 00:00:30
  fencing: no
  drift: { factor: 2% }
  retry:
    attempts: 3
  cohort:
";

const JSON: &str = r#"{ "port": 80, "locks": {
    "nodes": ["redis://a", "redis://b", { "url": "redis://c", "password": "hunter2" }],
    "max_ttl": "PT30S", "fencing": false, "drift": { "factor": 0.02 }, "retry": { "attempts": 3 }
} }"#;

fn with_config_crate(text: &str, format: FileFormat) -> Result<Settings, String> {
    let source = config::Config::builder().add_source(File::from_str(text, format));
    (source.build().and_then(config::Config::try_deserialize)).map_err(|error| error.to_string())
}

/// Parses the TOML, YAML and JSON documents with each library, after applying `edit` to them.
fn read_all(edit: impl Fn(&str) -> String) -> [(&'static str, Result<Settings, String>); 6] {
    let [toml, yaml, json] = [TOML, YAML, JSON].map(edit);
    let figment = Figment::from(Toml::string(&toml)).extract();
    [
        ("toml", toml::from_str(&toml).map_err(|it| it.to_string())),
        (
            "yaml",
            serde_norway::from_str(&yaml).map_err(|it| it.to_string()),
        ),
        ("figment", figment.map_err(|it| it.to_string())),
        ("config, TOML", with_config_crate(&toml, FileFormat::Toml)),
        ("config, YAML", with_config_crate(&yaml, FileFormat::Yaml)),
        ("config, JSON", with_config_crate(&json, FileFormat::Json)),
    ]
}

#[test]
fn all_config_libraries_parse_the_same_settings() {
    let section = TOML.replace("port = 80\n[locks]", "").replace("locks.", "");
    let expected = Config::from_toml(&section).unwrap().to_toml().unwrap();
    for (library, settings) in read_all(str::to_owned) {
        let settings = settings.unwrap_or_else(|error| panic!("{library}: {error}"));
        assert_eq!(settings.locks.to_toml().unwrap(), expected, "{library}");
    }
}

#[test]
fn all_config_libraries_report_a_typo_and_hide_the_password() {
    for (library, settings) in read_all(|text| text.replace("attempts", "atempts")) {
        let error = settings.err().unwrap_or_default();
        assert!(
            error.contains("did you mean retry.attempts?"),
            "{library}: {error}"
        );
        assert!(!error.contains("hunter2"), "{library}: {error}");
    }
}

#[test]
fn toml_time_literal_is_parsed_as_a_duration() {
    let settings: Settings = toml::from_str(&TOML.replace("\"30s\"", "00:00:30")).unwrap();
    assert!(
        settings
            .locks
            .to_toml()
            .unwrap()
            .contains("\nmax_ttl = \"30s\"")
    );
}

#[test]
fn serialized_defaults_merge_with_a_file() {
    let locks = Config::default().prefix("shop:").retry_attempts(9);
    let defaults = Serialized::defaults(Settings { port: 1, locks });
    let settings: Settings = Figment::from(defaults)
        .merge(Toml::string(TOML))
        .extract()
        .unwrap();
    let written = [
        toml::to_string(&settings).unwrap(),
        serde_norway::to_string(&settings).unwrap(),
    ];
    for text in written {
        assert!(text.contains("shop:") && !text.contains('9'), "{text}");
        assert!(!text.contains("hunter2"), "{text}");
    }
}

#[test]
fn variables_override_a_file() {
    let variables = [
        ("APP_LOCKS__NODES", "redis://x,redis://y"),
        ("APP_LOCKS__RETRY__ATTEMPTS", "7"),
    ];
    let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let environment = Environment::with_prefix("APP")
        .prefix_separator("_")
        .separator("__");
    let source = config::Config::builder()
        .add_source(File::from_str(TOML, FileFormat::Toml))
        .add_source(environment.source(Some(variables.into())));
    let settings: Settings = source.build().unwrap().try_deserialize().unwrap();
    let text = settings.locks.to_toml().unwrap();
    assert!(
        text.contains("redis://y") && text.contains("\nretry.attempts = 7"),
        "{text}"
    );
}
