//! Checks that docker-compose.yml describes five independent nodes that persist their data, never evict a key, and
//! listen on the ports that `scripts/cluster` reports. `scripts/network` runs the tests that start containers.

use std::fs;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use quorumlock::{Client, Config};
use saphyr::{LoadableYamlNode, Yaml};
use support::{Probe, Reply, eventually};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

/// Runs `scripts/cluster` for nodes whose ports start at `base_port`. Returns its output, as `Err` if the script
/// failed.
fn cluster(base_port: u16, kind: &str, arguments: &str) -> Result<String, String> {
    let prefix = std::env::var("TEST_PREFIX").unwrap_or_default();
    let output = Command::new(format!("{ROOT}/scripts/cluster"))
        .args(arguments.split(' '))
        .env("QUORUMLOCK_CLUSTER_BASE_PORT", base_port.to_string())
        .env("QUORUMLOCK_CLUSTER", kind)
        .env("COMPOSE_PROJECT_NAME", prefix)
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap().trim().to_owned();
    let text = text(output.stdout) + &text(output.stderr);
    if output.status.success() {
        Ok(text)
    } else {
        Err(text)
    }
}

#[support::tier(standard, "runs scripts/cluster")]
#[test]
fn compose_file_has_five_independent_nodes() {
    let text = fs::read_to_string(format!("{ROOT}/docker-compose.yml")).unwrap();
    let file = &Yaml::load_from_str(&text).unwrap()[0];
    let common = &file["x-node"];
    let command = common["command"].as_str().unwrap();
    for option in [
        "--appendonly yes",
        "--appendfsync everysec",
        "--maxmemory-policy noeviction",
    ] {
        assert!(command.contains(option), "{option}");
    }
    for option in ["replicaof", "cluster-enabled"] {
        assert!(!command.contains(option), "{option}");
    }
    let image = common["image"].as_str().unwrap();
    let (_, tag) = image.split_once(':').unwrap();
    // A minor version's tag gets the security fixes.
    assert_eq!(
        tag.matches('.').count(),
        1,
        "{image} does not follow a minor version"
    );
    let urls = cluster(7101, "", "urls").unwrap();
    for (n, url) in (1..=5).zip(urls.split(',')) {
        let node = &file["services"][format!("node{n}").as_str()];
        let port = url.strip_prefix("redis://127.0.0.1:").unwrap();
        let published = format!("127.0.0.1:${{NODE{n}_PORT:-{port}}}:6379");
        assert_eq!(node["ports"][0].as_str(), Some(published.as_str()));
        assert_eq!(
            node["volumes"][0].as_str(),
            Some(format!("node{n}:/data").as_str())
        );
    }
}

/// Podman pulls only images that name their registry. The scripts take the name from docker-compose.yml, and may make a
/// local image of that name, so the other files must agree with it.
#[support::tier(standard, "runs a script")]
#[test]
fn all_files_name_one_image_with_its_registry() {
    let script = Command::new("bash")
        .args(["-c", ". scripts/lib.sh && node_image"])
        .current_dir(ROOT)
        .output();
    let image = String::from_utf8(script.unwrap().stdout).unwrap();
    assert!(image.starts_with("docker.io/"), "{image}");
    for name in [
        "docker-compose.yml",
        "examples/kubernetes/nightly.yaml",
        "tests/docker/containers.rs",
    ] {
        let text = fs::read_to_string(format!("{ROOT}/{name}")).unwrap();
        let count = |part| text.matches(part).count();
        assert_eq!(count(image.trim()), count("valkey/valkey").max(1), "{name}");
    }
}

#[cfg(feature = "serde")]
#[test]
fn compose_example_settings_are_valid() {
    let text = fs::read_to_string(format!("{ROOT}/examples/compose/quorumlock.toml")).unwrap();
    let config = Config::from_toml(&text).unwrap();
    config.validate().unwrap();
}

/// Checks that each command of `scripts/cluster` does what its `--help` says.
fn check_cluster_script(base_port: u16, kind: &str) {
    let cluster = |arguments: &str| cluster(base_port, kind, arguments);
    let second = || Probe::connect(base_port + 1).unwrap();
    cluster("up").unwrap();
    cluster("status").unwrap();
    second().command(&["SET", "key", "value"]);
    for result in ["was killed", "was already down"] {
        let output = cluster("kill 2").unwrap();
        assert!(output.contains(result), "{output}");
    }
    let status = cluster("status").unwrap_err();
    assert!(
        status.contains(&format!("2  127.0.0.1:{}  down", base_port + 1)),
        "{status}"
    );
    cluster("pause 2").unwrap_err();
    let intruder = TcpListener::bind(("127.0.0.1", base_port + 1)).unwrap();
    let complaint = cluster("up").unwrap_err();
    assert!(complaint.contains("in use"), "{complaint}");
    let complaint = cluster("kill 2").unwrap_err();
    assert!(complaint.contains("in use"), "{complaint}");
    drop(intruder);
    cluster("restart 2").unwrap();
    assert_eq!(
        second().command(&["GET", "key"]),
        Reply::Bulk("value".into())
    );
    cluster("pause 3 3").unwrap();
    let status = cluster("status").unwrap_err();
    assert!(
        status.contains(&format!("3  127.0.0.1:{}  silent", base_port + 2)),
        "{status}"
    );
    cluster("resume 3 3").unwrap();
    cluster("restart 2 --empty").unwrap();
    assert_eq!(second().command(&["GET", "key"]), Reply::Nil);
    cluster("status").unwrap();
    cluster("down").unwrap();
    let status = cluster("status").unwrap_err();
    assert_eq!(status.matches("down").count(), 5, "{status}");
}

/// The first of five consecutive ports for a test. The ports depend on the process id, so that concurrent runs do not
/// collide.
fn base_port(test: u16) -> u16 {
    15_000 + (std::process::id() % 200) as u16 * 50 + 5 * test
}

#[support::tier(full, "runs scripts/cluster")]
#[test]
fn cluster_script_controls_processes() {
    check_cluster_script(base_port(0), "processes");
}

#[support::tier(full, "needs a Docker engine")]
#[test]
fn cluster_script_controls_containers() {
    let port = base_port(1);
    cluster(port, "compose", "up").unwrap();
    // Wait for the health checks, as `docker compose up --wait` does.
    let healthy = || {
        let status = cluster(port, "compose", "compose ps").unwrap();
        status.matches("(healthy)").count() == 5
    };
    assert!(eventually(Duration::from_secs(30), healthy));
    cluster(port, "compose", "compose pause node2").unwrap();
    check_cluster_script(port, "compose");

    // Volumes without containers are left by `compose down`, and by a fallback to local processes.
    for (kind, arguments) in [
        ("compose", "up"),
        ("compose", "compose down"),
        ("processes", "up"),
        ("", "down"),
    ] {
        cluster(port, kind, arguments).unwrap();
    }
    let volumes = Command::new("docker").args(["volume", "ls"]).output();
    let volumes = String::from_utf8(volumes.unwrap().stdout).unwrap();
    assert!(!volumes.contains(&format!("{port}_")), "{volumes}");
}

#[support::tier(full, "needs a Docker engine")]
#[test]
fn another_compose_project_survives_the_scripts() {
    // It also uses the next five ports.
    let output = Command::new(format!("{ROOT}/tests/docker/neighbour.sh"))
        .arg(base_port(8).to_string())
        .output()
        .unwrap();
    let trace = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{trace}");
}

/// Local nodes leave their directory behind if they end without `down`, as in a reboot.
#[support::tier(full, "needs a Docker engine")]
#[test]
fn containers_are_found_after_local_nodes() {
    let nodes = Compose::up(base_port(5));
    fs::create_dir_all(format!("{ROOT}/target/cluster/{}", nodes.base_port)).unwrap();
    nodes.run("kill 1");
}

/// Some versions of Docker no longer restart a container that `docker kill` has sent any signal.
#[support::tier(full, "needs a Docker engine")]
#[test]
fn docker_restarts_a_node_that_exits() {
    let nodes = Compose::up(base_port(6));
    nodes.run("pause 1");
    nodes.run("resume 1");
    let mut node = TcpStream::connect(("127.0.0.1", nodes.base_port)).unwrap();
    node.write_all(b"SHUTDOWN\r\n").unwrap();
    let _closed = node.read_to_end(&mut Vec::new());
    let all_answer = || cluster(nodes.base_port, "compose", "status").is_ok();
    assert!(eventually(Duration::from_secs(30), all_answer));
}

#[support::tier(full, "needs a Docker engine")]
#[test]
fn removed_container_restarts_empty() {
    let nodes = Compose::up(base_port(7));
    nodes.run("compose rm --stop --force node5");
    nodes.run("restart 5 --empty");
}

/// The TTL of the locks. It is also used as `max_ttl`, so a restarted node's grants do not count for about this long.
const TTL: Duration = Duration::from_secs(30);

struct Compose {
    base_port: u16,
    urls: String,
}

impl Compose {
    fn up(base_port: u16) -> Compose {
        cluster(base_port, "compose", "up").unwrap();
        let urls = cluster(base_port, "compose", "urls").unwrap();
        Compose { base_port, urls }
    }

    fn run(&self, arguments: &str) {
        cluster(self.base_port, "compose", arguments).unwrap();
    }

    /// Runs `docker compose down` with these options, and then `docker compose up`.
    fn down_and_up(&self, options: &str) {
        self.run(&format!("compose down -t 1{options}"));
        self.run("up");
    }

    /// A new client, which has no knowledge of the nodes' earlier state.
    fn newcomer(&self) -> Client {
        let config = Config::new(self.urls.split(',')).ttl(TTL).max_ttl(TTL);
        Client::with_config(config).unwrap()
    }
}

impl Drop for Compose {
    fn drop(&mut self) {
        let _ = cluster(self.base_port, "compose", "down");
    }
}

#[support::tier(full, "needs a Docker engine")]
#[tokio::test(flavor = "multi_thread")]
async fn held_lock_survives_compose_down_and_up() {
    let nodes = Compose::up(base_port(2));
    let guard = nodes.newcomer().lock("job").acquire().await.unwrap();
    let held = Instant::now();
    nodes.down_and_up("");
    let refused = nodes.newcomer().lock("job").try_acquire().await;
    refused.expect_err("it is held");
    // Wait until the original lease would have expired without an extension.
    tokio::time::sleep(TTL + Duration::from_secs(1) - held.elapsed()).await;
    assert!(guard.is_held(), "{:?}", guard.loss());
    guard.release().await.unwrap();
    let next = nodes.newcomer().lock("job").wait(2 * TTL).acquire().await;
    drop(next.expect("the nodes vote again by themselves"));
}

/// The first experiment that people make. `scripts/network` builds the README's program.
#[support::tier(full, "needs a Docker engine")]
#[test]
fn first_program_locks_on_three_of_five_new_nodes() {
    let nodes = Compose::up(base_port(4));
    nodes.run("compose stop node1 node2");
    let output = Command::new(support::helpers::profile_directory().join("examples/first_lock"))
        .env("QUORUMLOCK_NODES", &nodes.urls)
        .output()
        .unwrap();
    let is_locked = String::from_utf8_lossy(&output.stdout).contains("Locked");
    assert!(output.status.success() && is_locked, "{output:?}");
}

/// Shows an exception that docs/guarantees.md warns of: if all nodes lose their data, a new client takes them for a new
/// set and gets a lock that is still held.
#[support::tier(full, "needs a Docker engine")]
#[tokio::test(flavor = "multi_thread")]
async fn wiping_all_nodes_allows_a_second_holder() {
    let nodes = Compose::up(base_port(3));
    // The lease is left to a ticket, because a connected holder would restore its keys.
    let client = nodes.newcomer();
    let first = client.lock("job").acquire().await.unwrap();
    let valid_until = Instant::now() + first.remaining();
    let _ticket = first.detach().await.unwrap();
    drop(client);
    nodes.down_and_up(" -v");
    let second = nodes.newcomer().lock("job").try_acquire().await.unwrap();
    assert!(second.is_held() && Instant::now() < valid_until);
}

/// Six servers started by `scripts/cluster`, which are stopped on drop.
struct SixServers(u16, &'static str);

impl SixServers {
    fn run(&self, command: &str) -> Result<String, String> {
        cluster(self.0, "processes", &format!("{} {command}", self.1))
    }
}

impl Drop for SixServers {
    fn drop(&mut self) {
        let _ = self.run("down");
    }
}

#[support::tier(full, "runs scripts/cluster")]
#[tokio::test]
async fn cluster_script_starts_sentinel_and_cluster() {
    // Each Redis Cluster node also listens on its port plus 10,000, for the cluster bus.
    let port = 11_000 + (std::process::id() % 300) as u16 * 12;
    for servers in [
        SixServers(port, "--sentinel"),
        SixServers(port + 6, "--sharded"),
    ] {
        servers.run("up").unwrap();
        let client = Client::open([servers.run("urls").unwrap()]).unwrap();
        client
            .lock("job")
            .acquire()
            .await
            .unwrap()
            .release()
            .await
            .unwrap();
        servers.run("kill 6").unwrap();
        servers.run("status").unwrap_err();
        servers.run("restart 6").unwrap();
        servers.run("status").unwrap();
    }
}
