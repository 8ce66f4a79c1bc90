//! What many clients cost their nodes, in health and after a fault.

mod costs;
mod fleet;
mod reports;

fn main() {
    harness::run_parts(&[
        ("costs", costs::run),
        ("fleet", fleet::run),
        ("reports", reports::run),
    ]);
}
