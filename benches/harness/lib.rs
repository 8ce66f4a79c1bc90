//! The code that all benchmarks share. Each benchmark prints its tables for `docs/performance.md`, or for the page
//! beside it.
//!
//! ```text
//! library.rs   one interface to this checkout, the last release and rslock
//! bare.rs      the lower bound for free locks: hand-encoded commands from one thread
//! turns.rs     clients that take turns on one lock
//! rounds.rs    contenders in shuffled rounds, and the medians of their figures
//! measure.rs   CPU time and memory of this process, and the work of the nodes
//! table.rs     Markdown
//! chart.rs     SVG, shared with the simulation's plots
//! ```

pub mod bare;
pub mod chart;
pub mod library;
pub mod measure;
pub mod rounds;
pub mod table;
pub mod turns;

use std::process::{Command, Stdio};
use std::time::Duration;

pub const SECOND: Duration = Duration::from_secs(1);

/// A Tokio runtime with two worker threads, as in a small service.
pub fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .expect("a runtime")
}

/// Returns `full`, or `quick` in a run that only shows whether the benchmark works.
pub fn sized<T>(full: T, quick: T) -> T {
    if std::env::args().any(|argument| argument == "--quick") {
        quick
    } else {
        full
    }
}

/// Writes a plot for `docs/plots` into `target`. A quick run writes none, because its figures mean nothing.
pub fn save_plot(name: &str, chart: &chart::Chart) {
    if sized(true, false) {
        let path = format!("target/{name}.svg");
        std::fs::write(&path, chart.draw()).expect("the plot is written");
        println!("\nThe plot is in {path}.");
    }
}

/// The parts that the arguments name, or all of them. Ends the process if an argument is unknown.
pub fn chosen<T: Copy>(parts: &[(&str, T)]) -> Vec<T> {
    let names = Vec::from_iter(std::env::args().skip(1).filter(|name| name != "--quick"));
    if names.is_empty() {
        return parts.iter().map(|(_, part)| *part).collect();
    }
    let find = |name: &String| {
        let Some((_, part)) = parts.iter().find(|(known, _)| known == name) else {
            let known = Vec::from_iter(parts.iter().map(|(known, _)| *known));
            eprintln!("no such part: {name}. The parts are {}.", known.join(", "));
            std::process::exit(2);
        };
        *part
    };
    names.iter().map(find).collect()
}

/// Runs the [`chosen`] parts in order, each in a process of its own, so that none reuses memory that another has freed.
pub fn run_parts(parts: &[(&str, fn())]) {
    let named = Vec::from_iter(parts.iter().map(|part| (part.0, part)));
    let chosen = chosen(&named);
    if let [(_, run)] = chosen[..] {
        return run();
    }
    for (name, _) in chosen {
        let status = Command::new(std::env::current_exe().expect("this program"))
            .arg(name)
            .args(sized(None, Some("--quick")))
            .stdin(Stdio::null())
            .status();
        assert!(status.expect("a process").success(), "{name} failed");
    }
}
