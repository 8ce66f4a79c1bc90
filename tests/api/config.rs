//! Settings from code, files and the environment: the accepted values, and the text of each error.

use std::time::Duration;

use quorumlock::{Config, ConfigError, Jitter, Node, Origin, RestartGuard};

const URLS: [&str; 3] = ["redis://a:6379", "redis://b:6379", "redis://c:6379"];

fn config() -> Config {
    Config::new(URLS)
}

fn with_var(name: &str, value: &str) -> Result<Config, ConfigError> {
    let config = config().with_vars([(name.to_owned(), value.to_owned())])?;
    config.validate().map(|()| config)
}

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// The effective value of a setting.
fn value(config: &Config, name: &str) -> String {
    let rows = config.effective().expect("good settings");
    let row = rows.iter().find(|row| row.name() == name);
    row.expect("a setting").value().to_owned()
}

/// Values for `ttl`, each with a part of the expected error, or `None` if it is valid.
const TTLS: [(&str, Option<&str>); 8] = [
    ("30", Some("write \"30s\" or \"30ms\"")),
    ("30s", None),
    ("1500ms", None),
    ("0", Some("longer than zero")),
    ("0s", Some("longer than zero")),
    ("-1s", Some("cannot be negative")),
    ("0.4ms", Some("finer than a millisecond")),
    ("11years", Some("longer than ten years")),
];

#[test]
fn env_durations_need_a_unit_and_a_valid_range() {
    for (text, expected) in TTLS {
        let Some(expected) = expected else {
            assert!(with_var("QUORUMLOCK_TTL", text).is_ok(), "{text}");
            continue;
        };
        let error = with_var("QUORUMLOCK_TTL", text).unwrap_err();
        assert_eq!(*error.origin(), Origin::Env("QUORUMLOCK_TTL".into()));
        let shown = error.to_string();
        assert!(shown.starts_with("ttl = \""), "{shown}");
        assert!(
            shown.contains("(environment variable QUORUMLOCK_TTL): "),
            "{shown}"
        );
        assert!(shown.contains(expected), "{text}: {shown}");
    }
}

#[test]
fn invalid_settings_from_code_are_refused() {
    for (name, config) in [
        ("ttl", config().ttl(ms(0))),
        ("ttl", config().ttl(Duration::from_micros(400))),
        ("ttl", config().ttl(Duration::MAX)),
        ("ttl", config().ttl(ms(60_001)).auto_extend(false)),
        ("ttl", config().ttl(ms(2))),
        ("max_ttl", config().max_ttl(Duration::MAX)),
        ("wait", config().wait(Duration::MAX)),
        ("node_timeout", config().node_timeout(ms(9_898))),
        ("min_validity", config().min_validity(ms(9_898))),
        ("extend_every", config().extend_every(ms(9_500))),
        ("restart_delay", config().restart_delay(ms(60_000))),
        ("drift.factor", config().drift_factor(f64::NAN)),
        ("drift.factor", config().drift_factor(-0.01)),
        ("drift.margin", config().drift_margin(ms(10_000))),
        (
            "retry.delay",
            config().retry_delay(ms(600)).retry_max_delay(ms(500)),
        ),
        ("retry.max_delay", config().retry_max_delay(ms(0))),
        ("retry.attempts", config().retry_attempts(0)),
        ("cohort.max_handoffs", config().cohort_max_handoffs(128)),
        ("prefix", config().prefix("x".repeat(1025))),
    ] {
        let error = config.validate().unwrap_err();
        assert_eq!(error.setting(), name, "{error}");
        assert_eq!(*error.origin(), Origin::Code, "{error}");
        assert!(error.value().is_some(), "{error}");
        assert!(!error.problem().is_empty(), "{error}");
        assert!(!error.remedy().is_empty(), "{error}");
    }
    for fine in [
        config().retry_jitter(Jitter::None).wait_forever(),
        config().ttl(ms(300)).wait(ms(3000)),
        config().wait(ms(0)),
        config()
            .restart_guard(RestartGuard::Off)
            .restart_delay(ms(1)),
        config().fencing(false).cohort_max_handoffs(10_000),
        config().prefix("{a}{b} é\0"),
    ] {
        fine.validate().unwrap();
    }
}

#[test]
fn env_values_of_every_type_are_parsed() {
    for (name, text, setting, expected) in [
        ("AUTO_EXTEND", "false", "auto_extend", "false"),
        ("WAIT", "forever", "wait", "\"forever\""),
        ("MAX_HOLD", "2h", "max_hold", "\"7200s\""),
        ("MAX_TTL", "2s", "ttl", "\"2s\""),
        ("DRIFT_FACTOR", "0.05", "drift.factor", "0.05"),
        ("RETRY_JITTER", "equal", "retry.jitter", "\"equal\""),
        ("RETRY_ATTEMPTS", "3", "retry.attempts", "3"),
        (
            "RETRY_ATTEMPTS",
            "unlimited",
            "retry.attempts",
            "\"unlimited\"",
        ),
        ("RESTART_GUARD", "strict", "restart_guard", "\"strict\""),
    ] {
        let config = with_var(&format!("QUORUMLOCK_{name}"), text).unwrap();
        assert_eq!(value(&config, setting), expected, "{name}");
    }
    for (name, text, expected) in [
        ("AUTO_EXTEND", "maybe", "neither true nor false"),
        ("DRIFT_FACTOR", "one percent", "is not a number"),
        (
            "RETRY_JITTER",
            "some",
            "write one of \"full\" \"equal\" \"none\"",
        ),
        ("RETRY_ATTEMPTS", "-1", "not a whole number"),
    ] {
        let error = with_var(&format!("QUORUMLOCK_{name}"), text).unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }
}

#[test]
fn unknown_variable_warns_with_a_suggestion() {
    for (name, near) in [
        ("QUORUMLOCK_TLL", "QUORUMLOCK_TTL"),
        ("QUORUMLOCK_RETRY_COUNT", "QUORUMLOCK_RETRY_ATTEMPTS"),
        ("QUORUMLOCK_FACTOR", "QUORUMLOCK_DRIFT_FACTOR"),
        ("QUORUMLOCK_SERVERS", "QUORUMLOCK_NODES"),
        ("QUORUMLOCK_ttl", "QUORUMLOCK_TTL"),
    ] {
        let config = with_var(name, "hunter2").unwrap();
        let [warning] = &config.warnings()[..] else {
            panic!("{name}: {config:?}");
        };
        assert_eq!(warning.setting(), name);
        assert_eq!(warning.remedy(), format!("did you mean {near}?"));
        assert!(!warning.to_string().contains("hunter2"));
    }
    for name in [
        "QUORUMLOCK_CONFIG",
        "QUORUMLOCK_FENCING_TOKEN",
        "QUORUMLOCK_POSTGRES_BIN",
        "QUORUMLOCK_SERVICE_HOST",
        "QUORUMLOCK_PORT_6379_TCP_ADDR",
        "QUORUMLOCKED",
        "PATH",
    ] {
        assert!(
            with_var(name, "-1s").unwrap().warnings().is_empty(),
            "{name}"
        );
    }
    let node = Node::url("redis://d").password_env("QUORUMLOCK_PASSWORD");
    let variables = [("QUORUMLOCK_PASSWORD".to_owned(), "hunter2".to_owned())];
    let config = config().node(node).with_vars(variables).unwrap();
    assert!(config.warnings().is_empty());
}

#[test]
fn env_nodes_replace_those_set_in_code() {
    let nodes = "redis://x, valkey://y ,redis://:p%2Cq@z";
    let config = with_var("QUORUMLOCK_NODES", nodes).unwrap();
    assert_eq!(value(&config, "nodes[1]"), "\"y:6379\"");
    for (value, setting) in [("", "nodes[0]"), ("redis://a,,redis://b", "nodes[1]")] {
        let error = with_var("QUORUMLOCK_NODES", value).unwrap_err();
        assert_eq!(error.setting(), setting);
    }
}

#[cfg(feature = "postgres")]
#[test]
fn postgres_url_with_several_hosts_is_one_node() {
    let config = with_var("QUORUMLOCK_NODES", "postgres://a,b/app").unwrap();
    let rows = config.effective().expect("good settings");
    let nodes = rows.iter().filter(|row| row.name().starts_with("nodes["));
    assert_eq!(nodes.count(), 1);
}

#[test]
fn errors_and_debug_output_hide_passwords() {
    let secret = "hunter2";
    for url in [
        "redis://user:hunter2@",
        "redis://user:hunter2@a:70000",
        "redis://user:hunter2@a/three",
        "redis://user:hunter2/x@a",
        "redis://user:hunter2@a?timeout=5",
        "http://user:hunter2@a",
        "redis://user:hunter2@b",
    ] {
        let config = config().node(url);
        let error = config.validate().unwrap_err();
        assert_eq!(error.setting(), "nodes[3]");
        let text = format!("{config:?} {config:#?} {error} {error:?}");
        assert!(!text.contains(secret), "{text}");
    }
    let config = config()
        .node(Node::url("redis://d:7001").password(secret))
        .node(format!("unix:///s?pass={secret}").as_str());
    let text = format!("{config:?} {:?}", config.effective());
    assert!(
        text.contains("d:7001") && text.contains("unix:/s"),
        "{text}"
    );
    assert!(!text.contains(secret), "{text}");
}

#[test]
fn node_list_needs_1_to_32_distinct_servers() {
    let many = |count| Config::new((0..count).map(|n| format!("redis://n{n}")));
    for count in [1, 2, 4, 5, 32] {
        assert!(many(count).validate().is_ok(), "{count}");
    }
    for count in [0, 33] {
        assert_eq!(many(count).validate().unwrap_err().setting(), "nodes");
    }
    for (first, second) in [
        ("redis://a:7001/0", "redis://A:7001/3"),
        ("redis://127.0.0.1:7001", "redis://localhost:7001"),
        ("redis://[::1]:7001", "redis://0.0.0.0:7001"),
        ("redis://u:p@a:7001", "valkey://v:q@a:7001"),
        ("unix:///run/s", "unix:///run/s?db=3"),
    ] {
        let error = Config::new([first, second]).validate().unwrap_err();
        let says = error.problem().contains("same server as nodes[0]");
        assert!(says && error.setting() == "nodes[1]", "{error}");
    }
}

#[cfg(feature = "serde")]
mod toml {
    use super::*;

    #[test]
    fn file_durations_need_a_unit_and_a_valid_range() {
        for (text, expected) in TTLS {
            let toml = format!("nodes = [\"redis://a\"]\nttl = {text:?}\n");
            let outcome = Config::from_toml(&toml).and_then(|config| config.validate());
            match (outcome, expected) {
                (Ok(()), None) => {}
                (Err(error), Some(expected)) => {
                    let shown = error.to_string();
                    assert!(shown.contains("(line 2): "), "{shown}");
                    assert!(shown.contains(expected), "{text}: {shown}");
                }
                (result, _) => panic!("{text}: {result:?}"),
            }
        }
    }

    #[test]
    fn example_file_lists_every_default() {
        let example = include_str!("../../examples/quorumlock.example.toml");
        let uncommented = example.replace("\n# node_timeout", "\nnode_timeout");
        let uncommented = uncommented.replace("\n# extend_every", "\nextend_every");
        let uncommented = uncommented.replace("\n# restart_delay", "\nrestart_delay");
        let read = Config::from_toml(&uncommented)
            .unwrap()
            .effective()
            .unwrap();
        let default = Config::new((1..=5).map(|n| format!("redis://lock-{n}.example")));
        for (read, default) in read.iter().zip(default.effective().unwrap()) {
            assert_eq!(
                (read.name(), read.value()),
                (default.name(), default.value())
            );
            assert_ne!(*read.origin(), Origin::Default, "{}", read.name());
        }
    }

    #[test]
    fn toml_integer_notations_are_accepted() {
        for text in ["16", "0x10", "0o20", "0b1_0000"] {
            let toml = format!("nodes = [\"redis://a\"]\ncohort.max_handoffs = {text}\n");
            let config = Config::from_toml(&toml).unwrap();
            assert_eq!(value(&config, "cohort.max_handoffs"), "16", "{text}");
        }
    }

    #[cfg(all(feature = "etcd", feature = "tls"))]
    #[test]
    fn etcd_tls_files_are_accepted_only_on_the_first_member_url() {
        let toml = "nodes = [{ url = \"etcds://a\", ca_file = \"ca.pem\" }, \"etcds://b\"]";
        Config::from_toml(toml).unwrap().validate().unwrap();
        let toml = "nodes = [\"etcds://a\", { url = \"etcds://b\", ca_file = \"ca.pem\" }]";
        assert!(Config::from_toml(toml).unwrap().validate().is_err());
    }

    /// Introduces one mistake at a time into a valid file. The error must name the file, line, key and remedy.
    #[test]
    fn file_errors_name_line_key_and_remedy() {
        const GOOD: &str = "nodes = [\n  \"redis://a\",\n  \"redis://b\",\n]\nttl = \"5s\"\n\n\
                            [retry]\ndelay = \"10ms\"\n";
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("quorumlock.toml");
        let outcome = |text: &str| {
            std::fs::write(&path, text).unwrap();
            Config::from_file(&path).and_then(|config| config.validate())
        };
        outcome(GOOD).unwrap();
        for (from, to, line, key, says) in [
            ("ttl", "tll", 5, "tll", "did you mean ttl?"),
            ("ttl", "retry_cout", 5, "retry_cout", "mean retry.attempts"),
            ("[retry]", "[retyr]", 7, "retyr", "did you mean retry."),
            ("delay", "ttl", 8, "retry.ttl", "did you mean ttl?"),
            ("delay", "delya", 8, "retry.delya", "mean retry.delay?"),
            ("[retry]", "ttl = \"6s\"", 7, "ttl", "is set twice"),
            ("ttl", "retry.max_delay", 7, "retry", "dotted keys"),
            ("\"10ms\"", "10", 8, "retry.delay", "\"10s\" or \"10ms\""),
            ("\"5s\"", "[5]", 5, "ttl", "wrong type"),
            ("\"5s\"", "5s", 5, "TOML syntax", ""),
            (
                "\"redis://b\"",
                "{ url = \"redis://b\", pasword = \"x\" }",
                3,
                "nodes[1].pasword",
                "password_env",
            ),
            (
                "\"redis://b\"",
                "{ password = \"x\" }",
                3,
                "nodes[1]",
                "has no URL",
            ),
            (
                "//b",
                "//a:6379/1",
                3,
                "nodes[1]",
                "same server as nodes[0]",
            ),
            ("//b", "//b:b", 3, "nodes[1]", "the port is not a number"),
        ] {
            let error = outcome(&GOOD.replacen(from, to, 1)).unwrap_err();
            assert_eq!(error.setting(), key, "{error}");
            let text = error.to_string();
            let place = format!("quorumlock.toml, line {line})");
            assert!(text.contains(&place) && text.contains(says), "{text}");
        }
        let error = Config::from_file("no-such-directory/quorumlock.toml").unwrap_err();
        let says = "no-such-directory/quorumlock.toml): cannot be read";
        assert!(error.to_string().contains(says), "{error}");
    }

    #[test]
    fn password_in_a_file_is_never_printed() {
        let nodes = "nodes = [{ url = \"redis://a\", password = \"hunter2\" }]";
        let config = Config::from_toml(nodes).unwrap();
        assert!(!format!("{config:?}").contains("hunter2"), "{config:?}");
        // The cases are a URL in the wrong setting, an unquoted password and a truncated line.
        for text in [
            "ttl = \"redis://:hunter2@a\"",
            "nodes = [{ url = \"redis://a\", password = hunter2 }]",
            "ttl = \"5s\nredis://:hunter2@a",
        ] {
            let error = Config::from_toml(text).unwrap_err();
            let shown = format!("{error} {error:?}");
            assert!(!shown.contains("hunter2"), "{shown}");
        }
    }
}

/// A password may contain `:/`, and libpq allows any whitespace around a key.
#[test]
fn url_scheme_is_parsed_without_exposing_the_password() {
    let mut nodes = vec![("unix:run/x?pass=secret:/x", "unix")];
    if cfg!(feature = "postgres") {
        nodes.push(("host\t=a password=secret:x", "postgres"));
        nodes.push(("jdbc:postgresql://a/db?password=secret", "jdbc:postgresql"));
    }
    for (node, scheme) in nodes {
        let config = Config::new([node]);
        let effective = config.effective().expect("a valid node");
        assert_eq!(effective[0].scheme(), Some(scheme));
        let exported = config.to_toml().expect("a valid node");
        assert!(!exported.contains("secret"), "{exported}");
    }
}

#[test]
fn plain_keys_are_refused_where_they_cannot_work() {
    let mut urls = vec!["redis+cluster://a,b,c"];
    urls.extend(cfg!(feature = "postgres").then_some("postgres://a/app"));
    for url in urls {
        let error = Config::new([url]).plain_keys(true).validate().unwrap_err();
        assert_eq!(error.setting(), "plain_keys", "{error}");
    }
}

/// A setting is part of a conflict if the others are valid without it. The error must then give its origin.
#[test]
fn conflict_names_every_setting_in_it() {
    const VALUES: [(&str, &str); 15] = [
        ("QUORUMLOCK_TTL", "5m"),
        ("QUORUMLOCK_TTL", "1s"),
        ("QUORUMLOCK_MAX_TTL", "2s"),
        ("QUORUMLOCK_MAX_TTL", "10m"),
        ("QUORUMLOCK_MIN_VALIDITY", "270s"),
        ("QUORUMLOCK_MIN_VALIDITY", "5s"),
        ("QUORUMLOCK_NODE_TIMEOUT", "50s"),
        ("QUORUMLOCK_NODE_TIMEOUT", "3s"),
        ("QUORUMLOCK_EXTEND_EVERY", "9800ms"),
        ("QUORUMLOCK_DRIFT_MARGIN", "5s"),
        ("QUORUMLOCK_DRIFT_FACTOR", "0.6"),
        ("QUORUMLOCK_AUTO_EXTEND", "false"),
        ("QUORUMLOCK_RESTART_DELAY", "70s"),
        ("QUORUMLOCK_RESTART_GUARD", "strict"),
        ("QUORUMLOCK_LONG_LEASES", "true"),
    ];
    let validate = |nodes: usize, variables: &[(&str, &str)]| {
        let variables = variables.iter();
        let variables = variables.map(|(name, value)| (name.to_string(), value.to_string()));
        let config = Config::new(URLS[..nodes].to_vec()).with_vars(variables);
        config.unwrap().validate()
    };
    let (mut conflicts, mut unnamed) = (0, Vec::new());
    for choice in (0..1_u32 << VALUES.len()).filter(|choice| choice.count_ones() <= 3) {
        let chosen = (0..VALUES.len()).filter(|index| choice >> index & 1 == 1);
        let mut given = Vec::from_iter(chosen.map(|index| VALUES[index]));
        given.dedup_by_key(|(name, _)| *name);
        for nodes in [1, 3] {
            let Err(error) = validate(nodes, &given) else {
                continue;
            };
            for (index, (name, _)) in given.iter().enumerate() {
                if validate(nodes, &[&given[..index], &given[index + 1..]].concat()).is_ok() {
                    conflicts += 1;
                    if !error.to_string().contains(&format!("variable {name})")) {
                        unnamed.push(format!("{name} on {nodes} nodes, in {given:?}: {error}"));
                    }
                }
            }
        }
    }
    assert!(conflicts > 100, "{conflicts}");
    assert!(unnamed.is_empty(), "{}", unnamed.join("\n"));
}

/// The long TTL is valid by itself, so the first advice must not be the less safe `long_leases`.
#[test]
fn long_ttl_conflict_advises_the_other_setting_first() {
    let long = || config().ttl(ms(300_000));
    for (config, advice) in [
        (long().min_validity(ms(270_000)), "lower min_validity"),
        (long().node_timeout(ms(50_000)), "lower node_timeout"),
        (long().auto_extend(false), "set auto_extend to true"),
    ] {
        let error = config.validate().unwrap_err();
        assert_eq!(error.setting(), "ttl");
        assert!(error.remedy().starts_with(advice), "{error}");
    }
}
