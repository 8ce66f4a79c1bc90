//! Tests of `Client::check` on real servers: what it reports, and that it changes nothing.

mod common;
mod drift;
mod faults;
mod healthy;
mod latency;
mod read_only;
mod restart;
