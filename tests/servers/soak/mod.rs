//! Soak tests: a lock on five real servers under random faults, with a linearizability checker.
//!
//! Worker processes take one lock repeatedly. Meanwhile nodes are killed, paused, partitioned and restarted with or
//! without their data, and workers are killed and paused. Each worker records its calls and their results by the boot
//! clock, which all processes of a machine share. `linearizability.rs` then checks that history.
//!
//! A soak lasts a few seconds, or five minutes in the full tier. QUORUMLOCK_SOAK_SECONDS overrides that.
//! `scripts/soak HOURS --real` spends half of its time here.

mod checker_tests;
mod exclusive;
mod failover;
mod history;
mod linearizability;
mod nemesis;
mod search;
mod sets;
mod shared;
#[cfg(any(feature = "etcd", feature = "postgres", feature = "zookeeper"))]
mod stores;
mod worker;
