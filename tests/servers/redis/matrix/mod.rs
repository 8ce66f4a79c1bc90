//! The fault matrix: each fault × one, two or three bad nodes of five × each phase of a lock.
//!
//! The expected results are written by hand in `expected.rs`. By default a third of the cells run, covering each fault
//! in each phase; the full tier runs all. `stepped.rs` tests the effect of a clock step on a holder and its
//! rival, and `rolling.rs` a rolling restart under load.

mod cell;
mod expected;
mod fault;
mod grid;
mod rolling;
mod site;
mod stepped;
