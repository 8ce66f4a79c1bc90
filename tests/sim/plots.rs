//! The plots of docs/plots, which show the effect of settings in simulated time.
//!
//! The worlds have fixed seeds, so the plots are the same on every machine. A change that alters them fails these
//! tests. `scripts/plots` redraws them for review.

#[path = "../../benches/harness/chart.rs"]
mod chart;
mod figures;

use std::path::Path;

use chart::Chart;

/// Asserts that the plot in docs/plots matches `chart`.
fn is_as_committed(name: &str, chart: &Chart) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("docs/plots/{name}.svg"));
    let drawn = chart.draw();
    if std::env::var_os("QUORUMLOCK_BLESS").is_some() {
        std::fs::write(&path, &drawn).expect("the plot is written");
    }
    let committed = std::fs::read_to_string(&path).expect("the plot");
    assert!(
        committed == drawn,
        "docs/plots/{name}.svg shows what the code does not do any more:\n{chart:#?}\nRun \
         scripts/plots, look at the plot, and at what its page in benches says of it"
    );
}

#[support::tier(full, "simulates hundreds of worlds")]
#[test]
fn plots_of_waiting_are_current() {
    let [time, requests] = figures::waiting();
    is_as_committed("waiting", &time);
    is_as_committed("requests", &requests);
}

#[support::tier(full, "simulates hundreds of worlds")]
#[test]
fn plot_of_node_timeout_is_current() {
    is_as_committed("node_timeout", &figures::node_timeout());
}
