//! Prints each case's verdict, and the summary as a Markdown table.

use std::collections::BTreeMap;

use crate::case::{Case, Fault};
use crate::rules::{Breaches, SURVIVABLE};
use crate::score::Score;
use crate::trial::Verdict;

const COLUMNS: [&str; 6] = [
    "second holders",
    "lost locks",
    "failed calls",
    "free but `Contended`",
    "recovery, s",
    "connections",
];

fn cells(scores: [Score; 3]) -> [String; 6] {
    let count =
        |figure: fn(Score) -> usize| scores.map(|score| figure(score).to_string()).join(" / ");
    [
        count(|score| score.second_holders),
        count(|score| score.lost_locks),
        count(|score| score.failed_calls),
        // rslock has one error for a held lock and for an outage.
        format!(
            "{} / {} / –",
            scores[0].false_refusals, scores[1].false_refusals
        ),
        scores
            .map(|score| format!("{:.1}", score.recovery))
            .join(" / "),
        count(|score| score.connections),
    ]
}

pub fn print_case(case: &Case, verdict: &Verdict, verbose: bool) {
    let status = if verdict.breaches.is_empty() {
        "ok"
    } else {
        "FAILED"
    };
    println!(
        "{status} {}: repaired at {:.2} s",
        case.name, verdict.seconds
    );
    let figures = COLUMNS
        .iter()
        .zip(cells(verdict.scores))
        .map(|(name, cell)| format!("{name} {cell}"));
    println!("  {}", Vec::from_iter(figures).join("; "));
    if let Some(sign) = &verdict.disturbance {
        println!("  the machine was busy: {sign}");
    }
    if case.wait_for_votes() > 0.0 {
        println!(
            "  a majority has votes at {:.2} s",
            verdict.seconds + case.wait_for_votes()
        );
    }
    for (rule, evidence) in &verdict.breaches {
        println!("  {rule} ({})", evidence.len());
        for (index, line) in evidence.iter().enumerate() {
            if verbose || index < 2 || index + 1 == evidence.len() {
                println!("    {line}");
            }
        }
    }
    for (rule, evidence) in &verdict.released_breaches {
        println!("  the release: {rule} ({})", evidence.len());
    }
    if verbose {
        println!("  all calls:\n    {}", verdict.calls.join("\n    "));
    }
}

/// The position and the title of the case's row in the summary.
fn row(case: &Case) -> (u8, &'static str) {
    match case.fault {
        Fault::Healthy => (0, "none"),
        _ if !case.hits_majority() => (1, "a minority fails"),
        _ if case.wait_for_votes() > 0.0 => (4, "a majority of several nodes restarts"),
        Fault::Wipe => (5, "the only node loses its data"),
        fault if fault.needs_replica() => (6, "a failover behind one address"),
        _ if case.seconds <= SURVIVABLE => (2, "a majority is away for up to 5.5 s"),
        _ => (3, "a majority is away for up to 30 s"),
    }
}

pub fn print_summary(results: &[(&Case, Verdict)]) {
    let mut rows = BTreeMap::<_, Vec<_>>::new();
    for (case, verdict) in results {
        rows.entry(row(case))
            .or_default()
            .push((case, verdict.scores));
    }
    println!(
        "\n| fault (cases) | {} | rslock does better |",
        COLUMNS.join(" | ")
    );
    println!("{}|", "|---".repeat(COLUMNS.len() + 2));
    for ((_, title), cases) in rows {
        let total = |library: usize| {
            cases
                .iter()
                .map(|(_, scores)| scores[library])
                .fold(Score::default(), Score::merge)
        };
        let behind = cases.iter().filter_map(|(case, [today, _, rslock])| {
            let worse = today.worse_than(rslock);
            (!worse.is_empty()).then(|| format!("`{}`: {}", case.name, worse.join(", ")))
        });
        let figures = cells(std::array::from_fn(total)).join(" | ");
        println!(
            "| {title} ({}) | {figures} | {} |",
            cases.len(),
            Vec::from_iter(behind).join("; ")
        );
    }
    let broken = |of: fn(&Verdict) -> &Breaches| {
        results
            .iter()
            .filter(|(_, verdict)| !of(verdict).is_empty())
            .count()
    };
    println!(
        "\nOf {} cases, this checkout breaks a rule in {}, and the release in {}.",
        results.len(),
        broken(|verdict| &verdict.breaches),
        broken(|verdict| &verdict.released_breaches),
    );
}
