//! The metrics as a recorder of `metrics` 0.24 receives them.
//!
//! This is a second program, so that each version is tested while the other has no recorder, as in a service.

mod recorded;

use metrics as facade;
