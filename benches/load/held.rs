//! One client holds many locks: a node's work for those alone, and then the rate of other locks beside them.

use harness::library::{Library, TIMEOUT, TTL, lost};
use harness::measure::NodeWork;
use harness::rounds::{interleave, median, ratio};
use harness::table::{count, header, number};
use harness::{runtime, sized};
use support::{Cluster, running_fast};

use crate::rates::{self, RATE_COLUMNS, Rate};

#[derive(Clone, Copy)]
enum Clocks {
    Exact,
    /// Each gain of a node's clock visits every lease, so steady drift is the most work for the client.
    Fast,
}

/// The first case is the base of the ratios.
const CASES: [(Library, Clocks); 3] = [
    (Library::Released, Clocks::Exact),
    (Library::Today, Clocks::Exact),
    (Library::Today, Clocks::Fast),
];

struct Sample {
    /// In one second.
    work: NodeWork,
    rate: Rate,
    lost: usize,
}

/// Prints the medians of the rounds, but the sums of their failed calls and lost locks.
pub fn compare() {
    let held = sized(100_000, 1_000);
    let results = interleave(sized(5, 1), &CASES, |&(library, clocks), _| {
        runtime().block_on(measure(library, clocks, held))
    });
    header(
        &format!("on loopback, with {} locks", count(held)),
        &format!(
            "a node's commands a second | its CPU | {RATE_COLUMNS} | locks lost | rate relative to the first row"
        ),
    );
    let rates =
        |samples: &[Sample]| Vec::from_iter(samples.iter().map(|sample| sample.rate.per_second));
    for ((library, clocks), samples) in CASES.iter().zip(&results) {
        let middle = |figure: fn(&Sample) -> f64| number(median(samples.iter().map(figure)));
        let total = |figure: fn(&Sample) -> usize| count(samples.iter().map(figure).sum());
        let clocks = match clocks {
            Clocks::Exact => "",
            Clocks::Fast => ", with all nodes 5 % fast",
        };
        println!(
            "| {library}{clocks} | {} | {} % | {} | {} ms | {} | {} | {:.2} |",
            middle(|sample| sample.work.commands),
            middle(|sample| sample.work.cpu_millis / 10.0),
            middle(|sample| sample.rate.per_second),
            middle(|sample| sample.rate.p99_millis),
            total(|sample| sample.rate.failed),
            total(|sample| sample.lost),
            ratio(&rates(samples), &rates(&results[0])),
        );
    }
}

async fn measure(library: Library, clocks: Clocks, held: usize) -> Sample {
    let servers = Cluster::with(5, |_, server| match clocks {
        Clocks::Exact => server,
        Clocks::Fast => running_fast(server, 50_000),
    });
    let client = library.connect(&servers.urls(), TIMEOUT).await;
    let locks = client.hold_many(held).await;
    // A TTL is a whole number of the intervals between extensions.
    let (before, span) = (NodeWork::read(&servers), sized(TTL, TTL / 3));
    tokio::time::sleep(span).await;
    let work = NodeWork::read(&servers)
        .minus(before)
        .per(span.as_secs_f64());
    let rate = rates::measure(&client, 50).await;
    let lost = lost(&locks);
    // Its releases must not run during the next measurement.
    client.close().await;
    Sample { work, rate, lost }
}
