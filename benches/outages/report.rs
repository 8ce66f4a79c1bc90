//! Prints each case's verdict, and their sum.

use crate::case::Case;
use crate::rules::Breaches;
use crate::tables::{COLUMNS, Run};
use crate::trial::Verdict;

pub fn print_case(case: &Case, verdict: &Verdict, verbose: bool) {
    let status = if verdict.breaches.is_empty() {
        "ok"
    } else {
        "FAILED"
    };
    println!(
        "{status} {}, seed {}: repaired at {:.2} s",
        case.name, case.seed, verdict.seconds
    );
    let figures = COLUMNS.iter().map(|column| {
        let cells = verdict.scores.map(|score| column.cell(score.as_slice()));
        format!("{} {}", column.title, cells.join(" / "))
    });
    println!("  {}", Vec::from_iter(figures).join("; "));
    if let [Some(today), _, Some(rslock)] = &verdict.scores {
        for figure in today.worse_than(rslock, case) {
            println!("  rslock does better: {figure}");
        }
    }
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

pub fn print_summary(results: &[Run]) {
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
