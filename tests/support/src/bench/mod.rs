//! Shared benchmark code: servers, a plain redis-rs baseline, and rounds that let
//! several contenders take turns so that only ratios measured side by side are printed.
//!
//! ```text
//! bare.rs      the lower bound: the same commands, hand-encoded, from one thread
//! raw.rs       the baseline: the same commands through plain redis-rs
//! product.rs   the library, as a contender
//! measure.rs   CPU time, load, seed, quantiles
//! rounds.rs    contenders in short slices, in shuffled order
//! report.rs    medians and ratios of those slices, as a table
//! ```

mod bare;
mod measure;
mod product;
mod raw;
mod report;
mod rounds;

pub use crate::{Cluster as Servers, Proxy};
pub use bare::bare_pair;
pub use measure::{
    cpu_time, is_measured, load_average, peak_resident, quantile, resident, seed, setting,
};
pub use product::{PATIENT_TIMEOUT, acquire, client, pair, patient_client, plain};
pub use quorumlock as today;
pub use raw::{RawFloor, raw_pair};
pub use report::Report;
pub use rounds::{Contender, Plan, interleave};

/// A tokio runtime with two worker threads, as in a small service.
///
/// # Panics
/// If the threads cannot be spawned.
pub fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .expect("a runtime")
}

/// Runs the benchmark of each store, or only of the store whose name is in `QUORUMLOCK_BENCH_STORE`.
///
/// # Panics
/// If that variable names none of `stores`.
pub fn run_chosen_stores(stores: &[(&str, fn())]) {
    let chosen = std::env::var("QUORUMLOCK_BENCH_STORE").ok();
    let is_chosen = |name: &str| chosen.as_deref().is_none_or(|chosen| chosen == name);
    let runs: Vec<_> = stores.iter().filter(|(name, _)| is_chosen(name)).collect();
    assert!(!runs.is_empty(), "QUORUMLOCK_BENCH_STORE names no store");
    runs.iter().for_each(|(_, run)| run());
}
