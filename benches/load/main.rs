//! One busy client: distant nodes, nodes that become slower, bursts of calls, and many held locks.

mod bursts;
mod held;
mod latency;
mod network;
mod rates;

use network::Network;

fn main() {
    harness::run_parts(&[
        ("distant", || on_network(rates::at_a_distance)),
        ("bursts", || on_network(bursts::compare)),
        ("slowdown", || on_network(rates::through_a_slowdown)),
        ("latency", latency::sweep),
        ("held", held::compare),
    ]);
}

fn on_network(part: impl AsyncFnOnce(&Network)) {
    let network = Network::start();
    harness::runtime().block_on(part(&network));
}
