//! HAProxy, with one listener for each node.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// The address at which the proxy reaches the servers at first, and after they have moved.
pub const OLD_HOST: &str = "127.0.1.1";
const NEW_HOST: &str = "127.0.1.2";
const ADMIN: &str = "127.0.0.1:7200";

pub struct Haproxy(Child);

impl Haproxy {
    pub fn port(node: usize) -> u16 {
        7201 + node as u16
    }

    pub fn start(directory: &Path, server_ports: impl Iterator<Item = u16>) -> Self {
        let mut config = format!(
            "global
               maxconn 4000
               nbthread 1
               stats socket {ADMIN} level admin
             defaults
               mode tcp
               retries 0
               timeout connect 10s
               timeout client 5m
               timeout server 5m\n"
        );
        for (node, port) in server_ports.enumerate() {
            let front = Self::port(node);
            config +=
                &format!("listen node{node}\n bind :{front}\n server redis {OLD_HOST}:{port}\n");
        }
        let file = directory.join("haproxy.cfg");
        std::fs::write(&file, config).expect("a temporary file");
        let mut command = Command::new("haproxy");
        command.args(["-db", "-f"]).arg(file).stdout(Stdio::null());
        let proxy = Self(support::spawn_tied(command).expect("haproxy on PATH"));
        let listens = || TcpStream::connect(ADMIN).is_ok();
        assert!(
            support::eventually(Duration::from_secs(10), listens),
            "HAProxy did not start"
        );
        proxy
    }

    /// Leads new connections to `port` at the new address. Open connections stay where they are.
    pub fn redirect(&self, node: usize, port: u16) {
        let mut admin = TcpStream::connect(ADMIN).expect("HAProxy runs");
        let command = format!("set server node{node}/redis addr {NEW_HOST} port {port}\n");
        admin.write_all(command.as_bytes()).expect("HAProxy reads");
        let mut answer = String::new();
        admin.read_to_string(&mut answer).expect("HAProxy answers");
        assert!(answer.contains("changed"), "HAProxy: {answer}");
    }
}

impl Drop for Haproxy {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
