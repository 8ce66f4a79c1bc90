//! Tests of `Client::status`, `Client::list` and `Client::force_release`, on real servers.

mod force;
#[cfg(feature = "serde")]
mod json;
mod label;
mod list;
mod status;
