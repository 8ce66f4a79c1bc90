//! Runs random sequences of the wait queue's scripts on a real server and on the in-memory one, and compares them.

use std::time::{Duration, Instant};

use quorumlock::testing::bare::{Bare, Chance, script_text};
use support::{Probe, Reply, Server, encode, parse, pick};

const LOCK: &str = "q:{a}";
const READERS: &str = "q:{a}:readers";
const INTENT: &str = "q:{a}:wish";
const QUEUE: &str = "q:{a}:queue";
const REGISTER: &str = "q:{1}:t";
const LONG: &str = "10000000";

/// A script that gives all readers on the real server the same expiry, as they have on the in-memory server, whose
/// clock does not advance. Otherwise the real time between two joins would decide whether a reader's release shortens
/// the lock enough to notify a waiter.
const RENEW_READERS: &str = "
    local ends = redis.call('TIME')[1] * 1000 + 500 + ARGV[1]
    for _, reader in ipairs(redis.call('ZRANGE', KEYS[2], 0, -1)) do
      redis.call('ZADD', KEYS[2], string.format('%.0f', ends), reader)
    end
    redis.call('PEXPIRE', KEYS[1], ARGV[1])";

/// The name under which a client is stored in the queue.
fn member(client: u64) -> String {
    format!("q:client:{client:016x}")
}

/// The owner token of a client. The digits `51e0e1` announce that the owner's release wakes the queue. Client 5
/// imitates version 0.1.0, whose tokens lack them.
fn owner(client: u64) -> String {
    let mark = if client == 5 { "000001" } else { "51e0e1" };
    format!("abcdef01{mark}{client:026x}")
}

struct Pair {
    real: Probe,
    listener: Probe,
    memory: Bare,
}

impl Pair {
    fn listen(&mut self, channel: &str, listens: bool) {
        let command = if listens { "SUBSCRIBE" } else { "UNSUBSCRIBE" };
        self.listener.command(&[command, channel]);
        self.memory.listen(channel.as_bytes(), listens);
    }

    fn in_memory(&mut self, words: &[&str]) -> Reply {
        let out = self
            .memory
            .answer(&encode(words), Duration::from_secs(1_800_000_000));
        parse(&out).unwrap().unwrap().0
    }

    /// Runs a command on both servers, and compares its reply, the resulting state and the messages.
    ///
    /// Time does not advance on the in-memory server. To match that, the real server runs all commands in one
    /// transaction, which also extends the lock's key, so that a short reservation for a waiter does not expire.
    fn check(&mut self, words: &[&str]) {
        let commands: [&[&str]; 7] = [
            words,
            &["PTTL", LOCK],
            &["PEXPIRE", LOCK, LONG],
            &["GETRANGE", LOCK, "0", "40"],
            &["ZRANGE", QUEUE, "0", "-1", "WITHSCORES"],
            &["PTTL", QUEUE],
            &["PUBLISH", &member(0), "end"],
        ];
        self.real.command(&["MULTI"]);
        (self.real).command(&["EVAL", RENEW_READERS, "2", LOCK, READERS, LONG]);
        commands.iter().for_each(|it| drop(self.real.command(it)));
        let real = self.real.command(&["EXEC"]);
        let shown = [&words[..1], &words[2..]].concat();
        for (command, real) in commands.iter().zip(&real.items().unwrap()[1..]) {
            let memory = self.in_memory(command);
            assert_eq!(
                rounded(real),
                rounded(&memory),
                "{} after {shown:?}",
                command[0]
            );
        }
        let mut messages = &self.memory.take_messages()[..];
        while let Some((memory, length)) = parse(messages).unwrap() {
            let real = self
                .listener
                .receive(Instant::now() + Duration::from_secs(10));
            assert_eq!(real.unwrap(), memory, "{shown:?}");
            messages = &messages[length..];
        }
    }

    fn eval(&mut self, script: &str, keys: &[&str], arguments: &[&str]) {
        let count = keys.len().to_string();
        self.check(&[&["EVAL", script_text(script), &count], keys, arguments].concat());
    }

    fn step(&mut self, chance: &mut Chance, clients: u64, readers_in_50: u64) {
        let client = chance.below(clients);
        let (member, owner) = (member(client), owner(client));
        let reads = chance.below(50) < readers_in_50;
        let rank = (2 * (clients * chance.below(50) + client) + u64::from(reads)).to_string();
        let token = (1u64 << 50).to_string();
        let stalled = if chance.below(4) == 0 { "1" } else { "0" };
        let release_keys: &[&str] = if reads {
            &[LOCK, READERS, QUEUE]
        } else {
            &[LOCK, QUEUE]
        };
        match chance.below(20) {
            0..8 if reads => {
                let keys = [LOCK, READERS, INTENT, REGISTER, READERS, QUEUE];
                self.eval(
                    "QueueShare",
                    &keys,
                    &[&owner, LONG, "join", &token, stalled, &member, &rank, LONG],
                );
            }
            0..8 => {
                let keys = [LOCK, REGISTER, READERS, QUEUE];
                self.eval(
                    "QueueGrant",
                    &keys,
                    &[&owner, LONG, "1", &token, stalled, &member, &rank, LONG],
                );
            }
            8..10 => {
                let keys = ["q:{b}", LOCK, "q:{b}:queue", QUEUE];
                self.check(&["SET", "q:{b}", &owner, "PX", LONG]);
                self.eval("ReleaseBatch", &keys, &[&owner.repeat(2)]);
            }
            10..14 => self.eval("QueueRelease", release_keys, &[&owner]),
            14 => self.eval("Requeue", release_keys, &[&owner, &member, &rank, LONG]),
            15 => self.eval("Leave", &[LOCK, QUEUE], &[&member]),
            16 => self.eval("Leave", &[LOCK, QUEUE], &[""]),
            17 if chance.below(clients) >= 6 => {}
            17 => self.check(&["DEL", LOCK, INTENT]),
            18 if reads => self.check(&[
                "SET",
                INTENT,
                &format!("ffffffff{}", &owner[8..]),
                "PX",
                LONG,
            ]),
            _ => self.listen(LOCK, chance.below(3) == 0),
        }
    }
}

/// Formats a reply with its TTLs rounded, so that elapsed real time does not affect the comparison.
fn rounded(reply: &Reply) -> String {
    match (reply.int(), reply.items()) {
        (Some(left @ 50..=1_600), _) => format!("{} turns", (left + 99) / 100),
        (Some(9_000_000..=10_001_000), _) => "long".to_owned(),
        (_, Some(items)) => format!("{:?}", items.iter().map(rounded).collect::<Vec<_>>()),
        _ => format!("{reply:?}"),
    }
}

/// Runs `steps` random steps, with two thirds of the clients subscribed to their channels.
fn compare(clients: u64, readers_in_50: u64, steps: u32) {
    let server = Server::start();
    let mut pair = Pair {
        real: server.probe(),
        listener: server.probe(),
        memory: Bare::new(1, "memory", "7.0.15"),
    };
    (0..clients * 2 / 3).for_each(|client| pair.listen(&member(client), true));
    let mut chance = Chance::new(1);
    (0..steps).for_each(|_| pair.step(&mut chance, clients, readers_in_50));
}

#[test]
fn in_memory_queue_scripts_match_real_server() {
    compare(6, 20, pick(1_500, 50_000));
}

/// Uses a queue of up to 90 clients. The scripts read a long queue in pages, and treat clients beyond the first 16
/// differently.
#[test]
fn in_memory_long_reader_queue_matches_real_server() {
    compare(90, 48, pick(600, 20_000));
}
