//! Custom JSON serialization, for types whose JSON form differs from their fields.

use std::time::Duration;

use serde::ser::SerializeStruct;
use serde::{Serialize, Serializer};

use super::{Fault, NodeState, OwnerId};

pub(crate) fn millis<S: Serializer>(span: &Option<Duration>, to: S) -> Result<S::Ok, S::Error> {
    span.map(|span| span.as_millis() as u64).serialize(to)
}

pub(crate) fn micros<S: Serializer>(span: &Option<Duration>, to: S) -> Result<S::Ok, S::Error> {
    span.map(|span| span.as_micros() as u64).serialize(to)
}

/// Writes a node's state as a single word.
pub(crate) fn state<S: Serializer>(state: &NodeState, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_str(state.word())
}

/// Serializes a fault as `{"fault": …}`.
pub(crate) fn failed<S: Serializer>(fault: &Fault, to: S) -> Result<S::Ok, S::Error> {
    let mut out = to.serialize_struct("Failed", 1)?;
    out.serialize_field("fault", fault)?;
    out.end()
}

/// Serializes as `{"kind": "Timeout", "text": "timed out (no answer for 80 ms)"}`.
impl Serialize for Fault {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut out = to.serialize_struct("Fault", 2)?;
        out.serialize_field("kind", &format!("{:?}", self.kind()))?;
        out.serialize_field("text", &self.to_string())?;
        out.end()
    }
}

/// Serializes as eight hexadecimal digits.
impl Serialize for OwnerId {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}
