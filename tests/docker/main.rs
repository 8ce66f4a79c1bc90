//! `docker-compose.yml`, and networks of containers. The tests that need a Docker engine are ignored
//! by default, and `scripts/network` runs them.
#![cfg(unix)]

mod compose;
mod network;

mod containers;
mod workers;
// The containers run the `nightly_job` example, so the example's own modules are used to parse their output.
#[path = "../../examples/nightly_job/events.rs"]
#[allow(dead_code)]
mod events;
#[path = "../../examples/nightly_job/overlap_check.rs"]
#[allow(dead_code)]
mod overlap_check;
