//! The files that ship with the command: shell completions, manual pages and usage examples.

use std::fs;
use std::path::Path;

use support::Server;
use support::yaml::{LoadableYamlNode, Yaml};

use crate::common::*;

fn example(name: &str) -> String {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../examples");
    fs::read_to_string(root.join(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
}

#[test]
fn completions_and_man_pages_are_generated() {
    let dir = tempfile::tempdir().expect("a directory");
    let print = |args: &[&str]| {
        let done = Running::start(command(dir.path(), args)).finish();
        assert_eq!(done.code(), 0, "{done:?}");
        done.out
    };
    for shell in ["bash", "zsh", "fish", "elvish", "powershell"] {
        let script = print(&["completions", shell]);
        for word in ["quorumlock", "at-least", "release", "force"] {
            assert!(script.contains(word), "{shell}: {word}");
        }
    }
    let page = print(&["man"]);
    for section in ["NAME", "OPTIONS", "EXAMPLES", "FILES", "\"EXIT STATUS\""] {
        assert!(page.contains(&format!("\n.SH {section}\n")), "{page}");
    }
    assert!(page.contains("quorumlock.toml"), "{page}");
    let page = print(&["man", "run"]);
    assert!(
        page.contains("the lock was lost while the command ran"),
        "{page}"
    );
    let wrong = Running::start(command(dir.path(), &["man", "walk"])).finish();
    assert_eq!(wrong.code(), 64, "{wrong:?}");
}

#[test]
fn short_help_of_run_fits_sixty_lines() {
    let dir = tempfile::tempdir().expect("a directory");
    for columns in [80, 100] {
        let mut help = command(dir.path(), &["run", "-h"]);
        help.env("COLUMNS", columns.to_string());
        let text = Running::start(help).finish().out;
        assert!(text.lines().count() <= 60, "{text}");
        assert!(text.lines().all(|line| line.len() <= columns), "{text}");
        assert_eq!(text.matches("\n  quorumlock run ").count(), 2, "{text}");
    }
}

/// Returns the arguments of each `quorumlock run` line in an example, up to `--`.
fn lines(text: &str) -> Vec<Vec<String>> {
    let runs = text
        .lines()
        .filter(|line| !line.trim_start().starts_with('#'));
    let runs = runs.filter_map(|line| Some(line.split_once("quorumlock run ")?.1));
    let words = runs.filter_map(|line| {
        let flags = line.split_once(" -- ")?.0;
        // Split into words like a shell. The examples use only double quotes, without escapes.
        let parts = flags
            .split('"')
            .enumerate()
            .flat_map(|(index, part)| match index % 2 {
                0 => part
                    .split_whitespace()
                    .map(str::to_owned)
                    .collect::<Vec<_>>(),
                _ => vec![part.to_owned()],
            });
        Some(parts.collect())
    });
    words.collect()
}

#[test]
fn example_command_lines_work() {
    let site = Site::start(3);
    let text = site
        .read("quorumlock.toml")
        .replace("max_ttl = \"10s\"", "max_ttl = \"60s\"");
    fs::write(site.path("quorumlock.toml"), text).expect("a file");
    let mut all = lines(&example("crontab.md"));
    assert_eq!(all.len(), 3);
    all.extend(lines(&example("systemd/nightly.service")));
    all.extend(lines(&example("systemd/indexer.service")));
    assert_eq!(all.len(), 5);
    all.push(kubernetes_run());
    for (number, mut words) in all.into_iter().enumerate() {
        let has = |flag: &str| words.iter().any(|word| word == flag);
        assert!(has("--max-hold") != has("--signal-main"), "{words:?}");
        // Several examples name their job "nightly", and each must run.
        *words.last_mut().expect("a name") += &number.to_string();
        let mut args = vec!["run"];
        args.extend(words.iter().map(String::as_str));
        args.extend(["--", "true"]);
        let done = site.run(&args);
        // No timer starts this test. Around 03:00 on its host, the call rightly looks like that of a timer in another zone.
        let is_quiet = done
            .err
            .lines()
            .all(|line| line.contains("only in the zone of /etc/localtime"));
        assert!(done.code() == 0 && is_quiet, "{args:?}: {done:?}");
    }
}

/// The arguments of the CronJob's container, without the command itself and its child.
fn kubernetes_run() -> Vec<String> {
    let text = example("kubernetes/nightly.yaml");
    let documents = Yaml::load_from_str(&text).expect("YAML");
    let kind = |document: &&Yaml<'_>| document["kind"].as_str() == Some("CronJob");
    let job = documents.iter().find(kind).expect("a CronJob");
    let pod = &job["spec"]["jobTemplate"]["spec"]["template"]["spec"];
    let words = pod["containers"][0]["command"].as_vec().expect("a list");
    let words: Vec<_> = words
        .iter()
        .filter_map(Yaml::as_str)
        .map(str::to_owned)
        .collect();
    let (head, _) = words.split_at(
        words
            .iter()
            .position(|word| word == "--")
            .expect("the dashes"),
    );
    assert_eq!(head[..2], ["quorumlock", "run"]);
    head[2..].to_vec()
}

#[test]
fn kubernetes_example_configures_all_five_nodes() {
    let text = example("kubernetes/nightly.yaml");
    let documents = Yaml::load_from_str(&text).expect("YAML");
    let find = |kind: &str| {
        let found = documents
            .iter()
            .find(|one| one["kind"].as_str() == Some(kind));
        found.unwrap_or_else(|| panic!("no {kind}"))
    };
    let set = find("StatefulSet");
    assert_eq!(set["spec"]["replicas"].as_integer(), Some(5));
    let (name, service) = (&set["metadata"]["name"], &set["spec"]["serviceName"]);
    assert_eq!(
        find("Service")["metadata"]["name"].as_str(),
        service.as_str()
    );
    let config = find("ConfigMap")["data"]["quorumlock.toml"]
        .as_str()
        .expect("a file");
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("quorumlock.toml"), config).expect("a file");
    let done = Running::start(command(dir.path(), &["config", "--json"])).finish();
    assert_eq!(done.code(), 0, "{done:?}");
    let shown: serde_json::Value = serde_json::from_str(&done.out).expect("JSON");
    let rows = shown["settings"].as_array().expect("rows");
    let nodes = rows.iter().filter(|row| {
        row["name"]
            .as_str()
            .is_some_and(|name| name.starts_with("nodes["))
    });
    let nodes: Vec<_> = nodes
        .map(|row| row["value"].as_str().expect("text"))
        .collect();
    let (name, service) = (
        name.as_str().expect("a name"),
        service.as_str().expect("a name"),
    );
    let expected: Vec<_> = (0..5)
        .map(|index| format!("{name}-{index}.{service}:6379"))
        .collect();
    assert_eq!(nodes, expected);
    // A rolling update must not restart the next node while another is missing.
    let probe = &set["spec"]["template"]["spec"]["containers"][1]["startupProbe"];
    let words = probe["exec"]["command"].as_vec().expect("a list");
    let words: Vec<_> = words.iter().filter_map(Yaml::as_str).collect();
    assert_eq!(words[..3], ["quorumlock", "check", "--restart"]);
    let site = Site::start(5);
    site.cluster[4].kill();
    let mut gate = site.spawn_patient(&words[1..]);
    assert!(!support::eventually(TTL, || gate.has_ended()));
    site.cluster[4].restart();
    assert_eq!(gate.finish_within(2 * LIMIT).code(), 0);
}

/// The specifications of the nodes' pods and of the job's pod.
fn kubernetes_pods(text: &str) -> [Yaml<'_>; 2] {
    let documents = Yaml::load_from_str(text).expect("YAML");
    let spec = |kind| {
        let found = documents
            .iter()
            .find(|document| document["kind"].as_str() == Some(kind));
        &found.expect(kind)["spec"]
    };
    [spec("StatefulSet"), &spec("CronJob")["jobTemplate"]["spec"]]
        .map(|spec| spec["template"]["spec"].clone())
}

#[test]
fn kubernetes_pods_are_restricted_and_have_resources() {
    for pod in kubernetes_pods(&example("kubernetes/nightly.yaml")) {
        let security = &pod["securityContext"];
        assert_eq!(security["runAsNonRoot"].as_bool(), Some(true));
        assert!(security["runAsUser"].as_integer() > Some(0));
        assert_eq!(
            security["seccompProfile"]["type"].as_str(),
            Some("RuntimeDefault")
        );
        for container in pod["containers"].as_vec().expect("a list") {
            let security = &container["securityContext"];
            assert_eq!(security["allowPrivilegeEscalation"].as_bool(), Some(false));
            assert_eq!(security["capabilities"]["drop"][0].as_str(), Some("ALL"));
            assert!(container["resources"]["requests"]["cpu"].is_string());
            assert!(container["resources"]["limits"]["memory"].is_string());
        }
    }
}

/// Runs a command of the node's container, with stand-ins for Valkey's programs. Returns the arguments and the input that
/// they get.
fn run_in_node(words: &Yaml<'_>, password: &str, spare: &str) -> (String, String) {
    let dir = tempfile::tempdir().expect("a directory");
    for name in ["valkey-server", "valkey-cli"] {
        let path = dir.path().join(name);
        let script = "#!/bin/sh\necho \"$@\" > arguments; cat > input; echo PONG";
        // A child writes the file. If this process did, another test's fork could keep it open, and so unable to run.
        let install = ["-c", "echo \"$1\" > \"$0\" && chmod +x \"$0\""];
        let mut shell = program("sh", dir.path(), &install);
        assert!(shell.arg(path).arg(script).status().unwrap().success());
    }
    let words = words.as_vec().expect("a list").iter();
    let words = Vec::from_iter(words.map(|word| word.as_str().expect("text")));
    // Kubernetes would put the value of such a reference into the arguments.
    assert!(!words.concat().contains("$(PASSWORD)"), "{words:?}");
    let mut command = program(words[0], dir.path(), &words[1..]);
    let path = std::env::var("PATH").expect("a search path");
    command.env("PATH", format!("{}:{path}", dir.path().display()));
    command.env("PASSWORD", password).env("SPARE", spare);
    let done = Running::start(command).finish();
    assert_eq!(done.code(), 0, "{done:?}");
    let read = |name| fs::read_to_string(dir.path().join(name)).expect(name);
    (read("arguments"), read("input"))
}

#[test]
fn kubernetes_passwords_stay_out_of_the_process_list() {
    let text = example("kubernetes/nightly.yaml");
    assert!(!text.contains("--from-literal"));
    let [pod, _] = kubernetes_pods(&text);
    let node = &pod["containers"][0];
    for words in [&node["readinessProbe"]["exec"]["command"], &node["args"]] {
        let (arguments, _) = run_in_node(words, "first-secret", "spare-secret");
        assert!(!arguments.contains("secret"), "{arguments}");
    }
}

/// During each step in the example's header, pods with the previous Secret run beside pods with the next one.
#[test]
fn kubernetes_password_change_locks_no_pod_out() {
    let text = example("kubernetes/nightly.yaml");
    let [pod, _] = kubernetes_pods(&text);
    let steps = text.lines().filter_map(|line| {
        let (password, rest) = line.split_once(". password=")?.1.split_once(" spare=")?;
        Some((password, rest.split(' ').next()?))
    });
    let start = |(password, spare)| {
        let (_, settings) = run_in_node(&pod["containers"][0]["args"], password, spare);
        let user = settings.lines().find(|line| line.starts_with("user "));
        let user = format!("--{}", user.expect("a user"));
        (Server::builder().args(user.split(' ')).start(), password)
    };
    let stages: Vec<_> = [("OLD", "OLD")]
        .into_iter()
        .chain(steps)
        .map(start)
        .collect();
    let dir = tempfile::tempdir().expect("a directory");
    let job = |server: &Server, password: &str| {
        let mut job = command(dir.path(), &["run", "nightly", "true"]);
        job.env(
            "QUORUMLOCK_NODES",
            format!("redis://:{password}@127.0.0.1:{}", server.port()),
        );
        Running::start(job).finish().code()
    };
    for ((old_node, old_password), (new_node, new_password)) in stages.iter().zip(&stages[1..]) {
        assert_eq!(
            [job(old_node, new_password), job(new_node, old_password)],
            [0, 0]
        );
    }
    assert_eq!(job(&stages[3].0, "OLD"), 69);
}
