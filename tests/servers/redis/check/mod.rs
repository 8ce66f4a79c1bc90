//! Tests of `Client::check` on real and in-memory nodes: what it reports, and that it changes nothing.

mod common;
mod drift;
mod faults;
mod healthy;
mod latency;
#[cfg(feature = "test-util")]
mod memory;
mod read_only;
