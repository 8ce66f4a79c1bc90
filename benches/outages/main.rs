//! The outage scorecard: this checkout, the last release and rslock meet the same faults on real servers.
//!
//! `README.md` has the rules. Each case runs in a child process with a network namespace of its own.

mod case;
mod haproxy;
mod history;
mod inject;
mod jobs;
mod library;
mod load;
mod network;
mod paused;
mod peer;
mod report;
mod rules;
mod score;
mod site;
mod starvation;
mod tables;
mod trial;
mod workload;

use std::collections::BTreeSet;
use std::error::Error;
use std::num::NonZeroUsize;
use std::process::{Command, ExitCode, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use clap::Parser;

use crate::case::Case;
use crate::tables::Run;
use crate::trial::Verdict;

/// A case needs the most CPU while its clients connect, so the first cases start this far apart.
const STAGGER: Duration = Duration::from_secs(1);

/// Runs this checkout, the last release and rslock through outages.
///
/// Exit status: 0 all rules hold; 1 one is broken; 2 wrong usage, or a case has no verdict.
#[derive(Parser)]
#[command(bin_name = "scripts/bench outages")]
struct Options {
    /// Run only the cases whose names contain one of these
    filters: Vec<String>,
    /// Chooses when each fault begins and how long it lasts. With several, such as 1,2,3, the tables have ranges
    #[arg(long, default_value = "1", value_delimiter = ',')]
    seed: Vec<u64>,
    /// Measure the price of a restart under each setting, instead of the scorecard
    #[arg(long)]
    restarts: bool,
    /// Give this checkout a setting, while the rules stay as they are
    #[arg(long, value_name = "NAME=VALUE", value_parser = library::parse_setting)]
    set: Vec<(String, String)>,
    /// How many cases run side by side; with --restarts, all 15
    #[arg(long, default_value = "6", default_value_if("restarts", "true", "15"))]
    jobs: NonZeroUsize,
    /// Print the cases and their lengths, and run none
    #[arg(long)]
    list: bool,
    /// Print all evidence, and every call of this checkout
    #[arg(long)]
    verbose: bool,
    /// Run the named case in this process, and print its verdict as JSON
    #[arg(long, hide = true)]
    child: bool,
    /// Be the holder that is paused, or its successor
    #[arg(long, hide = true)]
    holder: bool,
}

fn main() -> ExitCode {
    let options = Options::parse();
    if options.holder {
        paused::hold().expect("a lock");
        return ExitCode::SUCCESS;
    }
    let table = if options.restarts {
        case::restarts
    } else {
        case::all
    };
    let seeds = BTreeSet::from_iter(options.seed.iter().copied());
    let mut cases = Vec::from_iter(seeds.into_iter().flat_map(table));
    for filter in &options.filters {
        if !cases.iter().any(|case| case.name.contains(filter)) {
            eprintln!("no case's name contains {filter:?}; --list shows them");
            return ExitCode::from(2);
        }
    }
    if !options.filters.is_empty() {
        cases.retain(|case| {
            options
                .filters
                .iter()
                .any(|filter| case.name.contains(filter))
        });
    }
    if options.list {
        for case in cases {
            println!("{:58} {:4.1} s", case.name, case.seconds);
        }
    } else if options.child {
        // The other threads would wait forever for one that has panicked. The servers end with this process.
        std::panic::set_hook(Box::new(|panic| {
            eprintln!("{panic}");
            std::process::exit(2);
        }));
        let case = cases
            .iter()
            .find(|case| options.filters.contains(&case.name));
        let verdict = trial::run(case.expect("a case's whole name"), &options.set);
        println!("{}", serde_json::json!(verdict));
    } else {
        return run_all(cases, &options);
    }
    ExitCode::SUCCESS
}

fn run_all(mut cases: Vec<Case>, options: &Options) -> ExitCode {
    println!(
        "Figures are this checkout / the release / rslock. Times count from the fault's start.\n"
    );
    let length = |case: &Case| case.seconds + case.wait_for_votes();
    cases.sort_by(|a, b| length(b).total_cmp(&length(a)));
    let mut results = run_cases(&Vec::from_iter(&cases), options.jobs.get(), options);
    let doubtful = Vec::from_iter(results.extract_if(.., |(_, verdict)| !verdict.is_final()));
    if !doubtful.is_empty() {
        println!("\nThese cases run again alone, and their verdicts are then final.\n");
    }
    for (case, earlier) in doubtful {
        for (case, mut verdict) in run_cases(&[case], 1, options) {
            verdict.keep_second_holders(&earlier);
            results.push((case, verdict));
        }
    }
    if options.restarts {
        tables::print_restarts(&results);
    } else {
        tables::print_outages(&results);
        report::print_summary(&results);
    }
    let missing = cases.len() - results.len();
    if missing > 0 {
        println!("Cases without a verdict: {missing}.");
    }
    if results
        .iter()
        .any(|(_, verdict)| !verdict.breaches.is_empty())
    {
        ExitCode::FAILURE
    } else if missing > 0 {
        ExitCode::from(2)
    } else {
        ExitCode::SUCCESS
    }
}

/// Runs `jobs` cases at a time, and prints each verdict. A case whose process fails has none.
fn run_cases<'a>(cases: &[&'a Case], jobs: usize, options: &Options) -> Vec<Run<'a>> {
    let next = &AtomicUsize::new(0);
    let mut results = Vec::new();
    thread::scope(|scope| {
        let (sender, finished) = mpsc::channel();
        for sender in std::iter::repeat_n(sender, jobs.min(cases.len())) {
            scope.spawn(move || {
                while let Some(&case) = cases.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let _ = sender.send((case, run_child(case, options)));
                }
            });
            thread::sleep(STAGGER);
        }
        for (case, result) in finished {
            match result {
                Ok(verdict) => {
                    report::print_case(case, &verdict, options.verbose);
                    results.push((case, verdict));
                }
                Err(error) => println!("NO VERDICT {}, seed {}: {error}", case.name, case.seed),
            }
        }
    });
    results
}

fn run_child(case: &Case, options: &Options) -> Result<Verdict, Box<dyn Error + Send + Sync>> {
    // The servers' files are in memory, because a busy disk would add stalls of its own.
    let directory = tempfile::tempdir_in("/dev/shm")?;
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["--child", "--seed", &case.seed.to_string(), &case.name]);
    command.args(options.restarts.then_some("--restarts"));
    command.args(
        options
            .set
            .iter()
            .map(|(name, value)| format!("--set={name}={value}")),
    );
    command
        .env("TMPDIR", directory.path())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    // redis-rs reads the system's certificates for each connection, which would hold up all clients of rslock.
    command
        .env("SSL_CERT_FILE", "/dev/null")
        .env_remove("SSL_CERT_DIR");
    let output = support::spawn_tied(command)?.wait_with_output()?;
    if !output.status.success() {
        return Err(format!(
            "{}: {}",
            output.status,
            String::from_utf8_lossy(&output.stderr).trim()
        )
        .into());
    }
    Ok(serde_json::from_slice(&output.stdout)?)
}
