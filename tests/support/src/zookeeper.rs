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

/// The jars on the server's class path. Some are missing in some versions of ZooKeeper, which then do not need them.
const NAMES: [&str; 18] = [
    "zookeeper",
    "zookeeper-jute",
    "metrics-core",
    "snappy-java",
    "commons-io",
    "commons-cli",
    "slf4j-api",
    "slf4j-simple",
    "netty-all",
    "netty-common",
    "netty-buffer",
    "netty-handler",
    "netty-transport",
    "netty-transport-classes-epoll",
    "netty-transport-native-epoll",
    "netty-transport-native-unix-common",
    "netty-codec",
    "netty-resolver",
];

/// The servers' `tickTime`.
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
    /// Starts `members` servers, and waits until they have a leader.
    pub fn start(members: usize) -> Zookeeper {
        Zookeeper::start_with(members, "")
    }

    /// Like `start`, with additional lines for `zoo.cfg`.
    pub fn start_with(members: usize, settings: &str) -> Zookeeper {
        let zookeeper = Zookeeper(Members::new(members));
        (0..members).for_each(|member| zookeeper.launch(member, settings));
        zookeeper.await_leader();
        zookeeper
    }

    /// Starts one server with a second port that requires TLS and a client certificate. Returns the server and that
    /// port's address. The directory `certificates` must contain `second-ca.pem`, `server.pem` and `server.key`.
    pub fn start_with_tls(certificates: &Path) -> (Zookeeper, String) {
        let zookeeper = Zookeeper(Members::new(1));
        let read = |name| std::fs::read(certificates.join(name)).expect("a PEM file");
        let keys = zookeeper.dir.path().join("keys.pem");
        std::fs::write(&keys, [read("server.key"), read("server.pem")].concat()).expect("a file");
        let port = zookeeper.ports(0)[1];
        let settings = format!(
            "secureClientPort={port}\nsecureClientPortAddress=127.0.0.1\n\
             serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory\n\
             ssl.keyStore.location={}\nssl.trustStore.location={}\nssl.hostnameVerification=false",
            keys.display(),
            certificates.join("second-ca.pem").display()
        );
        zookeeper.launch(0, &settings);
        zookeeper.await_leader();
        (zookeeper, format!("127.0.0.1:{port}"))
    }

    /// Starts one server with room for some hundred megabytes of znodes.
    pub fn start_large() -> Zookeeper {
        let zookeeper = Zookeeper(Members::new(1));
        zookeeper.launch_with(0, "", &["-Xmx1g"]);
        zookeeper.await_leader();
        zookeeper
    }

    fn launch(&self, index: usize, setting: &str) {
        self.launch_with(index, setting, &[]);
    }

    fn launch_with(&self, index: usize, setting: &str, flags: &[&str]) {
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
        // Append `setting` after the defaults, because the last occurrence of a key wins.
        config += &format!("{setting}\n");
        for index in (0..self.len()).filter(|_| self.len() > 1) {
            let [_, peers, election] = self.ports(index);
            config += &format!("server.{index}=127.0.0.1:{peers}:{election}\n");
        }
        std::fs::write(file(".cfg"), config).expect("a file");
        let mut command = java("server.quorum.QuorumPeerMain", flags);
        command.arg(file(".cfg"));
        self.run(index, command);
    }

    /// Waits until the running members have a leader.
    pub fn await_leader(&self) {
        let up = eventually(START_LIMIT, || self.leader().is_some());
        assert!(up, "no leader:\n{}", self.log());
    }

    /// Returns when every member serves clients.
    pub fn await_members(&self) {
        let serves = |host: &String| ask(host, "srvr").is_some_and(|says| says.contains("Mode: "));
        let up = eventually(START_LIMIT, || self.hosts().iter().all(serves));
        assert!(up, "a member does not serve:\n{}", self.log());
    }

    /// The member that reports itself as the leader.
    pub fn leader(&self) -> Option<usize> {
        let leads = |host: &String| {
            let says = ask(host, "srvr").unwrap_or_default();
            says.contains("Mode: leader") || says.contains("Mode: standalone")
        };
        self.hosts().iter().position(leads)
    }

    /// A member's reply to one of ZooKeeper's four-letter admin commands.
    pub fn ask(&self, index: usize, word: &str) -> Option<String> {
        ask(&self.hosts()[index], word)
    }

    /// Runs a command of ZooKeeper's own client.
    pub fn command(&self, words: &[&str]) -> String {
        let said = self.try_command(words);
        said.unwrap_or_else(|errors| panic!("{words:?}: {errors}"))
    }

    /// Runs several commands in one session, and returns all that they print.
    pub fn script(&self, commands: &[&str]) -> String {
        self.script_with(&[], commands)
    }

    /// Like `script`, with additional flags for the shell's JVM.
    pub fn script_with(&self, flags: &[&str], commands: &[&str]) -> String {
        let file = self.dir.path().join("script");
        std::fs::write(&file, commands.join("\n") + "\nquit\n").expect("a file");
        let mut command = java("ZooKeeperMain", flags);
        command.arg("-server").arg(&self.hosts()[0]);
        command.stdin(std::fs::File::open(file).expect("the script"));
        let output = command.output().expect("java");
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
    }

    fn try_command(&self, words: &[&str]) -> Result<String, String> {
        let mut command = java("ZooKeeperMain", &[]);
        command.arg("-server").arg(&self.hosts()[0]).args(words);
        let output = command.output().expect("java");
        let errors = String::from_utf8_lossy(&output.stderr).into_owned();
        match output.status.success() {
            true => Ok(String::from_utf8_lossy(&output.stdout).into_owned() + &errors),
            false => Err(errors),
        }
    }

    /// Deletes all data of quorumlock. It retries, because `deleteall` fails if a znode is created or removed between
    /// its listing and its deletion, for example by a waiter that enters a queue. It does not reliably report that,
    /// so the root is checked: it must be gone, or have been created again by a client.
    pub fn delete_all(&self) {
        let deleted = |_| {
            let stat = "stat /quorumlock";
            let output = self.script(&[stat, "deleteall /quorumlock", stat]);
            let creations: Vec<_> = output
                .lines()
                .filter(|line| line.contains("cZxid"))
                .collect();
            match creations[..] {
                [before, after] => before != after,
                [] | [_] => output
                    .lines()
                    .any(|line| line.ends_with("Node does not exist: /quorumlock")),
                _ => false,
            }
        };
        assert!((0..10).any(deleted), "something is still there");
    }

    /// Kills a member if it runs, and starts it again with its data.
    pub fn restart(&self, index: usize) {
        self.restart_with(index, "");
    }

    /// Like `restart`, with an additional setting such as `tickTime=2000`.
    pub fn restart_with(&self, index: usize, setting: &str) {
        self.kill(index);
        self.launch(index, setting);
    }
}

/// The command that runs the ZooKeeper class `class`, with further `flags` for the JVM.
fn java(class: &str, flags: &[&str]) -> Command {
    let jars = std::env::var("QUORUMLOCK_ZOOKEEPER").unwrap_or_else(|_| JARS.into());
    let jars = NAMES.map(|name| Path::new(&jars).join(format!("{name}.jar")));
    let mut command = Command::new("java");
    command.args([
        "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
        "-Xmx64m",
        "-Xss256k",
        "-XX:+UseSerialGC",
        "-XX:-UsePerfData",
        "-XX:TieredStopAtLevel=1",
    ]);
    command
        .args(flags)
        .arg("-cp")
        .arg(std::env::join_paths(jars).expect("paths"));
    command.arg(format!("org.apache.zookeeper.{class}"));
    command
}

/// Sends a four-letter-word command.
fn ask(host: &str, word: &str) -> Option<String> {
    let mut stream = TcpStream::connect(host).ok()?;
    stream.set_read_timeout(Some(Duration::from_secs(1))).ok()?;
    stream.write_all(word.as_bytes()).ok()?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).ok()?;
    Some(answer)
}
