//! The tables: all libraries for the manual, and the best peer in each case for the README.

use std::collections::HashMap;

use harness::rounds::{median, quantile};
use harness::table::{header, number};

use crate::contenders::{ALL, Contender, Language, RELEASED, RSLOCK};
use crate::figures::Figures;
use crate::scenario::Scenario::{self, Free, Hung, Pausing, Processes, Single, Slow, Tasks};

/// A scenario, and the key of one of its figures.
type Case = (Scenario, &'static str);

/// The scenario in which a given number of tasks take free locks.
type Tasked = fn(usize) -> Scenario;

const SIZES: &str = "1 task | 64 tasks | 1,000 tasks";

/// With fewer rounds, a quartile coincides with the median, and the ratio looks more certain than it is.
const ROUNDS_FOR_QUARTILES: usize = 5;

#[derive(Default)]
pub struct Report(HashMap<(Scenario, &'static str), Vec<Figures>>);

impl Report {
    pub fn add(&mut self, scenario: Scenario, contender: &Contender, rounds: Vec<Figures>) {
        for (key, what) in [("failed", "failed calls"), ("overlaps", "second holders")] {
            let count: f64 = rounds.iter().filter_map(|figures| figures.get(key)).sum();
            if count > 0.0 {
                eprintln!("{}, {scenario:?}: {count} {what}", contender.name);
            }
        }
        self.0.insert((scenario, contender.name), rounds);
    }

    pub fn print(&self, contenders: &[Contender]) {
        for (nodes, scenario) in [("five nodes", Free as Tasked), ("one node", Single)] {
            header(&format!("{nodes}: pairs a second"), SIZES);
            for Contender { name, .. } in contenders {
                let cells = [1, 64, 1_000].map(|tasks| self.cell((scenario(tasks), "rate"), name));
                println!("| {name} | {} |", cells.join(" | "));
            }
            self.print_ratios(scenario, contenders, RSLOCK);
            self.print_ratios(scenario, &contenders[..1], RELEASED);
        }
        self.print_profile(contenders);

        let columns = [
            ("8 tasks: handovers a second", (Tasks, "handovers")),
            ("8 processes: handovers a second", (Processes, "handovers")),
            ("their grants a second", (Processes, "holds")),
            ("their longest wait", (Processes, "longest")),
            ("a pair, one node 20 ms late", (Slow, "p50")),
            ("a pair, one node hung", (Hung, "p50")),
        ];
        header("library", &columns.map(|(title, _)| title).join(" | "));
        for contender in contenders
            .iter()
            .filter(|contender| Tasks.rounds(contender) > 0)
        {
            let cells = columns.map(|(_, case)| self.cell(case, contender.name));
            println!("| {} | {} |", contender.name, cells.join(" | "));
        }

        self.print_pausing_holders(contenders);
        self.print_best_peers(contenders);
    }

    fn print_ratios(&self, scenario: Tasked, contenders: &[Contender], other: &'static str) {
        header(&format!("relative to {other} (quartiles)"), SIZES);
        for Contender { name, .. } in contenders {
            let cells = [1, 64, 1_000].map(|tasks| {
                let case = (scenario(tasks), "rate");
                match self.ratios(case, name, other) {
                    [_, ratio, _] if ratio.is_nan() || *name == other => "–".to_owned(),
                    [_, ratio, _] if self.values(case, name).len() < ROUNDS_FOR_QUARTILES => {
                        format!("{ratio:.2}")
                    }
                    [low, ratio, high] => {
                        format!("{ratio:.2} ({low:.2}–{high:.2})")
                    }
                }
            });
            println!("| {name} | {} |", cells.join(" | "));
        }
    }

    fn print_profile(&self, contenders: &[Contender]) {
        header(
            "one pair of a lone task",
            "the client's CPU, µs | its context switches | the five nodes' CPU, µs",
        );
        // The threads of other languages' workers may have ended before their time is read.
        for Contender { name, .. } in contenders
            .iter()
            .filter(|contender| contender.language == Language::Rust)
        {
            let cells = ["client", "switches", "nodes"].map(|key| self.cell((Free(1), key), name));
            println!("| {name} | {} |", cells.join(" | "));
        }
    }

    fn print_pausing_holders(&self, contenders: &[Contender]) {
        let measured = contenders
            .iter()
            .filter(|contender| Pausing.rounds(contender) > 0);
        let names = Vec::from_iter(measured.map(|contender| contender.name));
        header(
            "workload",
            &format!("{} | quorumlock relative to rslock", names.join(" | ")),
        );
        let title = "8 processes that hold for 10 ms and pause for 30 ms: grants a second";
        let case = (Pausing, "holds");
        let [_, ratio, _] = self.ratios(case, ALL[0].name, RSLOCK);
        if !ratio.is_nan() {
            let cells = Vec::from_iter(names.iter().map(|&name| self.cell(case, name)));
            println!("| {title} | {} | {ratio:.2} |", cells.join(" | "));
        }
    }

    fn print_best_peers(&self, contenders: &[Contender]) {
        header("five local nodes | best peer", "its result | quorumlock");
        for (title, case) in [
            (
                "one lock, 8 processes: handovers a second",
                (Processes, "handovers"),
            ),
            ("the same: longest wait", (Processes, "longest")),
            (
                "the same: grants a second, also to the last holder",
                (Processes, "holds"),
            ),
            ("free locks a second, 64 tasks", (Free(64), "rate")),
            ("free locks a second, 1 task", (Free(1), "rate")),
            ("acquire and release with one node hung", (Hung, "p50")),
        ] {
            let sign = if is_time(case) { -1.0 } else { 1.0 };
            let peers = contenders.iter().filter(|contender| contender.is_peer());
            let best = peers
                .map(|peer| (peer.name, sign * median(self.values(case, peer.name))))
                .filter(|(_, merit)| !merit.is_nan())
                .max_by(|(_, one), (_, other)| one.total_cmp(other));
            if let Some((peer, _)) = best {
                let [theirs, own] = [peer, ALL[0].name].map(|name| self.cell(case, name));
                println!("| {title} | {peer} | {theirs} | {own} |");
            }
        }
    }

    fn values(&self, (scenario, key): Case, name: &'static str) -> Vec<f64> {
        let rounds = self.0.get(&(scenario, name)).into_iter().flatten();
        rounds.map(|figures| figures[key]).collect()
    }

    /// The quartiles of the ratios within each round.
    fn ratios(&self, case: Case, own: &'static str, other: &'static str) -> [f64; 3] {
        let rounds = self
            .values(case, own)
            .into_iter()
            .zip(self.values(case, other));
        let ratios = rounds.map(|(own, other)| own / other);
        [0.25, 0.5, 0.75].map(|share| quantile(ratios.clone(), share))
    }

    fn cell(&self, case: Case, name: &'static str) -> String {
        let value = median(self.values(case, name));
        number(value)
            + if is_time(case) && !value.is_nan() {
                " ms"
            } else {
                ""
            }
    }
}

fn is_time((_, key): Case) -> bool {
    matches!(key, "p50" | "longest")
}
