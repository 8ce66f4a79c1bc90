//! Counts, on a real server, the commands that a waiting client's periodic check of the queue executes.

use quorumlock::testing::bare::script_text;
use support::{Probe, Server};

const LOCK: &str = "q:{a}";
const INTENT: &str = "q:{a}:wish";
const LONG: &str = "10000000";

fn member(client: u64) -> String {
    format!("q:client:{client:016x}")
}

/// Runs the acquire script once for each of `count` readers, and asserts that each reader is queued.
fn ask(probe: &mut Probe, count: u64) {
    let (readers, queue) = ("q:{a}:readers", "q:{a}:queue");
    let keys = ["6", LOCK, readers, INTENT, "q:{1}:t", readers, queue];
    for client in 0..count {
        let (owner, member) = (format!("abcdef0151e0e1{client:026x}"), member(client));
        let rank = (2 * client + 1).to_string();
        let arguments = [&owner, LONG, "join", "0", &member, &rank, LONG];
        let script = ["EVAL", script_text("QueueShare")];
        let reply = probe.command(&[&script[..], &keys, &arguments].concat());
        assert_eq!(reply.items().map(<[_]>::len), Some(4), "{reply:?}");
    }
}

fn commands_per_check(count: u64, holder: &str) -> u64 {
    let server = Server::start();
    let (mut probe, mut listener) = (server.probe(), server.probe());
    for client in 0..count {
        listener.command(&["SUBSCRIBE", &member(client)]);
    }
    probe.command(&["SET", LOCK, holder, "PX", LONG]);
    probe.command(&["SET", INTENT, &"ffffffff".repeat(5), "PX", LONG]);
    ask(&mut probe, count);
    probe.command(&["CONFIG", "RESETSTAT"]);
    ask(&mut probe, count);
    let commands = &probe.info("stats")["total_commands_processed"];
    commands.parse::<u64>().unwrap() / count
}

/// A waiting reader's check must not scan the whole queue for a writer, so its cost must not grow with the queue. In
/// the first case a writer holds the lock. In the second, readers hold it, and a writer outside the queue blocks new
/// readers.
#[test]
fn waiting_reader_costs_the_same_in_a_long_queue() {
    for holder in ["ab".repeat(20), "00".repeat(20)] {
        let [few, many] = [20, 200].map(|count| commands_per_check(count, &holder));
        assert!(many <= few + 1 && many < 25, "{few} and {many} commands");
    }
}
