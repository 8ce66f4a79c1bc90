//! The loads of real services on Redis, with rslock, the last release and today's library.

mod bursts;
mod costs;
mod library;
mod network;
mod rates;

use network::Network;

const PARTS: [&str; 5] = ["costs", "loopback", "distant", "bursts", "held"];

fn main() {
    let chosen = std::env::var("QUORUMLOCK_BENCH_PART").unwrap_or_else(|_| PARTS.join(","));
    assert!(
        chosen.split(',').all(|part| PARTS.contains(&part)),
        "QUORUMLOCK_BENCH_PART must list some of {PARTS:?}"
    );
    let network = Network::start(std::env::args().any(|word| word == "delay"));
    support::bench::runtime().block_on(async {
        for part in chosen.split(',') {
            match part {
                "costs" => costs::compare().await,
                "loopback" => rates::on_loopback().await,
                "distant" => rates::at_a_distance(&network).await,
                "bursts" => bursts::compare(&network).await,
                _ => rates::beside_held_locks(&network).await,
            }
        }
    });
}

/// Begins a Markdown table. `columns` are separated by bars.
fn table(title: &str, columns: &str) {
    let rule = "---|".repeat(columns.split('|').count());
    println!("\n{title}\n\n| {columns} |\n|{rule}");
}
