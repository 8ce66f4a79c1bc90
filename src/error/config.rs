//! The error for an invalid setting, with its name, value, origin and remedy.

use std::fmt;
use std::sync::Arc;

use crate::proto::escaped;

/// Where the value of a setting came from.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Origin {
    /// The setting was not given, and has its default value.
    #[default]
    Default,
    /// A method call in the program.
    Code,
    /// A TOML file. The string is the file's name and the line.
    File(Arc<str>),
    /// An environment variable. The string is the variable's name.
    Env(Arc<str>),
    /// A command-line argument. The string is the argument's name, with the dashes.
    Flag(Arc<str>),
    /// The application's own settings, through `Deserialize`.
    Deserialized,
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Origin::Default => f.write_str("default"),
            Origin::Code => f.write_str("set in code"),
            Origin::File(place) => f.write_str(&escaped(place)),
            Origin::Env(variable) => write!(f, "environment variable {}", escaped(variable)),
            Origin::Flag(flag) => write!(f, "argument {flag}"),
            Origin::Deserialized => f.write_str("application settings"),
        }
    }
}

/// A setting that cannot be used. Nothing has been sent to any node.
///
/// The message names the setting, its value, the value's origin, the problem and the remedy. It never contains a
/// password. A call that is refused with it is also logged as a warning, once for each cause in a process.
///
/// ```
/// use quorumlock::{Config, Origin};
///
/// let error = Config::new(["redis://a:6379"]).retry_attempts(0).validate().unwrap_err();
/// assert_eq!((error.setting(), error.value()), ("retry.attempts", Some("0")));
/// assert_eq!(error.origin(), &Origin::Code);
/// assert_eq!(
///     error.to_string(),
///     "retry.attempts = 0 (set in code): an acquire makes at least one attempt; write 1 for no retry, or \"unlimited\""
/// );
/// ```
#[derive(Clone, thiserror::Error)]
pub struct ConfigError(Box<Details>);

#[derive(Clone, Default)]
struct Details {
    setting: String,
    value: Option<String>,
    origin: Origin,
    problem: String,
    remedy: String,
}

impl ConfigError {
    /// Creates an error from a problem and its remedy. [`ConfigError::of`] adds the setting.
    pub(crate) fn new(problem: impl Into<String>, remedy: impl Into<String>) -> Self {
        ConfigError(Box::new(Details {
            problem: problem.into(),
            remedy: remedy.into(),
            ..Details::default()
        }))
    }

    /// Adds the setting's name, value and origin. The value is omitted if it is empty, or looks as if it contained
    /// credentials.
    pub(crate) fn of(mut self, setting: &str, value: &str, origin: &Origin) -> Self {
        self.0.value = printable(value).filter(|value| !value.is_empty());
        // The setting's name is filtered too: an unknown key is user input, and may contain a secret.
        self.0.setting = printable(setting).unwrap_or_else(|| "a key".to_owned());
        self.0.origin = origin.clone();
        self
    }

    /// Adds the other settings of a conflict to the problem, each as its name, value and origin. Values are filtered as
    /// in [`ConfigError::of`], and a setting without a value is left out.
    pub(crate) fn given<'a>(
        mut self,
        others: impl IntoIterator<Item = (&'a str, &'a str, &'a Origin)>,
    ) -> Self {
        let mut link = ", given";
        for (name, value, origin) in others {
            if let Some(value) = printable(value).filter(|value| !value.is_empty()) {
                self.0.problem += &format!("{link} {name} = {value} ({origin})");
                link = " and";
            }
        }
        self
    }

    /// The setting by its full name, as in `retry.max_delay` or `nodes[2]`.
    #[must_use]
    pub fn setting(&self) -> &str {
        &self.0.setting
    }

    /// The value, as TOML; `None` where there is none, or where it may contain a secret.
    #[must_use]
    pub fn value(&self) -> Option<&str> {
        self.0.value.as_deref()
    }

    /// Where the value came from.
    #[must_use]
    pub fn origin(&self) -> &Origin {
        &self.0.origin
    }

    /// What is wrong.
    #[must_use]
    pub fn problem(&self) -> &str {
        &self.0.problem
    }

    /// How to fix the problem. The text may be empty.
    #[must_use]
    pub fn remedy(&self) -> &str {
        &self.0.remedy
    }
}

/// `text` shortened for a message, or `None` if it may contain a secret.
fn printable(text: &str) -> Option<String> {
    const MAX_CHARS: usize = 64;
    if text.contains("://") || text.contains(['@', '=']) {
        return None;
    }
    Some(match text.char_indices().nth(MAX_CHARS) {
        Some((end, _)) => format!("{}…", text.get(..end).unwrap_or_default()),
        None => text.to_owned(),
    })
}

/// The same text as `Display`, so that an error returned from `main` can be read.
impl fmt::Debug for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ConfigError({self})")
    }
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (setting, value, origin) = (self.setting(), self.value(), self.origin());
        f.write_str(&escaped(setting))?;
        if let Some(value) = value {
            write!(f, " = {}", escaped(value))?;
        }
        let known = match origin {
            Origin::Default => value.is_none(),
            Origin::Env(variable) => **variable == *setting,
            _ => false,
        };
        if !known {
            write!(f, " ({origin})")?;
        }
        if !setting.is_empty() || !known {
            f.write_str(": ")?;
        }
        f.write_str(&escaped(self.problem()))?;
        match self.remedy() {
            "" => Ok(()),
            remedy => write!(f, "; {}", escaped(remedy)),
        }
    }
}
