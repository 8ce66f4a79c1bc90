//! The cost of waiting as the number of waiters grows, in one table with the target for each figure.
//!
//! Each section runs in a process of its own, so that none reuses memory that another has freed.
//!
//! ```text
//! cargo bench --bench waiting
//! cargo bench --bench waiting -- handovers tries
//! QUORUMLOCK_BENCH_SECONDS=10 cargo bench --bench waiting
//! ```

mod bare;
mod crowds;
mod handovers;
mod idle;
mod memory;
mod tries;

use std::fmt::Display;
use std::process::{Command, Stdio};

use support::bench::{Servers, is_measured, load_average};

const NODES: usize = 5;

/// The environment variable that tells a child process which section to run.
const SECTION: &str = "QUORUMLOCK_BENCH_SECTION";

/// The prefix of those lines of a section's output that belong in the final table.
const ROW: &str = "row ";

/// A section's name, and the function that runs it with the URLs of the nodes.
type Section = (&'static str, fn(&[String]));

const SECTIONS: [Section; 6] = [
    ("handovers", handovers::run),
    ("tries", tries::run),
    ("semaphore", crowds::semaphore),
    ("growth", crowds::growth),
    ("idle", idle::run),
    ("memory", memory::run),
];

fn main() {
    if let Ok(name) = std::env::var(SECTION) {
        let (_, run) = SECTIONS.iter().find(|it| it.0 == name).expect("a section");
        raise_file_limit();
        let servers = Servers::start(NODES);
        return run(&servers.urls());
    }
    let chosen: Vec<String> = std::env::args().collect();
    let is_chosen = |name: &&str| chosen.iter().any(|it| it == name);
    let names = SECTIONS.map(|(name, _)| name);
    let all = !names.iter().any(is_chosen);
    let (load, mut table) = (load_average(), String::new());
    for name in names.iter().filter(|name| all || is_chosen(name)) {
        let output = Command::new(std::env::current_exe().expect("this program"))
            .args(is_measured().then_some("--bench"))
            .env(SECTION, name)
            .stderr(Stdio::inherit())
            .output()
            .expect("a child process");
        assert!(output.status.success(), "the section {name} failed");
        for line in String::from_utf8_lossy(&output.stdout).lines() {
            match line.strip_prefix(ROW) {
                Some(row) => table.extend([row, "\n"]),
                None => println!("{line}"),
            }
        }
    }
    println!("| | measured | aim |\n|---|---:|---|\n{table}");
    println!("load {load} → {}", load_average());
}

/// Adds a row to the final table.
fn row(what: impl Display, measured: impl Display, aim: &str) {
    println!("{ROW}| {what} | {measured} | {aim} |");
}

/// Raises the limit on file descriptors, because a thousand clients need more than the usual 1,024.
fn raise_file_limit() {
    let mut limit = libc::rlimit {
        rlim_cur: 0,
        rlim_max: 0,
    };
    // SAFETY: both calls access nothing but `limit`.
    unsafe {
        libc::getrlimit(libc::RLIMIT_NOFILE, &raw mut limit);
        limit.rlim_cur = limit.rlim_cur.max(limit.rlim_max.min(16_384));
        libc::setrlimit(libc::RLIMIT_NOFILE, &raw const limit);
    }
}
