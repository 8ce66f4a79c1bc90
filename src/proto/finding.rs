//! The findings of `check`.

use std::fmt;

/// One thing that an operator should know.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct Finding {
    /// How serious the finding is.
    pub severity: Severity,
    /// The node that the finding is about, or `None` if it is about the whole set.
    pub node: Option<String>,
    /// The observation that led to the finding.
    pub measured: String,
    /// The recommended action.
    pub remedy: String,
    #[cfg_attr(feature = "serde", serde(skip))]
    pub(crate) headline: Option<String>,
}

impl Finding {
    /// A finding about the whole set.
    pub(crate) fn new(
        severity: Severity,
        measured: impl Into<String>,
        remedy: impl Into<String>,
    ) -> Self {
        Finding {
            severity,
            node: None,
            measured: measured.into(),
            remedy: remedy.into(),
            headline: None,
        }
    }

    pub(crate) fn note(measured: impl Into<String>, remedy: impl Into<String>) -> Self {
        Finding::new(Severity::Note, measured, remedy)
    }

    pub(crate) fn warning(measured: impl Into<String>, remedy: impl Into<String>) -> Self {
        Finding::new(Severity::Warning, measured, remedy)
    }

    /// The node and the cause in a few words that do not change while the cause lasts, if `measured` is longer.
    #[cfg(feature = "_command")]
    #[doc(hidden)]
    #[must_use]
    pub fn headline(&self) -> Option<&str> {
        self.headline.as_deref()
    }

    /// Limits the finding to one node.
    pub(crate) fn about(mut self, node: &str) -> Self {
        self.node = Some(node.to_owned());
        self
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
