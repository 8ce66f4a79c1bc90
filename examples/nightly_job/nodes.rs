//! The five nodes, which are broken and repaired through `scripts/cluster`.

use std::env;
use std::ffi::OsString;
use std::io::{self, BufRead, BufReader, Write};
use std::net::TcpStream;
use std::process::Stdio;
use std::time::Duration;

use tokio::process::Command;

/// The environment variable in which `scripts/demo` passes the path of `scripts/cluster`.
const CLUSTER: &str = "QUORUMLOCK_DEMO_CLUSTER";

/// The nodes of the demonstration.
pub struct Nodes {
    script: OsString,
    urls: Vec<String>,
}

impl Nodes {
    pub fn from_env() -> Result<Self, String> {
        match (env::var_os(CLUSTER), env::var("QUORUMLOCK_NODES")) {
            (Some(script), Ok(urls)) => Ok(Nodes {
                script,
                urls: urls.split(',').map(str::to_owned).collect(),
            }),
            _ => Err("there are no nodes to break: run scripts/demo, which brings some up".into()),
        }
    }

    /// Kills these nodes with SIGKILL.
    pub async fn kill(&self, nodes: &[&str]) -> Result<(), String> {
        self.run("kill", nodes).await
    }

    /// Freezes these nodes, which then accept connections and answer nothing.
    pub async fn pause(&self, nodes: &[&str]) -> Result<(), String> {
        self.run("pause", nodes).await
    }

    /// Lets frozen nodes go on.
    pub async fn resume(&self, nodes: &[&str]) -> Result<(), String> {
        self.run("resume", nodes).await
    }

    /// Counts the nodes from number `first` on that have `key`.
    pub fn count_key(&self, first: usize, key: &str) -> Result<usize, String> {
        let count = |url: &String| {
            let found = has_key(url.trim_start_matches("redis://"), key);
            found
                .map(usize::from)
                .map_err(|error| format!("{url} cannot be read: {error}"))
        };
        self.urls.iter().skip(first - 1).map(count).sum()
    }

    /// Restarts these nodes with their previous data.
    pub async fn restart(&self, nodes: &[&str]) -> Result<(), String> {
        self.run("restart", nodes).await
    }

    async fn run(&self, command: &str, nodes: &[&str]) -> Result<(), String> {
        let output = Command::new(&self.script)
            .arg(command)
            .args(nodes)
            .stdin(Stdio::null())
            .output()
            .await
            .map_err(|error| format!("scripts/cluster cannot be run: {error}"))?;
        if output.status.success() {
            return Ok(());
        }
        let said = String::from_utf8_lossy(&output.stderr);
        Err(format!("scripts/cluster {command} failed: {}", said.trim()))
    }
}

/// Asks a server directly, so that the answer does not depend on the library.
fn has_key(address: &str, key: &str) -> io::Result<bool> {
    let mut server = TcpStream::connect(address)?;
    server.set_read_timeout(Some(Duration::from_secs(2)))?;
    server.write_all(format!("EXISTS {key}\r\n").as_bytes())?;
    let mut reply = String::new();
    BufReader::new(server).read_line(&mut reply)?;
    match reply.trim_end() {
        ":0" => Ok(false),
        ":1" => Ok(true),
        other => Err(io::Error::other(format!("it said {other:?}"))),
    }
}
