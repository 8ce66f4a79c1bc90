//! A service with efficiency locks on five nodes: what an outage does to its requests, and what failing open costs.

#[path = "../../tests/sim/plots/chart.rs"]
mod chart;
mod outage;
mod rate;

fn main() {
    harness::run_parts(&[("outage", outage::run), ("rate", rate::run)]);
}
