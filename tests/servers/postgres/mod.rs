//! Locks and fenced rows in a real PostgreSQL.

mod durability;
mod faults;
mod fence;
mod locks;
mod poolers;
