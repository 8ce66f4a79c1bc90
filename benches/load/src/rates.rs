//! Tasks that acquire and release new names as fast as they can, on five nodes.

use std::time::{Duration, Instant};

use support::bench::{Contender, Plan, Servers, bare_pair, interleave, setting};
use tokio::task::JoinSet;

use crate::library::{Client, Library, TIMEOUT, TTL, lost, p99_and_failures};
use crate::network::{FAST, Network};

const SPAN: Duration = Duration::from_secs(8);

pub async fn on_loopback() {
    let (servers, mut contenders) = (Servers::start(5), Vec::new());
    for library in Library::ALL {
        let client = library.connect(&servers.urls(), TIMEOUT).await;
        contenders.push(Contender::new(&format!("{library:?}"), move |_| {
            let client = client.clone();
            async move { client.pair(TTL).await.is_some() }
        }));
    }
    contenders.push(bare_pair("bare client", &servers.urls(), true));
    for tasks in [1, 64] {
        let plan = Plan {
            tasks,
            rounds: setting("QUORUMLOCK_BENCH_ROUNDS", 61, 61),
            slice: Duration::from_millis(100),
        };
        println!("\n{}", interleave(plan, &contenders).await);
    }
}

/// The node timeouts are the defaults for TTLs of 10 s, 1 s and 3 s, and the manual's setting for five regions.
pub async fn at_a_distance(network: &Network) {
    crate::table(
        "500 tasks. The last ratio leaves out the first quarter of the time, which has the slow start.",
        "round trip ms | node_timeout ms | library | pairs/s | p99 ms | failed | ratio | steady ratio",
    );
    for (round_trip, timeout) in [(20, 500), (20, 50), (60, 150), (150, 500), (180, 750)] {
        let (nodes, mut first) = (network.nodes(5), None);
        nodes.route(round_trip, FAST);
        for library in Library::ALL {
            let client = library
                .connect(&nodes.urls, Duration::from_millis(timeout))
                .await;
            let ([rate, steady], cells) = measure(&client, 500).await;
            let first = first.get_or_insert((rate, steady));
            let (ratio, steady) = (rate / first.0, steady / first.1);
            println!(
                "| {round_trip} | {timeout} | {library:?} | {rate:.0} | {cells} | {ratio:.2} | {steady:.2} |"
            );
        }
    }
}

/// The first line after a change of the round trip includes the time to adapt.
pub async fn beside_held_locks(network: &Network) {
    crate::table(
        "50 tasks, while the client holds many locks.",
        "held | library | round trip ms | pairs/s | p99 ms | failed | locks lost",
    );
    for (count, round_trips) in [(20_000, &[150, 450, 450][..]), (100_000, &[0, 0])] {
        for library in [Library::Released, Library::Today] {
            let nodes = network.nodes(5);
            nodes.route(round_trips[0], FAST);
            let urls = if round_trips[0] == 0 {
                &nodes.servers.urls()
            } else {
                &nodes.urls
            };
            let client = library.connect(urls, TIMEOUT).await;
            let locks = client.hold_many(count).await;
            for &round_trip in round_trips {
                nodes.route(round_trip, FAST);
                let ([rate, _], cells) = measure(&client, 50).await;
                let (held, lost) = (locks.len(), lost(&locks));
                println!("| {held} | {library:?} | {round_trip} | {rate:.0} | {cells} | {lost} |");
            }
        }
    }
}

/// Returns the pairs a second, over all of the time and after its first quarter, and the cells of [`p99_and_failures`].
async fn measure(client: &Client, tasks: usize) -> ([f64; 2], String) {
    let (start, mut workers) = (Instant::now(), JoinSet::new());
    for client in vec![client.clone(); tasks] {
        workers.spawn(async move {
            let (mut results, mut marks) = (Vec::new(), Vec::new());
            for until in [SPAN / 4, SPAN] {
                while start.elapsed() < until {
                    results.push(client.pair(TTL).await);
                }
                marks.push((
                    results.iter().flatten().count() as f64,
                    start.elapsed().as_secs_f64(),
                ));
            }
            let ((early_pairs, early), (pairs, end)) = (marks[0], marks[1]);
            (
                results,
                [pairs / end, (pairs - early_pairs) / (end - early)],
            )
        });
    }
    let (results, rates): (Vec<_>, Vec<_>) = workers.join_all().await.into_iter().unzip();
    let sum = |which: usize| rates.iter().map(|rate| rate[which]).sum();
    ([sum(0), sum(1)], p99_and_failures(&results.concat()))
}
