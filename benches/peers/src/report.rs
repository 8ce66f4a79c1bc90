//! Writes the medians over all rounds, and their ratios to quorumlock, as Markdown.
//!
//! A ratio is the median of the ratios within each round, so that a change in machine load during a run does not
//! distort it.

use std::{collections::HashMap, fmt::Write, time::Duration};

use crate::{
    contenders::ALL,
    figures::Figures,
    scenario::{SCENARIOS, Scenario},
};

/// The metadata of a run.
#[derive(Debug, Default)]
pub struct About {
    pub seed: u64,
    pub rounds: usize,
    pub quick: bool,
    pub cores: usize,
    pub load_before: String,
    pub load_after: String,
    pub server: String,
    pub date: String,
    pub took: Duration,
    pub versions: Vec<String>,
    pub left_out: Vec<&'static str>,
}

/// The result of each contender in each scenario, with one entry for each round.
#[derive(Debug, Default)]
pub struct Report(HashMap<(Scenario, &'static str), Vec<Result<Figures, String>>>);

impl Report {
    pub fn add(&mut self, scenario: Scenario, name: &'static str, seen: Result<Figures, String>) {
        self.0.entry((scenario, name)).or_default().push(seen);
    }

    /// The median over all rounds, or `None` if there is no measurement.
    pub fn median(&self, scenario: Scenario, name: &'static str, key: &str) -> Option<f64> {
        let turns = self.0.get(&(scenario, name))?;
        median(
            turns
                .iter()
                .flatten()
                .filter_map(|seen| seen.get(key).copied()),
        )
    }

    fn ratio(&self, scenario: Scenario, name: &'static str, key: &str) -> Option<f64> {
        let own = self.0.get(&(scenario, name))?;
        let first = self.0.get(&(scenario, ALL[0].name))?;
        let both = own.iter().zip(first).filter_map(|(own, first)| {
            let (own, first) = (own.as_ref().ok()?, first.as_ref().ok()?);
            Some(own.get(key)? / first.get(key)?)
        });
        median(both)
    }

    pub fn markdown(&self, about: &About) -> String {
        let mut text = about.head();
        for scenario in SCENARIOS {
            self.table(scenario, &mut text);
        }
        text.push_str(NOTES);
        text
    }

    fn table(&self, scenario: Scenario, text: &mut String) {
        let columns = scenario.columns();
        let titles = columns
            .iter()
            .map(|&(_, title, _, ratio)| format!("{title}{}", if ratio { " (ratio)" } else { "" }));
        let titles: Vec<String> = titles.collect();
        let rule = "---:|".repeat(columns.len());
        let _ = write!(
            text,
            "\n## {}\n\n| | {} |\n|---|{rule}\n",
            scenario.title(),
            titles.join(" | ")
        );
        let mut notes = String::new();
        for contender in ALL {
            let name = contender.name;
            let Some(turns) = self.0.get(&(scenario, name)) else {
                continue;
            };
            let cells = columns.iter().map(|&(key, _, decimals, with_ratio)| {
                let value = show(self.median(scenario, name, key), decimals);
                if with_ratio {
                    format!("{value} ({})", ratio_text(self.ratio(scenario, name, key)))
                } else {
                    value
                }
            });
            let cells: Vec<String> = cells.collect();
            let _ = writeln!(text, "| {name} | {} |", cells.join(" | "));
            for why in turns.iter().filter_map(|turn| turn.as_ref().err()) {
                let _ = writeln!(notes, "\n{name}: a turn came to nothing: {why}.");
            }
        }
        text.push_str(&notes);
    }
}

impl About {
    /// Whether the load average before the run was above half the number of cores.
    fn was_busy(&self) -> bool {
        let load = self.load_before.split(' ').next().map(str::parse::<f64>);
        matches!(load, Some(Ok(load)) if load > self.cores as f64 / 2.0)
    }

    fn head(&self) -> String {
        let mut text = String::from("# quorumlock beside its peers\n\n");
        let quick = if self.quick { " --quick" } else { "" };
        let _ = writeln!(
            text,
            "Written by `scripts/bench peers{quick}`, which takes about {} s; the same order again:\n\
             `QUORUMLOCK_BENCH_SEED={} scripts/bench peers{quick}`.\n",
            self.took.as_secs(),
            self.seed
        );
        let _ = writeln!(
            text,
            "{}; rounds in shuffled order: {}; seed {}; {} cores, load {} before and {} after.",
            self.date, self.rounds, self.seed, self.cores, self.load_before, self.load_after
        );
        if self.was_busy() {
            text.push_str(BUSY);
        }
        let _ = writeln!(text, "\n- Five of: {}", self.server);
        for version in &self.versions {
            let _ = writeln!(text, "- {version}");
        }
        for name in &self.left_out {
            let _ = writeln!(text, "- Not measured: {name}");
        }
        text
    }
}

const BUSY: &str = "
**The machine had other work to do when this began. Run it again on a quiet one before you make
anything of the figures.**
";

const NOTES: &str = "
## How to read it

Figures are medians over the rounds. A ratio in parentheses is to quorumlock, and is the median of the
ratios within each round. The load average includes this run. The tables of fresh keys have seven times
as many rounds as the others.

- Each library has its default settings. quorumlock issues fencing tokens and extends its locks,
  distributed-lock-redis extends its locks, and the others do neither. The TTL is 10 s where there is no default.
- Each measurement starts new processes, which connect, warm up and begin together. A caller requests
  the lock again as soon as it has released it.
- A *handover* passes the lock to another task or process. *Lies free* is the share of the time in
  which no task was in its critical section.
- *Refused* counts the calls that ended without the lock, and failed releases. The caller then tries again.
  distributed-lock-redis never waits, so its caller first pauses for up to 200 ms, as rslock and pottery do.
- *Longest wait* is a lower bound, because it includes waits that the end of the measurement cut off.
- *Gap* is the time from the end of one critical section to the start of the next, at handovers only.
  *Per task* and *per process* count acquisitions in one measurement.
- *Two holders* counts grants that came before the previous holder had left its critical section.
- *Calls* come from `INFO commandstats` and include the commands inside scripts. *Sent* counts the clients'
  commands in `MONITOR` on one node, in a separate measurement, because `MONITOR` slows the node down.
- One slow or hung node runs beside four healthy ones. *By healthy* divides the figure by that of the same
  process before the fault. It can be below 1, because four servers need less of the shared cores than five.
- Two libraries rarely hand the lock over, for reasons that their sources show. After a split vote,
  node-redlock keeps its keys until its ten retries are used up, and meanwhile treats them as another client's.
  distributed-lock-redis does not roll back a failed try, and releases only on the nodes whose grant it
  counted. Its other keys expire after 30 s.
";

fn show(value: Option<f64>, decimals: usize) -> String {
    value.map_or_else(|| "–".to_owned(), |value| format!("{value:.decimals$}"))
}

/// Formats a ratio with two or three significant digits, since more would be noise.
fn ratio_text(ratio: Option<f64>) -> String {
    let Some(ratio) = ratio else {
        return "–".to_owned();
    };
    let digits = match ratio {
        ratio if ratio >= 100.0 => 0,
        ratio if ratio >= 10.0 => 1,
        ratio if ratio >= 0.1 || ratio == 0.0 => 2,
        ratio if ratio >= 0.01 => 3,
        ratio if ratio >= 0.001 => 4,
        _ => 5,
    };
    format!("{ratio:.digits$}×")
}

fn median(values: impl Iterator<Item = f64>) -> Option<f64> {
    let mut values: Vec<f64> = values.filter(|value| value.is_finite()).collect();
    values.sort_unstable_by(f64::total_cmp);
    match values.len() {
        0 => None,
        count if count % 2 == 1 => Some(values[count / 2]),
        count => Some(f64::midpoint(values[count / 2 - 1], values[count / 2])),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ratio_is_taken_within_each_round() {
        let mut report = Report::default();
        for (ours, theirs) in [(10.0, 20.0), (100.0, 300.0), (1.0, 4.0)] {
            let figures = |value| Ok(Figures::from([("p50", value)]));
            report.add(Scenario::Slow, ALL[0].name, figures(ours));
            report.add(Scenario::Slow, ALL[1].name, figures(theirs));
        }
        assert_eq!(
            report.median(Scenario::Slow, ALL[1].name, "p50"),
            Some(20.0)
        );
        assert_eq!(report.ratio(Scenario::Slow, ALL[1].name, "p50"), Some(3.0));
    }

    #[test]
    fn failed_turn_is_reported_and_not_counted() {
        let mut report = Report::default();
        report.add(Scenario::Hung, ALL[1].name, Err("no answer".to_owned()));
        assert_eq!(report.median(Scenario::Hung, ALL[1].name, "p50"), None);
        let text = report.markdown(&About::default());
        let told = format!("{}: a turn came to nothing: no answer.", ALL[1].name);
        assert!(text.contains(&told), "{text}");
    }

    #[test]
    fn busy_machine_adds_a_warning() {
        let about = |load: &str| About {
            load_before: load.to_owned(),
            cores: 2,
            ..About::default()
        };
        assert!(about("1.20 3.00 3.00").head().contains("other work"));
        assert!(!about("0.80 3.00 3.00").head().contains("other work"));
        assert!(!about("–").head().contains("other work"));
    }
}
