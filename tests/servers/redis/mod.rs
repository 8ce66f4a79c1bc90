//! Locks on real Redis or Valkey servers.

mod advice;
mod blocking;
mod cancel;
mod check;
#[cfg(target_os = "linux")]
mod disconnect;
mod events;
mod extension_batches;
mod fence;
mod fencing;
mod in_memory_twin;
mod inspect;
mod loss;
mod matrix;
pub mod nodes;
mod permits;
mod plain_keys;
mod queue_twin;
mod release;
mod restricted;
mod shared_settings;
mod topology;
mod wait;
mod witnesses;
