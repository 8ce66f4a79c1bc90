//! The JSON forms, where they are not those of the fields.

use std::time::Duration;

use serde::ser::SerializeMap;
use serde::{Serialize, Serializer};

use crate::proto::NodeState;
pub(super) use crate::proto::json::millis;

/// `{"resource": "é", "resource_hex": "c3a9"}`; the former is null where the bytes are no text.
pub(super) fn resource<S: Serializer>(bytes: &[u8], to: S) -> Result<S::Ok, S::Error> {
    name(["resource", "resource_hex"], bytes, to)
}

/// As [`resource`].
pub(super) fn prefix<S: Serializer>(bytes: &[u8], to: S) -> Result<S::Ok, S::Error> {
    name(["prefix", "prefix_hex"], bytes, to)
}

fn name<S: Serializer>(keys: [&str; 2], bytes: &[u8], to: S) -> Result<S::Ok, S::Error> {
    let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    let mut map = to.serialize_map(Some(2))?;
    map.serialize_entry(keys[0], &std::str::from_utf8(bytes).ok())?;
    map.serialize_entry(keys[1], &hex)?;
    map.end()
}

pub(super) fn micros<S: Serializer>(span: &Option<Duration>, to: S) -> Result<S::Ok, S::Error> {
    span.map(|span| span.as_micros() as u64).serialize(to)
}

/// In one word.
pub(super) fn state<S: Serializer>(state: &NodeState, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_str(state.word())
}
