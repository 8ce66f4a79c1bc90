//! Settings as a tree that is independent of the input format. The TOML parser and serde both produce this tree, and
//! [`super::reader`] turns it into a [`Config`](super::Config).

use crate::error::Origin;

/// A value, and where it was written.
pub(super) struct Item {
    pub(super) data: Data,
    pub(super) origin: Origin,
}

pub(super) enum Data {
    String(String),
    /// A number, a boolean or a time, in the textual form that an environment variable would use.
    Literal(String),
    /// JSON's and YAML's `null`.
    Null,
    List(Vec<Item>),
    Table(Vec<Entry>),
}

/// One key of a table.
pub(super) struct Entry {
    pub(super) key: String,
    /// Where the key was written.
    pub(super) origin: Origin,
    pub(super) value: Item,
}

impl Data {
    /// The text of a scalar value. Returns `None` for null, a list or a table.
    pub(super) fn text(&self) -> Option<&str> {
        match self {
            Data::String(text) | Data::Literal(text) => Some(text),
            Data::Null | Data::List(_) | Data::Table(_) => None,
        }
    }
}
