//! Runs the cells on several sites in parallel, and compares the results with the expected ones.

use std::sync::{Arc, Mutex};
use std::time::Instant;

use super::cell::{Cell, Failure};
use super::fault::{FAULTS, Fault, PHASES};
use super::site::Site;
use support::full;

/// How many sites run in parallel. A site is a set of five servers that runs one cell at a time.
const SITES: usize = 6;

/// Returns the cells to run: all of them in the full tier, and otherwise a third, which covers each pair of fault and
/// phase once.
fn cells() -> Vec<Cell> {
    let mut cells = Vec::new();
    for (row, fault) in FAULTS.into_iter().enumerate() {
        for (column, phase) in PHASES.into_iter().enumerate() {
            for bad in 1..=3 {
                if full() || (row + column + bad).is_multiple_of(3) {
                    cells.push(Cell { fault, bad, phase });
                }
            }
        }
    }
    cells
}

/// Runs cells from the shared list until it is empty. Returns the failed cells.
async fn work(cells: Arc<Mutex<Vec<Cell>>>) -> Vec<(Cell, Failure)> {
    let mut site = Site::start().await;
    let mut wrong = Vec::new();
    loop {
        let Some(cell) = cells.lock().expect("no panic in here").pop() else {
            return wrong;
        };
        let outcome = cell.run(&mut site).await;
        wrong.extend(outcome.err().map(|told| (cell, told)));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 12)]
async fn each_node_fault_in_each_lock_phase_has_its_expected_outcome() {
    let mut cells = cells();
    // Cells are popped from the end, so this starts the slowest ones first.
    cells.sort_by_key(|cell| cell.fault == Fault::Blackholed);
    let count = cells.len();
    let cells = Arc::new(Mutex::new(cells));
    let begin = Instant::now();
    let sites: Vec<_> = (0..SITES)
        .map(|_| tokio::spawn(work(Arc::clone(&cells))))
        .collect();
    let mut wrong = Vec::new();
    for site in sites {
        wrong.extend(site.await.expect("a site to its end"));
    }
    println!("fault matrix: {count} cells in {:.1?}", begin.elapsed());
    // A busy machine can miss a cell's time limits, so a slow cell is repeated once, alone. A wrong result is final,
    // because a race may show only once.
    let mut failures = Vec::new();
    for (cell, failure) in wrong {
        match failure {
            Failure::Slow(text) => {
                eprintln!("once more: {text}");
                failures.extend(cell.run(&mut Site::start().await).await.err());
            }
            Failure::Wrong(_) => failures.push(failure),
        }
    }
    let texts = failures.into_iter();
    let texts: Vec<_> = texts
        .map(|(Failure::Slow(text) | Failure::Wrong(text))| text)
        .collect();
    assert!(texts.is_empty(), "\n{}\n", texts.join("\n"));
}
