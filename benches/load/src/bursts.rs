//! Many calls at once, on connections that have been idle.

use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::library::{Library, TIMEOUT, TTL, lost, p99_and_failures};
use crate::network::{FAST, Network};

const CALLS: usize = 1_000;
const PAUSE: Duration = Duration::from_secs(2);

pub async fn compare(network: &Network) {
    let title =
        format!("Bursts of {CALLS} calls, each after a pause, while quorumlock holds five locks.");
    crate::table(
        &title,
        "round trip ms | Mbit/s | wait | library | calls | p99 ms | failed | locks lost",
    );
    for (round_trip, megabits, wait, bursts) in [(120, FAST, Duration::ZERO, 8), (20, 1, TTL, 1)] {
        if megabits < FAST && matches!(network, Network::Proxies) {
            println!("| {round_trip} | {megabits} | not measured: a proxy limits no bandwidth |");
            continue;
        }
        for library in Library::ALL {
            let nodes = network.nodes(3);
            nodes.route(round_trip, megabits);
            let client = library.connect(&nodes.urls, TIMEOUT).await;
            let (held, mut results) = (client.hold_many(5).await, Vec::new());
            for _ in 0..bursts {
                sleep(PAUSE).await;
                let calls = vec![client.clone(); CALLS]
                    .into_iter()
                    .map(|client| async move { client.pair(wait).await });
                results.extend(calls.collect::<JoinSet<_>>().join_all().await);
            }
            // A lock whose extensions are stuck behind the burst is lost only when it expires.
            sleep(wait).await;
            let (calls, cells, lost) = (results.len(), p99_and_failures(&results), lost(&held));
            println!(
                "| {round_trip} | {megabits} | {wait:?} | {library:?} | {calls} | {cells} | {lost} |"
            );
        }
    }
}
