//! The fastest practical client: one thread, blocking sockets and hand-encoded commands.

use std::{
    io::{BufRead, BufReader, Write},
    net::TcpStream,
    time::{Duration, Instant, UNIX_EPOCH},
};

/// The library's release script, without the part that looks for queued waiters.
const RELEASE: &str = include_str!("../../src/store/redis/release.lua");

/// The library's default TTL, in milliseconds.
const TTL: &str = "10000";

/// The number of registers, the keys in which nodes store the highest fencing token. All locks share them.
const REGISTERS: usize = 16_384;

/// A client that sends only Redlock's commands and a fencing token. All tasks run in lockstep: one write to each server
/// carries the commands of all tasks, and one thread reads all replies.
///
/// It is not a usable lock: it waits for every server, has no timeouts, and rolls nothing back. It measures how much of
/// the cost of an acquire and release is due to the servers and the kernel.
pub struct Bare {
    servers: Vec<BufReader<TcpStream>>,
    release: String,
}

impl Bare {
    pub fn connect(urls: &[String]) -> Self {
        let connect = |url: &String| {
            let address = url.trim_start_matches("redis://").trim_end_matches('/');
            let stream = TcpStream::connect(address).expect("a server that we started");
            stream.set_nodelay(true).expect("a socket option");
            BufReader::with_capacity(1 << 16, stream)
        };
        let mut bare = Bare {
            servers: urls.iter().map(connect).collect(),
            release: String::new(),
        };
        bare.release = bare.load(RELEASE);
        bare
    }

    fn load(&mut self, script: &str) -> String {
        let mut out = Vec::new();
        pack(&mut out, &["SCRIPT", "LOAD", script]);
        let mut digest = String::new();
        for server in &mut self.servers {
            server.get_mut().write_all(&out).expect("a live server");
            digest = bulk(server);
        }
        digest
    }

    /// Acquires and releases for all tasks in lockstep until `end`. Returns the latencies and the number of failures.
    pub fn repeat(&mut self, tasks: usize, prefix: &str, end: Instant) -> (Vec<Duration>, usize) {
        let (mut latencies, mut failures, mut pass) = (Vec::new(), 0, 0);
        let quorum = self.servers.len() / 2 + 1;
        loop {
            let begin = Instant::now();
            let (mut grants, mut releases) = (Vec::new(), Vec::new());
            for task in 0..tasks {
                let (key, number) = (
                    format!("quorumlock:{{{prefix}:{task}:{pass}}}"),
                    pass * tasks + task,
                );
                self.ask(&mut grants, &mut releases, &key, number);
            }
            for (out, answers) in [(grants, 3), (releases, 1)] {
                let granted = self.round(&out, tasks, answers);
                failures += granted.iter().filter(|&&votes| votes < quorum).count();
            }
            let now = Instant::now();
            latencies.extend(std::iter::repeat_n(now - begin, tasks));
            pass += 1;
            if now >= end {
                return (latencies, failures);
            }
        }
    }

    fn ask(&self, grants: &mut Vec<u8>, releases: &mut Vec<u8>, key: &str, number: usize) {
        let owner = format!("{number:040x}");
        pack(grants, &["SET", key, &owner, "NX", "PX", TTL]);
        // Spread the locks over the registers, as the library's hashing of lock names does. The multiplier is odd,
        // so no two tasks of one pass share a register.
        let register = format!("quorumlock:{{{}}}:b", number * 7_919 % REGISTERS);
        let time = UNIX_EPOCH.elapsed().expect("a time after 1970");
        let proposal = time.as_micros().to_string();
        pack(grants, &["ZADD", &register, "GT", "CH", &proposal, "t"]);
        pack(grants, &["GETRANGE", key, "0", "40"]);
        pack(releases, &["EVALSHA", &self.release, "1", key, &owner]);
    }

    /// Writes `out` to each server and reads `answers` replies per task. Returns each task's number of votes.
    fn round(&mut self, out: &[u8], tasks: usize, answers: usize) -> Vec<usize> {
        for server in &mut self.servers {
            server.get_mut().write_all(out).expect("a live server");
        }
        let mut votes = vec![0; tasks];
        for server in &mut self.servers {
            for vote in &mut votes {
                let said = (0..answers).filter(|_| yes(server)).count();
                *vote += usize::from(said == answers);
            }
        }
        votes
    }
}

/// Appends a command.
fn pack(out: &mut Vec<u8>, words: &[&str]) {
    write!(out, "*{}\r\n", words.len()).expect("memory");
    for word in words {
        write!(out, "${}\r\n{word}\r\n", word.len()).expect("memory");
    }
}

fn line(server: &mut impl BufRead) -> String {
    let mut line = String::new();
    server.read_line(&mut line).expect("a live server");
    line
}

fn bulk(server: &mut impl BufRead) -> String {
    line(server);
    line(server).trim_end().to_owned()
}

/// Reads one reply, and returns whether it is `OK`, 1 or a non-null bulk string.
fn yes(server: &mut impl BufRead) -> bool {
    let answer = line(server);
    let text = answer.starts_with('$') && !answer.starts_with("$-");
    if text {
        line(server);
    }
    text || matches!(answer.trim_end(), "+OK" | ":1")
}
