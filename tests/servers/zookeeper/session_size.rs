//! The client limits the total size of a session's ephemeral znodes, because the server deletes all of them in one
//! transaction when the session closes.

use quorumlock::{AcquireError, Client, FaultKind, Guard};
use support::helpers::*;
use support::*;

use super::{PLENTY, proxies, through, urls};
use crate::contract::fixture::{TTL, kind};

/// A name whose path takes 42 kB, so that nine fill a session.
fn long_name(number: usize) -> String {
    format!("{}{number}", "é".repeat(7000))
}

/// For each session that has ephemeral znodes, the total length of their paths in the server's `dump` output.
fn session_sizes(server: &Zookeeper) -> Vec<usize> {
    let dump = server.ask(0, "dump").expect("a dump");
    let (_, nodes) = dump.split_once("ephemeral nodes dump").expect("a list");
    let paths = |session: &str| {
        let lines = session.lines().filter(|line| line.starts_with("\t/"));
        lines.map(str::len).sum()
    };
    let sizes = nodes.split("\n0x").map(paths);
    sizes.filter(|size| *size > 0).collect()
}

/// Takes locks until one is refused.
async fn fill(client: &Client) -> (Vec<Guard>, AcquireError) {
    let mut guards = Vec::new();
    loop {
        assert!(guards.len() < 100, "no bound");
        match client.lock(long_name(guards.len())).try_acquire().await {
            Ok(guard) => guards.push(guard),
            Err(error) => return (guards, error),
        }
    }
}

#[test]
fn session_size_and_count_are_bounded() {
    let server = Zookeeper::start_with(1, "4lw.commands.whitelist=*");
    let client = || open(patient(urls(&server.hosts()), 50 * TTL));
    let (client, operator) = (client(), client());
    block_on(async {
        let (mut guards, refusal) = fill(&client).await;
        assert_eq!(kind(&refusal), Some(FaultKind::OutOfMemory), "{refusal}");
        assert!(refusal.to_string().contains("sessions are full"));
        let sizes = session_sizes(&server);
        assert_eq!((guards.len(), sizes.len()), (72, 8));
        assert!(sizes.iter().all(|size| *size <= 512 << 10), "{sizes:?}");

        // Both a release and a forced release that this client has not seen must make room for a new lock.
        let released = guards.pop().expect("a lock").release().await;
        released.expect("it is held");
        let forced = operator.force_release(long_name(0)).await;
        let _ = forced.expect("it is held");
        for number in [100, 101] {
            let lock = client.lock(long_name(number)).wait(PLENTY);
            guards.push(lock.acquire().await.expect("there is room"));
        }
        for guard in &guards[1..] {
            guard.extend().await.expect("it is still held");
        }
    });
}

/// The ensemble must survive the expiry of a client's full sessions. In a single session these locks would take 3 MB,
/// and no server could read the transaction that closes it. The followers would then leave the ensemble, and no server
/// could load its log again.
#[support::tier(full, "waits for sessions to expire")]
#[test]
fn ensemble_restarts_after_full_sessions_expire() {
    let ensemble = Zookeeper::start(3);
    let proxies = proxies(&ensemble);
    let client = open(patient(through(&proxies), 20 * TTL));
    let rival = open(patient(urls(&ensemble.hosts()), 20 * TTL));
    let take = |number| rival.lock(long_name(number)).wait(3 * PLENTY);
    block_on(async {
        let (guards, _) = fill(&client).await;
        assert!(guards.len() > 60, "{} locks", guards.len());
        proxies.iter().for_each(Proxy::blackhole);
        for number in [0, guards.len() - 1] {
            let guard = take(number).acquire().await.expect("its session expires");
            guard.release().await.expect("it is held");
        }
        (0..3).for_each(|member| ensemble.kill(member));
        (0..3).for_each(|member| ensemble.restart(member));
        ensemble.await_members();
        drop(take(0).acquire().await.expect("the ensemble serves"));
    });
}
