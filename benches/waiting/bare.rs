//! The reference for handovers: a minimal client that runs the library's queue scripts over blocking sockets.
//!
//! It is not a usable lock. It waits for every node, handles no failure, and relies on a mutex of this process to join
//! the queues of all nodes in the same order.

use std::sync::Mutex;
use std::time::{Duration, UNIX_EPOCH};

use harness::turns::Contender;
use redis::{Cmd, Connection, Value};

/// The rank (the position in the order of waiters) of the last client that joined a queue. Exclusive waiters have even
/// ranks.
static RANK: Mutex<u64> = Mutex::new(0);

const TTL_MILLIS: u64 = 10_000;

pub struct Bare {
    nodes: Vec<Node>,
    key: String,
    channel: String,
    owner: String,
    grant_digest: String,
    release_digest: String,
}

struct Node {
    commands: Connection,
    messages: Connection,
}

impl Bare {
    pub fn connect(urls: &[String], name: &str, id: usize) -> Self {
        let channel = format!("quorumlock:client:{id:016x}");
        let mut nodes: Vec<_> = urls.iter().map(|url| Node::new(url, &channel)).collect();
        let mut load = |file| {
            // A release reserves the lock for the next waiter. This client cannot recover if its reservation expires,
            // so reservations are lengthened from 100 ms to 60 s.
            let text = script(file).replace("MAX_TURNS = 100,", "MAX_TURNS = 60000,");
            assert!(text.contains("= 60000,"), "{file} has changed");
            let mut command = redis::cmd("SCRIPT");
            command.arg("LOAD").arg(text);
            let digests = nodes.iter_mut().map(|it| command.query(&mut it.commands));
            let digests: Vec<String> = digests.map(|it| it.expect("a script")).collect();
            digests[0].clone()
        };
        Bare {
            grant_digest: load("queue/grant_exclusive.lua"),
            release_digest: load("queue/release.lua"),
            nodes,
            key: format!("quorumlock:{{{name}}}"),
            channel,
            // The digits `51e0e1` in an owner token tell the scripts that this holder's release notifies the queue.
            owner: format!("{id:08x}51e0e1{id:026x}"),
        }
    }

    fn grant(&self, rank: u64) -> Cmd {
        let time = UNIX_EPOCH.elapsed().expect("a time after 1970");
        let keys = ["", ":t", ":readers", ":queue"].map(|end| format!("{}{end}", self.key));
        let mut command = redis::cmd("EVALSHA");
        command.arg(&self.grant_digest).arg(4).arg(&keys);
        command.arg(&self.owner).arg(TTL_MILLIS).arg(1);
        command.arg(time.as_micros() as u64 / 128 * 128).arg(0);
        command.arg(&self.channel).arg(rank).arg(TTL_MILLIS);
        command
    }
}

impl Contender for Bare {
    fn with_lock(&mut self, work: &mut dyn FnMut()) {
        let mut last_rank = RANK.lock().expect("no panic");
        *last_rank += 2;
        let grant = self.grant(*last_rank);
        self.nodes.iter_mut().for_each(|node| node.send(&grant));
        let is_refused = |node: &mut &mut Node| matches!(node.reply(), Value::Array(_));
        let mut refused: Vec<&mut Node> = self.nodes.iter_mut().collect();
        refused.retain_mut(is_refused);
        drop(last_rank);
        for node in &mut refused {
            node.wait_for_turn();
            node.send(&grant);
        }
        refused.retain_mut(is_refused);
        assert!(refused.is_empty(), "refused in its turn");

        work();

        let mut release = redis::cmd("EVALSHA");
        release.arg(&self.release_digest).arg(2).arg(&self.key);
        release.arg(format!("{}:queue", self.key)).arg(&self.owner);
        self.nodes.iter_mut().for_each(|node| node.send(&release));
        self.nodes.iter_mut().for_each(|node| drop(node.reply()));
    }
}

impl Node {
    fn new(url: &str, channel: &str) -> Self {
        let client = redis::Client::open(url).expect("a URL");
        let [commands, mut messages] = [(); 2].map(|()| client.get_connection().expect("a server"));
        let subscribed = redis::cmd("SUBSCRIBE").arg(channel).exec(&mut messages);
        subscribed.expect("a subscription");
        let limited = messages.set_read_timeout(Some(Duration::from_secs(30)));
        limited.expect("a socket option");
        Node { commands, messages }
    }

    fn send(&mut self, command: &Cmd) {
        let sent = self
            .commands
            .send_packed_command(&command.get_packed_command());
        sent.expect("a live server");
    }

    fn reply(&mut self) -> Value {
        let reply = self.commands.recv_response().and_then(Value::extract_error);
        reply.expect("a reply")
    }

    fn wait_for_turn(&mut self) {
        loop {
            let message = self.messages.recv_response().expect("a turn");
            let message = redis::Msg::from_value(&message).expect("a message");
            if message.get_payload_bytes().starts_with(b"1 turn") {
                return;
            }
        }
    }
}

/// One of the library's scripts, with its includes resolved.
fn script(file: &str) -> String {
    let path = format!("{}/../src/store/redis/{file}", env!("CARGO_MANIFEST_DIR"));
    let text = std::fs::read_to_string(path).expect("a script of the library");
    let resolve = |line: &str| match line.trim().strip_prefix("-- include ") {
        Some(included) => script(included),
        None => line.to_owned(),
    };
    text.lines().map(resolve).collect::<Vec<_>>().join("\n")
}
