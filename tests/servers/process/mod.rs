//! Tests that run a client in a separate process in order to kill, stop or fork it, and tests of the example programs.

mod blocked;
mod cache;
mod close;
#[cfg(feature = "postgres")]
mod examples;
mod fill;
#[cfg(feature = "postgres")]
mod first_lock;
mod forked;
mod growth;
mod killed;
mod limits;
mod no_runtime;
mod replicas;
pub mod services;
mod stopped;
