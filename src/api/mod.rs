//! The public types. They send commands to the client's thread and await its replies; `lib.rs` re-exports them.

pub(crate) mod admin;
mod background;
pub mod blocking;
mod broadcast;
pub(crate) mod client;
pub(crate) mod core;
pub(crate) mod guard;
pub(crate) mod jobs;
pub(crate) mod lock;
mod overrides;
pub(crate) mod ready;
mod refusal;
mod retries;
pub(crate) mod ticket;
mod ticket_record;
