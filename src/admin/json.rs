//! Serializers for fields whose JSON form differs from the derived one.

use std::time::{Duration, SystemTime};

use serde::ser::SerializeMap;
use serde::{Serialize, Serializer};

use crate::api::jobs::done_mark::since_epoch;
pub(super) use crate::proto::json::millis;

pub(super) fn elapsed<S: Serializer>(span: &Duration, to: S) -> Result<S::Ok, S::Error> {
    millis(&Some(*span), to)
}

/// Writes the milliseconds since 1970.
pub(super) fn time<S: Serializer>(time: &Option<SystemTime>, to: S) -> Result<S::Ok, S::Error> {
    time.map(since_epoch).serialize(to)
}

/// Writes `{"resource": "é", "resource_hex": "c3a9"}`. The first field is null if the bytes are not UTF-8.
pub(super) fn resource<S: Serializer>(bytes: &[u8], to: S) -> Result<S::Ok, S::Error> {
    name(["resource", "resource_hex"], bytes, to)
}

/// Like [`resource`], with the field names `prefix` and `prefix_hex`.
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
