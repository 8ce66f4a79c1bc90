//! Store-specific findings for the `check` command.

use std::fmt;

/// A problem or remark that only the store's own code can detect. `check` reports it as a finding about that node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StoreFinding {
    pub(crate) severity: Severity,
    /// The observation, and its consequence for locks.
    pub(crate) measured: String,
    /// The action that an operator should take, in the store's own terms.
    pub(crate) remedy: String,
}

impl StoreFinding {
    #[allow(dead_code, reason = "only optional stores have findings")]
    pub(crate) fn new(
        severity: Severity,
        measured: impl Into<String>,
        remedy: impl Into<String>,
    ) -> Self {
        StoreFinding {
            severity,
            measured: measured.into(),
            remedy: remedy.into(),
        }
    }
}

/// How much a finding matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "lowercase"))]
#[non_exhaustive]
pub enum Severity {
    /// Good to know; nothing has to be done.
    Note,
    /// Locks work, but with less safety margin than there should be.
    Warning,
    /// Locks cannot be acquired, or cannot be trusted, until an operator acts.
    Critical,
}

impl fmt::Display for Severity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Severity::Note => "note",
            Severity::Warning => "warning",
            Severity::Critical => "CRITICAL",
        })
    }
}
