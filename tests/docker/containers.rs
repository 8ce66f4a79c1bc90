//! Starts containers on a private network of their own, using the `docker` command.

use std::process::{Command, Stdio};

pub const NODES: [&str; 5] = ["node1", "node2", "node3", "node4", "node5"];
pub const WORKERS: [&str; 3] = ["worker1", "worker2", "worker3"];

/// A network with five nodes. The network and its containers are removed on drop.
pub struct Network {
    name: String,
    /// The first three octets of every address, with the trailing dot.
    subnet: String,
}

impl Network {
    pub fn start() -> Network {
        let id = std::process::id();
        let network = Network {
            name: std::env::var("TEST_PREFIX").expect("scripts/network sets it"),
            subnet: format!("10.{}.{}.", 100 + id / 256 % 100, id % 256),
        };
        let subnet = format!("{}0/24", network.subnet);
        docker(&[
            "network",
            "create",
            "--internal",
            "--subnet",
            &subnet,
            &network.name,
        ]);
        for node in NODES {
            let mut run = network.run(node);
            run.args([
                "--detach",
                "docker.io/valkey/valkey:9.1-alpine",
                "valkey-server",
            ]);
            run.args([
                "--appendonly",
                "yes",
                "--save",
                "",
                "--protected-mode",
                "no",
            ]);
            output(run);
        }
        network
    }

    /// The `docker run` command for the container `host`, with its fixed address on this network.
    pub fn run(&self, host: &str) -> Command {
        let mut run = Command::new("docker");
        run.args(["run", "--name", &self.container(host)]);
        run.args(["--network", &self.name, "--ip", &self.address(host)]);
        run
    }

    /// The network's name. `scripts/network` gives the workers' image the same name.
    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn urls(&self) -> Vec<String> {
        NODES
            .iter()
            .map(|node| format!("redis://{}:6379", self.address(node)))
            .collect()
    }

    /// Disconnects these containers from the network.
    pub fn cut(&self, hosts: &[&str]) {
        for host in hosts {
            docker(&["network", "disconnect", &self.name, &self.container(host)]);
        }
    }

    /// Reconnects these containers with their former addresses.
    pub fn heal(&self, hosts: &[&str]) {
        for host in hosts {
            let (address, container) = (self.address(host), self.container(host));
            docker(&[
                "network", "connect", "--ip", &address, &self.name, &container,
            ]);
        }
    }

    /// Kills a node, and starts it again with its data.
    pub async fn restart(&self, node: &str) {
        let mut restart = tokio::process::Command::new("docker");
        restart.args(["restart", "--time", "0", &self.container(node)]);
        let output = restart.output().await.expect("docker runs");
        assert!(output.status.success(), "{output:?}");
    }

    fn container(&self, host: &str) -> String {
        format!("{}-{host}", self.name)
    }

    fn address(&self, host: &str) -> String {
        let place = NODES.iter().chain(&WORKERS).position(|name| *name == host);
        format!("{}{}", self.subnet, 10 + place.expect("one of them"))
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        for host in NODES.iter().chain(&WORKERS) {
            let _ = Command::new("docker")
                .args(["rm", "--force", "--volumes", &self.container(host)])
                .output();
        }
        let _ = Command::new("docker")
            .args(["network", "rm", &self.name])
            .output();
    }
}

fn docker(arguments: &[&str]) {
    let mut command = Command::new("docker");
    command.args(arguments);
    output(command);
}

fn output(mut command: Command) {
    let output = command.stdin(Stdio::null()).output().expect("docker runs");
    let complaint = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?}: {complaint}");
}
