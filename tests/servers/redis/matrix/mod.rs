//! The fault matrix: each fault × one, two or three bad nodes of five × each phase of a lock's life.
//!
//! What each cell must come to is written by hand in `expected.rs`. Quick with a third of the cells,
//! so that each fault is met in each phase; `QUORUMLOCK_FULL=1` runs all. The rest: what a stepped
//! clock does to a holder and its rival, and a rolling restart of all nodes under load.

mod cell;
pub mod clock;
mod expected;
mod fault;
mod grid;
mod rolling;
mod site;
mod stepped;
