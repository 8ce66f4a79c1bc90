//! The name under which a client appears to operators, and the default label that carries it.

use std::fmt;
use std::time::{Duration, UNIX_EPOCH};

use humantime::{format_rfc3339_seconds, parse_rfc3339};

/// The longest name of a host or a program, in bytes. Both fit into a label.
pub(crate) const MAX_NAME: usize = 64;

/// The end of a default label. `label.lua` and `default_label.sql` have the same text.
const UNLABELLED: &str = " (unlabelled)";

/// The last second that RFC 3339 can express.
const END_OF_9999: Duration = Duration::from_secs(253_402_300_799);

/// A client's process. The names are bounded and safe to print.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Identity {
    pub(crate) host: String,
    pub(crate) program: String,
    pub(crate) process: u32,
}

impl Identity {
    pub(crate) fn new(host: &str, program: &str, process: u32) -> Self {
        Identity {
            host: sanitize(host, MAX_NAME),
            program: sanitize(program, MAX_NAME),
            process,
        }
    }

    /// The default label of a lock that was acquired at the Unix time `since`. It has the form of the label of
    /// `quorumlock run`, which released commands can show.
    pub(crate) fn to_label(&self, since: Duration) -> String {
        let Identity {
            host,
            program,
            process,
        } = self;
        let since = format_rfc3339_seconds(UNIX_EPOCH + since.min(END_OF_9999));
        format!("{host}, process {process}, since {since}: {program}{UNLABELLED}")
    }

    /// The inverse of [`Identity::to_label`].
    pub(crate) fn from_label(label: &str) -> Option<(Self, Duration)> {
        let (host, rest) = label.strip_suffix(UNLABELLED)?.split_once(", process ")?;
        let (process, rest) = rest.split_once(", since ")?;
        let (since, program) = rest.split_once(": ")?;
        let since = parse_rfc3339(since).ok()?.duration_since(UNIX_EPOCH).ok()?;
        Some((Identity::new(host, program, process.parse().ok()?), since))
    }
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} ({}, process {})",
            self.program, self.host, self.process
        )
    }
}

pub(crate) fn is_default_label(label: &str) -> bool {
    Identity::from_label(label).is_some()
}

/// A default label never replaces one that the application has written, even in another process.
#[cfg(any(feature = "etcd", feature = "zookeeper", feature = "test-util"))]
pub(crate) fn may_replace_label(old: &str, new: &str) -> bool {
    old.is_empty() || is_default_label(old) || !is_default_label(new)
}

/// Cuts `text` to `most` bytes, and replaces the characters that control a terminal or the direction of text.
pub(crate) fn sanitize(text: &str, most: usize) -> String {
    let mut safe = String::new();
    for c in text.chars() {
        let changes_layout = matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
        let c = if c.is_control() || changes_layout {
            '?'
        } else {
            c
        };
        if safe.len() + c.len_utf8() > most {
            break;
        }
        safe.push(c);
    }
    safe
}
