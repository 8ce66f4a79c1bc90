//! Many calls at once, on connections that have been idle, while quorumlock holds five locks.

use std::time::Duration;

use harness::library::{Library, TIMEOUT, TTL, lost, new_name};
use harness::table::{count, header};
use harness::{SECOND, sized};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::network::{FAST, Network};

pub async fn compare(network: &Network) {
    let calls = sized(1_000, 50);
    header(
        &format!("{} calls at once", count(calls)),
        &format!(
            "failed | the same, rslock with one attempt | held locks lost | failed and lost, {}",
            Library::Released
        ),
    );
    for (title, round_trip, megabits, wait, bursts) in [
        (
            "single tries at 120 ms",
            120,
            FAST,
            Duration::ZERO,
            sized(3, 1),
        ),
        (
            "with a `wait` of 10 s, at 20 ms and 1 Mbit/s",
            20,
            1,
            TTL,
            1,
        ),
    ] {
        if megabits < FAST && matches!(network, Network::Proxies) {
            println!("| {title} | not measured: a proxy limits no bandwidth | | | |");
            continue;
        }
        let run = async |library: Library| {
            let nodes = network.nodes(3);
            nodes.route(round_trip, megabits);
            let client = library.connect(&nodes.urls, TIMEOUT).await;
            let (held, mut failed) = (client.hold_many(5).await, 0);
            for _ in 0..bursts {
                sleep(2 * SECOND).await;
                let burst = vec![client.clone(); calls]
                    .into_iter()
                    .map(|client| async move { client.pair(&new_name(), wait).await });
                let results = JoinSet::from_iter(burst).join_all().await;
                failed += calls - results.iter().flatten().count();
            }
            // A lock whose extensions are stuck behind the burst is lost only when it expires.
            if !held.is_empty() {
                sleep(wait).await;
            }
            (count(failed), lost(&held))
        };
        let (failed, lost) = run(Library::Today).await;
        let (released_failed, released_lost) = run(Library::Released).await;
        let (theirs, _) = run(Library::Rslock).await;
        println!(
            "| {title} | {failed} of {} | {theirs} | {lost} | {released_failed}; {released_lost} |",
            count(calls * bursts)
        );
    }
}
