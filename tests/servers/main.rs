//! Tests that need real servers. They form one test binary, because each binary takes a long time to link.
//! `cargo test --all-features --test servers redis::wait` runs one module, and the full tier makes some tests run longer.
//!
//! `contract` is the suite that every store must pass, and each store has a module for its specific behaviour.
//! `process` kills, stops and forks clients, and `soak` checks long histories under random faults.

mod clock_steps;
mod connections;
mod contract;
#[cfg(feature = "etcd")]
mod etcd;
mod fail_open;
mod order;
#[cfg(feature = "postgres")]
mod postgres;
mod process;
mod redis;
mod refusals;
mod relay;
mod soak;
#[cfg(all(
    feature = "tls",
    feature = "etcd",
    feature = "postgres",
    feature = "zookeeper"
))]
mod tls;
#[cfg(feature = "zookeeper")]
mod zookeeper;
