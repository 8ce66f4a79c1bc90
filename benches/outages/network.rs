//! A network namespace for one case, and its packet filter.

use std::process::Command;

use crate::library::Library;

/// Proves that this process has a network of its own, so that no filter can reach the host's.
pub struct Network(());

impl Network {
    /// Must be called before any other thread starts, because threads inherit their namespace.
    pub fn isolate() -> Self {
        unshare().expect("a network namespace, which needs Linux and root");
        run(Command::new("ip").args(["link", "set", "lo", "up"]));
        let network = Self(());
        // A packet that is dropped on input is lost silently. On output, its sender would get an error.
        network.nft(
            "add table ip bench
             add chain ip bench faults { type filter hook input priority 0; }
             add chain ip bench counts { type filter hook input priority 1; }
             add set ip bench seen { type ipv4_addr . inet_service . inet_service; flags dynamic; }",
        );
        // A connection counts at the client's first ACK, which completes the handshake.
        let id = "ip daddr . tcp sport . tcp dport";
        for library in Library::ALL {
            network.nft(&format!(
                "add counter ip bench {library:?}
                 add rule ip bench counts ip daddr {{ {}, {} }} tcp flags & (rst|ack) == ack \
                     {id} != @seen add @seen {{ {id} }} counter name {library:?}",
                library.host(),
                library.holders_host()
            ));
        }
        network
    }

    /// Drops the packets that match any of the nftables expressions, from the same instant on.
    pub fn drop_packets(&self, matches: &[&str]) {
        let rule = |packets| format!("add rule ip bench faults {packets} drop\n");
        self.nft(&matches.iter().map(rule).collect::<String>());
    }

    /// Drops all further packets from the holders. Healing does not undo that.
    pub fn cut_off_holders(&self) {
        let hosts = Library::ALL.map(Library::holders_host).join(", ");
        self.nft(&format!(
            "insert rule ip bench counts ip daddr {{ {hosts} }} drop"
        ));
    }

    pub fn heal(&self) {
        self.nft("flush chain ip bench faults");
    }

    /// How many connections the library has opened to the servers or the proxy so far.
    pub fn connections(&self, library: Library) -> usize {
        let listing = self.nft(&format!("list counter ip bench {library:?}"));
        let mut words = listing
            .split_whitespace()
            .skip_while(|word| *word != "packets");
        words
            .nth(1)
            .and_then(|count| count.parse().ok())
            .expect("a counter")
    }

    fn nft(&self, script: &str) -> String {
        run(Command::new("nft").arg(script))
    }
}

fn unshare() -> std::io::Result<()> {
    #[cfg(target_os = "linux")]
    // SAFETY: unshare(2) reads no memory of ours.
    match unsafe { libc::unshare(libc::CLONE_NEWNET) } {
        0 => Ok(()),
        _ => Err(std::io::Error::last_os_error()),
    }
    #[cfg(not(target_os = "linux"))]
    Err(std::io::ErrorKind::Unsupported.into())
}

/// Runs a tool that must succeed, and returns its output.
pub fn run(command: &mut Command) -> String {
    let output = command
        .output()
        .unwrap_or_else(|error| panic!("cannot run {command:?}: {error}"));
    assert!(
        output.status.success(),
        "{command:?}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8_lossy(&output.stdout).into_owned()
}
