//! An ensemble of real ZooKeeper servers on loopback ports.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::ops::Deref;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use super::eventually;
use super::members::Members;

const START_LIMIT: Duration = Duration::from_secs(60);

/// Where Debian has the jars, unless `QUORUMLOCK_ZOOKEEPER` names another directory.
const JARS: &str = "/usr/share/java";

/// What the server needs. Where one is missing it belongs to a version that does without.
const NAMES: [&str; 15] = [
    "zookeeper",
    "zookeeper-jute",
    "metrics-core",
    "snappy-java",
    "commons-io",
    "commons-cli",
    "slf4j-api",
    "slf4j-nop",
    "netty-all",
    "netty-common",
    "netty-buffer",
    "netty-handler",
    "netty-transport",
    "netty-codec",
    "netty-resolver",
];

/// The servers count time in these.
pub const TICK: Duration = Duration::from_millis(200);

/// Members that form one ensemble.
pub struct Zookeeper(Members);

impl Deref for Zookeeper {
    type Target = Members;

    fn deref(&self) -> &Members {
        &self.0
    }
}

impl Zookeeper {
    /// So many members, once they have a leader.
    pub fn start(members: usize) -> Zookeeper {
        let zookeeper = Zookeeper(Members::new(members));
        (0..members).for_each(|member| zookeeper.launch(member, ""));
        zookeeper.await_leader();
        zookeeper
    }

    fn launch(&self, index: usize, setting: &str) {
        let file = |end: &str| self.dir.path().join(format!("{index}{end}"));
        let data = file("");
        std::fs::create_dir_all(&data).expect("a directory");
        std::fs::write(data.join("myid"), index.to_string()).expect("a file");
        let mut config = format!(
            "tickTime={}\ninitLimit=100\nsyncLimit=20\nmaxSessionTimeout=60000\nforceSync=no\n\
             dataDir={}\nclientPort={}\nclientPortAddress=127.0.0.1\nadmin.enableServer=false\n",
            TICK.as_millis(),
            data.display(),
            self.ports(index)[0]
        );
        // Where a setting is there twice the last one counts.
        config += &format!("{setting}\n");
        for index in (0..self.len()).filter(|_| self.len() > 1) {
            let [_, peers, election] = self.ports(index);
            config += &format!("server.{index}=127.0.0.1:{peers}:{election}\n");
        }
        std::fs::write(file(".cfg"), config).expect("a file");
        let mut command = java("server.quorum.QuorumPeerMain");
        command.arg(file(".cfg"));
        self.run(index, command);
    }

    /// Returns when the members that run have a leader.
    pub fn await_leader(&self) {
        let up = eventually(START_LIMIT, || self.leader().is_some());
        assert!(up, "no leader:\n{}", self.log());
    }

    /// The member that leads, as it says itself.
    pub fn leader(&self) -> Option<usize> {
        let leads = |host: &String| {
            let says = ask(host, "srvr").unwrap_or_default();
            says.contains("Mode: leader") || says.contains("Mode: standalone")
        };
        self.hosts().iter().position(leads)
    }

    /// Runs a command of ZooKeeper's own client.
    pub fn command(&self, words: &[&str]) -> String {
        let said = self.try_command(words);
        said.unwrap_or_else(|errors| panic!("{words:?}: {errors}"))
    }

    fn try_command(&self, words: &[&str]) -> Result<String, String> {
        let mut command = java("ZooKeeperMain");
        command.arg("-server").arg(&self.hosts()[0]).args(words);
        let output = command.output().expect("java");
        let errors = String::from_utf8_lossy(&output.stderr).into_owned();
        match output.status.success() {
            true => Ok(String::from_utf8_lossy(&output.stdout).into_owned() + &errors),
            false => Err(errors),
        }
    }

    /// Deletes all that clients have put there. The command gives up where a node vanishes by itself before
    /// its turn, with the session of an earlier test.
    pub fn delete_all(&self) {
        let deleted = |_| self.try_command(&["deleteall", "/quorumlock"]).is_ok();
        assert!((0..10).any(deleted), "something is still there");
    }

    /// Starts a member that was killed, with its data.
    pub fn restart(&self, index: usize) {
        self.restart_with(index, "");
    }

    /// The same, with another setting, such as `tickTime=2000`.
    pub fn restart_with(&self, index: usize, setting: &str) {
        self.kill(index);
        self.launch(index, setting);
    }
}

/// Starts one of ZooKeeper's programs.
fn java(class: &str) -> Command {
    let jars = std::env::var("QUORUMLOCK_ZOOKEEPER").unwrap_or_else(|_| JARS.into());
    let jars = NAMES.map(|name| Path::new(&jars).join(format!("{name}.jar")));
    let mut command = Command::new("java");
    command.args([
        "-Xmx64m",
        "-Xss256k",
        "-XX:+UseSerialGC",
        "-XX:TieredStopAtLevel=1",
    ]);
    command
        .arg("-cp")
        .arg(std::env::join_paths(jars).expect("paths"));
    command.arg(format!("org.apache.zookeeper.{class}"));
    command
}

/// Sends one of the words of four letters.
fn ask(host: &str, word: &str) -> Option<String> {
    let mut stream = TcpStream::connect(host).ok()?;
    stream.set_read_timeout(Some(Duration::from_secs(1))).ok()?;
    stream.write_all(word.as_bytes()).ok()?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).ok()?;
    Some(answer)
}
