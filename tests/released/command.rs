//! Checks the command's interface for scripts: subcommands, flags, variables, exit statuses and JSON fields.
//!
//! `samples/command.txt` records, for each scenario, the exit status and every JSON field that a released command has
//! printed. The current command must reproduce all of them, and may print more fields.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::Value;
use support::Cluster;

use crate::versions::{LAST, released_command};

/// Defines the shell function `await WORD FILE` for the scenarios. It waits up to 30 s for the word to appear in the
/// file.
const PRELUDE: &str =
    "await() { for _ in $(seq 600); do grep -qs $1 $2 && break; sleep 0.05; done; }";

/// Shell commands, which run in this order. Another client holds the lock `held`, and nothing listens at `$DOWN`.
const SCENARIOS: &[&str] = &[
    "$Q --version",
    "$Q --help",
    "$Q --no-such-flag",
    "$Q sql | grep -q quorumlock_lease",
    "$Q completions bash >/dev/null && $Q man >/dev/null && $Q man run >/dev/null",
    "$Q --json --config empty.toml config",
    "$Q --json --config missing.toml config",
    "QUORUMLOCK_CONFIG=missing.toml $Q config",
    "QUORUMLOCK_TLL=1s $Q --json config >/dev/null",
    "$Q run --ttl 20s --wait forever --grace 1s --quiet a true",
    "$Q run -q --if-held fail b -- sh -c 'exit 7'",
    "$Q run -v c sh -c 'kill $$'",
    "$Q --json run --verbose d true",
    "$Q run e sh -c 'test $QUORUMLOCK_RESOURCE = e -a $QUORUMLOCK_FENCING_TOKEN -gt 0'",
    "$Q run --permits 1 f sh -c 'test $QUORUMLOCK_RESOURCE = f/0'",
    "$Q run --also g h $Q status g",
    "$Q run --shared i $Q --json status i",
    "$Q run --at-least 50s --label words kept true",
    "$Q --json status kept",
    "$Q --json list kept",
    "$Q --json run --wait 0s kept true",
    "$Q --json release kept",
    "$Q --json release --force kept",
    "$Q --json release --force free",
    "$Q --json status free",
    "$Q --json status split",
    "$Q run --wait 0s --if-held skip held false",
    "$Q --json run j ./missing",
    "$Q --json run k ./empty.toml",
    "$Q --json run --ttl 1 l true",
    "$Q --json run m $Q release --force m >/dev/null",
    "$Q --json --node $DOWN run --wait 0s n true",
    "$Q --json --node $DOWN status n",
    "$Q --json --node $DOWN list",
    "$Q --json --node $DOWN release --force n",
    "$Q --json --node $DOWN check",
    // The exit status is ignored, because even on healthy nodes it depends on the machine's load.
    "$Q --json check || true",
    // The following scenarios need version 0.1.1 or later.
    "$Q sql --fence | grep -q quorumlock_fence",
    "$Q config --toml >printed.toml && $Q --config printed.toml config",
    "$Q run -n held true",
    "$Q run --nonblock held true",
    "$Q run --nonblocking held true",
    "$Q run --nb held true",
    "$Q run -w 0.1 held true",
    "$Q run --timeout 100ms held true",
    "$Q run -s o -c 'exit 7'",
    "$Q run p --command 'exit 7'",
    "$Q --json run -v --once-per 1h hourly true",
    "$Q --json run -v --once-per 1h hourly false",
    "$Q --json status hourly",
    "$Q run --once-per 1h failing false || $Q run --once-per 1h failing -c 'exit 7'",
    "$Q run --once-per 1h --mark-first marked false || $Q run --once-per 1h marked false",
    "$Q run --once-per 1h --wait 0s held false",
    "$Q run --once-per 1h --wait 0s --if-held fail held false",
    "$Q run --at-least 60s --label words q/0 true",
    "$Q --json status q",
    "$Q --json status --permits 2 q",
    "$Q --json run q/0 true 2>waiting & await waiting waiting; kill $!; head -n 1 waiting",
    "$Q run --plain --at-least 60s --label words bare true",
    "$Q status --plain bare",
    "$Q --json list --plain bare",
    "$Q --json release --plain --force bare",
    "$Q run --label words r -c \"$PRELUDE; $Q --json watch r >led & await leader led; kill \\$!\"; grep leader led",
    "$Q --json watch --plain free >nobody & await nobody nobody; kill $!; grep nobody nobody",
    "$Q --json --node $DOWN watch n >unknown & await unknown unknown; kill $!; cat unknown",
    "$Q --json run t -c \"$PRELUDE; await leftover leftover &\" 2>leftover; cat leftover",
    // The following scenarios need version 0.1.2 or later.
    "$Q --json run -v --once-for 2024-01-02T03:00:00Z --expire-mark 1d dated true",
    "$Q --json run -v --once-for 2024-01-02T03:00:00Z dated false 2>&1 | grep same_tick",
    "$Q --json run -v --once-for 2024-01-01T03:00:00Z dated false 2>&1 | grep superseded",
    "$Q --json run -v --once-per 1h hourly false 2>&1 | grep -E 'same_tick|too_soon'",
    "$Q run --once-for 2024-01-03T03:00:00Z --expire-mark 1d dated -c 'exit 7'",
    "$Q --json marks dated",
    "$Q --json marks --plain",
    "$Q --json forget dated",
    "$Q --json forget dated",
    "$Q --json forget --plain dated",
    "$Q --json forget --expired",
    "$Q --json --node $DOWN marks",
    "QUORUMLOCK_WAIT=0s $Q --json --node $DOWN forget dated",
    "$Q run --schedule '0 3 29 2 *' --time-zone Europe/Berlin --early 2m leap -c 'exit 7'",
    "$Q run --schedule '0 3 29 2 *' --time-zone Europe/Berlin leap true",
    "$Q --json run -v --schedule '0 3 29 2 *' --time-zone Europe/Berlin leap false",
    "$Q run --schedule '0 25 * * *' leap true",
    "$Q run --schedule @daily --time-zone Nowhere leap true",
    "$Q --json list 'hel*'",
    // The following scenarios need version 0.1.3 or later.
    "echo 'app.locks.ttl = \"17s\"' >app.toml; $Q --config app.toml --section app.locks config | grep -q 17s",
    "QUORUMLOCK_CONFIG_SECTION=app.locks $Q --config app.toml config | grep -q 17s",
    "$Q --json --config app.toml --section missing config",
    "$Q run --once-per 1h --also u v $Q status u",
    "$Q run --schedule '0/5 * * * *' --time-zone UTC steps -c 'exit 7'",
    "$Q --json run -v --once-per 1d hourly false 2>&1 | grep other_schedule",
    "QUORUMLOCK_RETRY_ATTEMPTS=2 $Q --json run held true 2>&1 | tail -n 1",
    // The following scenarios need version 0.1.4 or later.
    "$Q run --ttl 1h shortened -c 'exit 7'",
    "$Q --json run --at-least 1h long true",
    "$Q run --long-leases --at-least 1h --label words long true",
    "QUORUMLOCK_LONG_LEASES=true $Q run -n --at-least 1h long true",
    "$Q --json status long",
    "$Q --json --node $DOWN --node ${DOWN}2 --node ${DOWN}3 check --restart --wait 1s",
    // The following scenarios need version 0.1.5 or later.
    "$Q run -x w true && $Q run -e w true && $Q run --exclusive w true",
    "$Q run -n -E 7 held true",
    "QUORUMLOCK_CLIENT_NAME=shop $Q config | grep -q shop",
    "$Q --json --node $DOWN check --drift",
    // The following scenarios need version 0.1.6 or later.
    "$Q run --signal-main x -c 'exit 7'",
    "$Q run -n --also y y -c 'exit 7'",
    "$Q run --at-least 60s unlabelled true && $Q --json status unlabelled",
    // The following scenarios need version 0.1.7 or later.
    "$Q run --attempts unlimited z true && $Q run --quiet --attempts 2 held true",
    "QUORUMLOCK_RETRY_ATTEMPTS=1 $Q --json run --quiet --wait 1m held true",
    "$Q --json run --verbose --if-held skip held false",
    "$Q --node $DOWN config --node ${DOWN}2 | grep -qF 'nodes[1]'",
    "QUORUMLOCK_TTL=1ms $Q run --ttl 10s z true",
    // The following scenarios need version 0.1.10 or later.
    "$Q run --at-least 60s --label words pool/0 true && $Q --json release --force pool",
    "$Q --json marks 'hour*'",
    // The following scenarios need version 0.1.15 or later.
    "$Q run --max-hold 1h limited -c 'exit 7'",
];

/// Fields whose values are keywords that scripts compare, so the values are recorded too.
const KEYWORDS: [&str; 4] = ["event", "state", "from", "kind"];

/// A command that inherits no environment variable except `PATH`.
pub fn isolated(program: impl AsRef<Path>) -> Command {
    let mut command = Command::new(program.as_ref());
    command
        .env_clear()
        .envs(std::env::var("PATH").map(|path| ("PATH", path)));
    command.stdin(Stdio::null());
    command
}

pub fn today() -> Command {
    isolated(env!("CARGO_BIN_EXE_quorumlock"))
}

/// Adds to `facts` the path of each field of `value`, and a second line with the field's type.
fn describe(path: &str, value: &Value, facts: &mut BTreeSet<String>) {
    facts.insert(path.to_owned());
    let kind = match value {
        Value::Null => return,
        Value::Bool(_) => "boolean",
        Value::Number(_) => "number",
        Value::String(word)
            if KEYWORDS
                .iter()
                .any(|key| path.ends_with(&format!(".{key}"))) =>
        {
            word
        }
        Value::String(_) => "string",
        Value::Array(items) => {
            let path = format!("{path}[]");
            return items.iter().for_each(|item| describe(&path, item, facts));
        }
        Value::Object(fields) => {
            for (name, field) in fields {
                // Some maps have the addresses of nodes as their keys.
                let name = if name.contains(':') { "NODE" } else { name };
                describe(&format!("{path}.{name}"), field, facts);
            }
            return;
        }
    };
    facts.insert(format!("{path}: {kind}"));
}

/// Runs `program` in each scenario, and returns the exit status and the JSON fields that it printed.
fn observe(program: &Path) -> Vec<(&'static str, BTreeSet<String>)> {
    let nodes = Cluster::start(3);
    let lasts = Some(Duration::from_secs(600));
    for (index, node) in nodes.iter().enumerate() {
        node.probe()
            .set_raw("quorumlock:{held}", "ab".repeat(20), lasts);
        node.probe()
            .set_raw("quorumlock:{split}", format!("a{index}").repeat(20), lasts);
    }
    let directory = tempfile::tempdir().unwrap();
    // The scenarios do not quote `$Q`, and the program's own path may have a space.
    let link = directory.path().join("quorumlock");
    std::os::unix::fs::symlink(program, &link).unwrap();
    std::fs::write(directory.path().join("empty.toml"), "").unwrap();
    let down = format!("unix://{}/down.sock", directory.path().display());
    let run = |scenario: &&'static str| {
        let mut shell = isolated("sh");
        shell.args(["-c", &format!("{PRELUDE}; {scenario}")]);
        shell.env("PRELUDE", PRELUDE).current_dir(&directory);
        shell.env("Q", &link).env("DOWN", &down);
        shell.env("QUORUMLOCK_NODES", nodes.urls().join(","));
        let output = shell.env("QUORUMLOCK_NODE_TIMEOUT", "2s").output().unwrap();
        let mut facts = BTreeSet::from([format!("status {}", output.status.code().unwrap_or(-1))]);
        for (stream, bytes) in [("stdout", output.stdout), ("stderr", output.stderr)] {
            let text = String::from_utf8_lossy(&bytes).replace(&down[7..], "down:0");
            let values = serde_json::Deserializer::from_str(&text).into_iter();
            for value in values.map_while(Result::ok) {
                describe(stream, &value, &mut facts);
            }
        }
        (*scenario, facts)
    };
    SCENARIOS.iter().map(run).collect()
}

/// The recorded facts of each scenario, in order. New scenarios go to the end of the list, and have no entry yet.
fn recorded() -> Vec<BTreeSet<String>> {
    let sections = include_str!("samples/command.txt").split("\n\n");
    let facts = |(index, section): (usize, &str)| {
        let mut lines = section.lines();
        assert_eq!(lines.next(), SCENARIOS.get(index).copied());
        lines.map(|fact| fact.trim().to_owned()).collect()
    };
    sections.enumerate().map(facts).collect()
}

#[test]
fn cli_behaviour_matches_the_snapshots_of_earlier_releases() {
    let recorded = recorded();
    assert_eq!(recorded.len(), SCENARIOS.len());
    let observed = observe(Path::new(env!("CARGO_BIN_EXE_quorumlock")));
    let mut missing = Vec::new();
    for (expected, (scenario, facts)) in recorded.iter().zip(&observed) {
        let lost = expected.difference(facts);
        missing.extend(lost.map(|fact| format!("{scenario}: expected {fact}")));
    }
    assert!(missing.is_empty(), "{missing:#?}");
}

/// Keeps every recorded line, so that a regeneration cannot hide what a release has dropped.
#[test]
#[ignore = "adds what the last release prints to the record"]
fn regenerate_cli_snapshot_of_the_last_release() {
    let mut recorded = recorded().into_iter();
    let section = |(scenario, facts): (&str, BTreeSet<String>)| {
        // A line with only a field's path is redundant if another line gives that field's type or one of its subfields.
        let is_implied = |fact: &String| {
            let below = |other: &String| {
                other
                    .strip_prefix(fact)
                    .is_some_and(|rest| rest.starts_with([':', '.', '[']))
            };
            facts.iter().any(below)
        };
        let mut lines = recorded.next().unwrap_or_default();
        lines.extend(facts.iter().filter(|fact| !is_implied(fact)).cloned());
        lines.iter().fold(format!("{scenario}\n"), |text, fact| {
            format!("{text}    {fact}\n")
        })
    };
    let observed = observe(&released_command(LAST));
    let sections: Vec<String> = observed.into_iter().map(section).collect();
    let path = "../../tests/released/samples/command.txt";
    std::fs::write(path, sections.join("\n")).unwrap();
}
