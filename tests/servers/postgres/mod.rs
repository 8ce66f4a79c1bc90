//! Locks and fenced rows in a real PostgreSQL.

pub mod application;
mod check;
mod durability;
mod faults;
mod fence;
mod locks;
#[cfg(feature = "tls")]
mod logins;
mod poolers;
