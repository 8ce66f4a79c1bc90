//! The public types. They send commands to the client's thread and await its replies; `lib.rs` re-exports them.

pub(crate) mod admin;
pub mod blocking;
pub(crate) mod client;
pub(crate) mod core;
pub(crate) mod guard;
pub(crate) mod lock;
pub(crate) mod ticket;
