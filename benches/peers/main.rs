//! Runs the same workloads on quorumlock and on other Redlock libraries, on the same five servers.
//!
//! ```text
//! contenders.rs  the libraries
//! scenario.rs    the workloads: starts workers, injects a fault, collects their reports
//! figures.rs     handovers and waits from the workers' measurements
//! process.rs     a worker as a child process with lines of JSON on its pipes
//! report.rs      the tables
//! retry.rs       a part of its own: calls with rslock's retry settings on a half-used lock
//! worker/        the worker of the Rust libraries; pottery's is in python/
//! ```

mod contenders;
mod figures;
mod process;
mod report;
mod retry;
mod scenario;
mod worker;

use harness::rounds::interleave;
use support::Cluster;

use report::Report;
use scenario::{SCENARIOS, Scenario, version};

#[derive(Clone, Copy, PartialEq)]
enum Part {
    Workers(Scenario),
    Retry,
}

fn main() -> Result<(), String> {
    if let [_, role, name] = &Vec::from_iter(std::env::args())[..]
        && role == "worker"
    {
        return worker::serve(name);
    }
    let mut parts = Vec::from(SCENARIOS.map(|(name, scenario)| (name, Part::Workers(scenario))));
    parts.push(("retry", Part::Retry));
    let parts = harness::chosen(&parts);
    let scenarios = Vec::from_iter(parts.iter().filter_map(|part| match part {
        Part::Workers(scenario) => Some(*scenario),
        Part::Retry => None,
    }));
    if !scenarios.is_empty() {
        compare_workers(scenarios)?;
    }
    if parts.contains(&Part::Retry) {
        retry::run();
    }
    Ok(())
}

fn compare_workers(scenarios: Vec<Scenario>) -> Result<(), String> {
    let (servers, mut present) = (Cluster::start(5), Vec::new());
    for contender in contenders::ALL {
        match version(&contender, &servers) {
            Ok(version) => {
                eprintln!("measuring {version}");
                present.push(contender);
            }
            Err(why) => eprintln!("{} is not measured: {why}", contender.name),
        }
    }
    let mut report = Report::default();
    for scenario in scenarios {
        let rounds = scenario.rounds(&contenders::ALL[0]);
        let results = interleave(rounds, &present, |contender, round| {
            (round < scenario.rounds(contender)).then(|| scenario.run(contender, &servers))
        });
        for (contender, rounds) in present.iter().zip(results) {
            let rounds: Result<_, _> = rounds.into_iter().flatten().collect();
            let rounds =
                rounds.map_err(|why| format!("{}, {scenario:?}: {why}", contender.name))?;
            report.add(scenario, contender, rounds);
        }
    }
    report.print(&present);
    Ok(())
}
