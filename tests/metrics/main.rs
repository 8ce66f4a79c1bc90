//! The metrics as a recorder of `metrics` 0.25 receives them, and the documents that name them.
//!
//! This is a test program of its own because a process has only one global recorder.

mod documents;
mod recorded;

use metrics_0_25 as facade;
