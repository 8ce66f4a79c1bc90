//! Tasks that acquire and release new names as fast as they can, on five nodes.

use std::time::{Duration, Instant};

use harness::library::{Client, Library, TIMEOUT, TTL, lost, new_name};
use harness::rounds::quantile;
use harness::table::{count, header, number};
use harness::{SECOND, sized};
use tokio::task::JoinSet;

use crate::network::{FAST, Network};

/// The node timeouts are the defaults for TTLs of 10 s, 1 s and 3 s, and the manual's setting for five regions.
pub async fn at_a_distance(network: &Network) {
    header(
        "round trip | `node_timeout`",
        &format!(
            "pairs a second | relative to rslock | the same, after the first 2 s | failed | pairs and failed, {}",
            Library::Released
        ),
    );
    let routes = [(20, 500), (20, 50), (60, 150), (180, 750)];
    for &(round_trip, timeout) in sized(&routes[..], &routes[..1]) {
        let nodes = network.nodes(5);
        nodes.route(round_trip, FAST);
        let run = async |library: Library| {
            let client = library
                .connect(&nodes.urls, Duration::from_millis(timeout))
                .await;
            measure(&client, sized(500, 20)).await
        };
        let (theirs, own) = (run(Library::Rslock).await, run(Library::Today).await);
        let released = run(Library::Released).await;
        println!(
            "| {round_trip} ms | {timeout} ms | {} | {:.2} | {:.2} | {} | {}; {} |",
            number(own.per_second),
            own.per_second / theirs.per_second,
            own.steady / theirs.steady,
            own.failed,
            number(released.per_second),
            released.failed,
        );
    }
}

/// A client holds many locks while its round trip triples.
pub async fn through_a_slowdown(network: &Network) {
    header(
        "library | round trip",
        &format!("{RATE_COLUMNS} | locks lost"),
    );
    for library in [Library::Today, Library::Released] {
        let nodes = network.nodes(5);
        nodes.route(150, FAST);
        let client = library.connect(&nodes.urls, TIMEOUT).await;
        let locks = client.hold_many(sized(20_000, 200)).await;
        for (title, round_trip) in [
            ("150 ms", 150),
            ("then 450 ms, the first 6 s", 450),
            ("the next 6 s", 450),
        ] {
            nodes.route(round_trip, FAST);
            let cells = measure(&client, 50).await.cells();
            let (lost, held) = (count(lost(&locks)), count(locks.len()));
            println!("| {library} | {title} | {cells} | {lost} of {held} |");
        }
        // Its releases must not run during the next measurement.
        nodes.route(0, FAST);
        client.close().await;
    }
}

pub const RATE_COLUMNS: &str = "pairs a second | p99 of an acquire | failed";

pub struct Rate {
    pub per_second: f64,
    /// The pairs a second after the first third of the time, which has TCP's slow start.
    steady: f64,
    pub p99_millis: f64,
    pub failed: usize,
}

impl Rate {
    fn cells(&self) -> String {
        format!(
            "{} | {} ms | {}",
            number(self.per_second),
            number(self.p99_millis),
            self.failed
        )
    }
}

pub async fn measure(client: &Client, tasks: usize) -> Rate {
    let (start, span, mut workers) = (Instant::now(), SECOND * sized(6, 1), JoinSet::new());
    for client in vec![client.clone(); tasks] {
        workers.spawn(async move {
            let (mut results, mut marks) = (Vec::new(), Vec::new());
            for until in [span / 3, span] {
                while start.elapsed() < until {
                    results.push(client.pair(&new_name(), TTL).await);
                }
                marks.push((
                    results.iter().flatten().count() as f64,
                    start.elapsed().as_secs_f64(),
                ));
            }
            let ((early_pairs, early), (pairs, end)) = (marks[0], marks[1]);
            (
                results,
                (pairs / end, (pairs - early_pairs) / (end - early)),
            )
        });
    }
    let (results, rates): (Vec<_>, Vec<_>) = workers.join_all().await.into_iter().unzip();
    let results = results.concat();
    Rate {
        per_second: rates.iter().map(|(whole, _)| whole).sum(),
        steady: rates.iter().map(|(_, steady)| steady).sum(),
        p99_millis: 1e3 * quantile(results.iter().flatten().map(Duration::as_secs_f64), 0.99),
        failed: results.iter().filter(|result| result.is_none()).count(),
    }
}
