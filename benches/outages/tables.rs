//! The tables in Markdown. A figure is the total of a row's cases for one seed, or its range over several seeds.

use std::collections::BTreeMap;

use harness::table::{count, header, number};

use crate::case::{Case, Fault, Scene, Setting};
use crate::library::Library::{self, Rslock, Today};
use crate::rules::SURVIVABLE;
use crate::score::Score;
use crate::trial::Verdict;

pub type Run<'a> = (&'a Case, Verdict);

pub struct Column {
    pub title: &'static str,
    figure: fn(&Score) -> f64,
    format: fn(f64) -> String,
}

impl Column {
    const fn new(
        title: &'static str,
        figure: fn(&Score) -> f64,
        format: fn(f64) -> String,
    ) -> Self {
        Self {
            title,
            figure,
            format,
        }
    }

    /// The range of the scores' figures, or a dash if there is none.
    pub fn cell(&self, scores: &[Score]) -> String {
        let figures = scores
            .iter()
            .map(self.figure)
            .filter(|figure| !figure.is_nan());
        match [f64::min, f64::max].map(|pick| figures.clone().reduce(pick).map(self.format)) {
            [Some(low), Some(high)] if low != high => format!("{low}–{high}"),
            [only, _] => only.unwrap_or_else(|| "–".to_owned()),
        }
    }
}

fn whole(value: f64) -> String {
    count(value as usize)
}

fn tenths(value: f64) -> String {
    format!("{value:.1}")
}

fn optional(count: Option<usize>) -> f64 {
    count.map_or(f64::NAN, |count| count as f64)
}

/// The manual has the first [`PUBLISHED`] of them.
pub static COLUMNS: [Column; 6] = [
    SECOND_HOLDERS,
    Column::new("lost locks", |score| score.lost_locks as f64, whole),
    Column::new("failed calls", |score| score.failed_calls as f64, whole),
    Column::new("recovery, s", |score| score.recovery, tenths),
    Column::new(
        "free but `Contended`",
        |score| optional(score.false_refusals),
        whole,
    ),
    Column::new("connections", |score| optional(score.connections), whole),
];
const PUBLISHED: usize = 4;
const SECOND_HOLDERS: Column =
    Column::new("second holders", |score| score.second_holders as f64, whole);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Row {
    Healthy,
    Minority,
    Short,
    Long,
    Restart,
    CutOff,
    OnlyNode,
    Wipe,
    Failover,
    LateAddress,
    Clocks,
    Witnessed,
    Tuned,
}

impl Row {
    fn of(case: &Case) -> Self {
        match case.fault {
            Fault::Healthy => Self::Healthy,
            fault if fault.moves_clocks() => Self::Clocks,
            _ if case.route.has_witnesses() => Self::Witnessed,
            _ if case.setting != Setting::Default => Self::Tuned,
            _ if !case.stops_majority() => Self::Minority,
            _ if case.scene == Scene::CutOff => Self::CutOff,
            _ if case.wait_for_votes() > 0.0 && !case.has_one_address() => Self::Restart,
            Fault::Wipe => Self::Wipe,
            Fault::LateAddress => Self::LateAddress,
            fault if fault.needs_replica() => Self::Failover,
            fault if fault.restarts() => Self::OnlyNode,
            _ if case.seconds <= SURVIVABLE => Self::Short,
            _ => Self::Long,
        }
    }

    fn title(self) -> &'static str {
        match self {
            Self::Healthy => "none",
            Self::Minority => "a minority fails",
            Self::Short => "no majority for up to 5.5 s",
            Self::Long => "no majority for up to 30 s",
            Self::Restart => "a majority restarts",
            Self::CutOff => "a majority restarts empty, holders cut off",
            Self::OnlyNode => "the only node restarts with its data",
            Self::Wipe => "the only node restarts empty",
            Self::Failover => "a failover behind one address",
            Self::LateAddress => "the address follows a failover late",
            Self::Clocks => "the nodes' clocks step or drift",
            Self::Witnessed => "on Sentinel and Cluster",
            Self::Tuned => "restarts with other settings",
        }
    }
}

/// The library's total for each seed.
fn totals<'a>(runs: impl IntoIterator<Item = &'a Run<'a>>, library: Library) -> Vec<Score> {
    let mut totals = BTreeMap::<u64, Score>::new();
    for (case, verdict) in runs {
        if let Some(score) = verdict.scores[library as usize] {
            totals
                .entry(case.seed)
                .and_modify(|total| *total = total.merge(score))
                .or_insert(score);
        }
    }
    totals.into_values().collect()
}

fn print_table(
    runs: &[Run],
    libraries: &[Library],
    columns: &[Column],
    includes: fn(&Case) -> bool,
) {
    let mut rows = BTreeMap::<_, Vec<_>>::new();
    for run in runs.iter().filter(|(case, _)| includes(case)) {
        rows.entry(Row::of(run.0)).or_default().push(run);
    }
    let titles = Vec::from_iter(columns.iter().map(|column| column.title));
    header("fault (cases) | library", &titles.join(" | "));
    for (row, runs) in rows {
        let cases = runs
            .iter()
            .filter(|(case, _)| case.seed == runs[0].0.seed)
            .count();
        let mut title = Some(format!("{} ({cases}) ", row.title()));
        for &library in libraries {
            let totals = totals(runs.iter().copied(), library);
            if !totals.is_empty() {
                let cells = Vec::from_iter(columns.iter().map(|column| column.cell(&totals)));
                let title = title.take().unwrap_or_default();
                println!("| {title}| {} | {} |", library.name(), cells.join(" | "));
            }
        }
    }
}

pub fn print_outages(runs: &[Run]) {
    print_table(runs, &Library::ALL, &COLUMNS, |_| true);
    println!("\nFor benches/outages/RESULTS.md:");
    print_table(runs, &[Today, Rslock], &COLUMNS[..PUBLISHED], |case| {
        !matches!(Row::of(case), Row::Healthy | Row::Witnessed | Row::Tuned)
    });
}

/// Prints the price of a restart, from the cases of [`crate::case::restarts`].
pub fn print_restarts(runs: &[Run]) {
    let pause = |title| {
        Column::new(
            title,
            |score| score.first_grant,
            |seconds| tenths(seconds) + " s",
        )
    };
    let columns = [
        (Fault::Restart, pause("with data: no locks for")),
        (Fault::Restart, SECOND_HOLDERS),
        (Fault::Wipe, pause("empty: no locks for")),
        (Fault::Wipe, SECOND_HOLDERS),
        (
            Fault::Healthy,
            Column::new("commands", |score| score.load.commands, number),
        ),
        (
            Fault::Healthy,
            Column::new("new connections", |score| score.load.connections, tenths),
        ),
    ];
    header(
        "setting",
        &columns
            .each_ref()
            .map(|(_, column)| column.title)
            .join(" | "),
    );
    for (title, library, setting) in crate::case::RESTART_VARIANTS {
        let cells = columns.each_ref().map(|(fault, column)| {
            let runs = runs
                .iter()
                .filter(|(case, _)| case.fault == *fault && case.setting == setting);
            column.cell(&totals(runs, library))
        });
        println!("| {title} | {} |", cells.join(" | "));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cell_is_the_range_of_the_seeds_totals() {
        let [one, two] = [1, 2].map(crate::case::all);
        let runs = [(&one[0], 1), (&two[0], 9), (&one[1], 3), (&two[1], 0)]
            .map(|(case, second_holders)| (case, Verdict::with_second_holders(second_holders)));
        assert_eq!(SECOND_HOLDERS.cell(&totals(&runs, Today)), "4–9");
        assert_eq!(SECOND_HOLDERS.cell(&totals(&runs[..1], Today)), "1");
        assert_eq!(SECOND_HOLDERS.cell(&totals(&runs, Rslock)), "–");
    }
}
