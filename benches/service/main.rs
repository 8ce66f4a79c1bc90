//! A service with efficiency locks on five nodes: what an outage does to its requests, and what failing open and
//! awaiting a release cost.

mod outage;
mod rate;
mod release;

fn main() {
    harness::run_parts(&[
        ("outage", outage::run),
        ("slow", outage::run_slow),
        ("rate", rate::run),
        ("release", release::run),
    ]);
}
