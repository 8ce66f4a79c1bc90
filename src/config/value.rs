//! The types of settings: how each is read from text and shown as TOML.

use std::time::Duration;

use crate::error::ConfigError;
use crate::quorum::{Jitter, RestartGuard, Timing};

/// A type that a setting can have.
pub(super) trait Value: Sized {
    /// Reads what a file, a variable or an argument says.
    ///
    /// # Errors
    /// A text of the wrong form. What is too long or too short is found later, for all sources.
    fn read(text: &str) -> Result<Self, ConfigError>;

    /// The value as TOML.
    fn show(&self) -> String;

    /// The duration, for settings that are one.
    fn duration(&self) -> Option<Duration> {
        None
    }
}

/// Which durations a setting takes, ten years at most.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Range {
    OrZero,
    Positive,
    /// Above zero and in whole milliseconds, since the nodes store it.
    Stored,
}

impl Range {
    pub(super) fn check(self, duration: Duration) -> Result<(), ConfigError> {
        let problem = if duration.is_zero() && self != Range::OrZero {
            "must be longer than zero"
        } else if duration > Timing::LONGEST_TTL {
            "is longer than ten years"
        } else if self == Range::Stored && !is_whole(duration) {
            "is finer than a millisecond"
        } else {
            return Ok(());
        };
        Err(ConfigError::new(problem, DURATION))
    }
}

const DURATION: &str = "write a number and a unit, like \"1500ms\", \"30s\", \"5m\" or \"2h\"";

fn is_whole(duration: Duration) -> bool {
    duration.subsec_nanos().is_multiple_of(1_000_000)
}

/// The shortest exact text of a duration: `90s`, `1500ms`, `250us`, `7ns`.
pub(crate) fn show(duration: Duration) -> String {
    let nanos = duration.as_nanos();
    for (unit, name) in [(1_000_000_000, "s"), (1_000_000, "ms"), (1_000, "us")] {
        if nanos.is_multiple_of(unit) {
            return format!("{}{name}", nanos / unit);
        }
    }
    format!("{nanos}ns")
}

impl Value for Duration {
    fn read(text: &str) -> Result<Self, ConfigError> {
        let text = text.trim();
        let wrong = |problem: &str| Err(ConfigError::new(problem, DURATION));
        let digit = |c: char| c.is_ascii_digit();
        if text.starts_with('-') {
            return wrong("a duration cannot be negative");
        }
        if text.starts_with(digit) && text.chars().all(|c| digit(c) || c == '.') {
            let remedy = format!("write \"{text}s\" or \"{text}ms\"");
            return Err(ConfigError::new("a duration needs a unit", remedy));
        }
        // humantime can overflow on such numbers.
        if text.len() > 64 || text.split(|c| !digit(c)).any(|digits| digits.len() > 9) {
            return wrong("is out of range");
        }
        // humantime takes a capital M for months.
        if text
            .split(|c: char| !c.is_alphabetic())
            .any(|unit| unit == "M")
        {
            return Err(ConfigError::new(
                "M would be months",
                "write \"m\" for minutes",
            ));
        }
        match humantime::parse_duration(text) {
            Ok(duration) if is_whole(duration) => Ok(duration),
            Ok(_) => wrong("is finer than a millisecond"),
            Err(_) => wrong("is not a duration"),
        }
    }

    fn show(&self) -> String {
        format!("\"{}\"", show(*self))
    }

    fn duration(&self) -> Option<Duration> {
        Some(*self)
    }
}

/// A duration that follows from other settings unless it is set.
impl Value for Option<Duration> {
    fn read(text: &str) -> Result<Self, ConfigError> {
        Duration::read(text).map(Some)
    }

    fn show(&self) -> String {
        self.map_or(String::new(), |duration| duration.show())
    }

    fn duration(&self) -> Option<Duration> {
        *self
    }
}

/// A duration, or none: `"forever"`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limit(pub(super) Option<Duration>);

impl From<Duration> for Limit {
    fn from(limit: Duration) -> Self {
        Limit(Some(limit))
    }
}

impl Value for Limit {
    fn read(text: &str) -> Result<Self, ConfigError> {
        match text.trim() {
            "forever" => Ok(Limit(None)),
            text => Duration::read(text).map(Limit::from),
        }
    }

    fn show(&self) -> String {
        self.0
            .map_or("\"forever\"".to_owned(), |duration| duration.show())
    }

    fn duration(&self) -> Option<Duration> {
        self.0
    }
}

impl Value for String {
    fn read(text: &str) -> Result<Self, ConfigError> {
        Ok(text.to_owned())
    }

    fn show(&self) -> String {
        format!("{self:?}")
    }
}

/// Types that the standard library reads and shows.
macro_rules! plain {
    ($($type:ty: $problem:literal, $remedy:literal;)*) => {
        $(impl Value for $type {
            fn read(text: &str) -> Result<Self, ConfigError> {
                let parsed = text.trim().parse();
                parsed.map_err(|_| ConfigError::new($problem, $remedy))
            }

            fn show(&self) -> String {
                self.to_string()
            }
        })*
    };
}

plain! {
    bool: "is neither true nor false", "write one of them";
    f64: "is not a number", "write one, like 0.01";
    u32: "is not a whole number from 0 to 4294967295", "write one";
}

/// A number, or no limit.
impl Value for Option<u32> {
    fn read(text: &str) -> Result<Self, ConfigError> {
        match text.trim() {
            "unlimited" => Ok(None),
            text => u32::read(text).map(Some),
        }
    }

    fn show(&self) -> String {
        self.map_or("\"unlimited\"".to_owned(), |count| count.to_string())
    }
}

/// Enums whose variants have names in files.
macro_rules! choice {
    ($($name:ident { $($variant:ident = $word:literal,)* })*) => {
        $(impl Value for $name {
            fn read(text: &str) -> Result<Self, ConfigError> {
                match text.trim() {
                    $($word => Ok($name::$variant),)*
                    _ => Err(ConfigError::new(
                        "is not one of the choices",
                        concat!("write one of", $(" \"", $word, "\"",)*),
                    )),
                }
            }

            fn show(&self) -> String {
                let word = match self {
                    $($name::$variant => $word,)*
                };
                format!("{word:?}")
            }
        })*
    };
}

choice! {
    Jitter { Full = "full", Equal = "equal", None = "none", }
    RestartGuard { Auto = "auto", Strict = "strict", Off = "off", }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn what_people_write_is_read() {
        let ms = Duration::from_millis;
        for (text, expected) in [
            ("30s", ms(30_000)),
            ("1500ms", ms(1500)),
            ("1.5s", ms(1500)),
            ("1m 30s", ms(90_000)),
            ("2h", ms(7_200_000)),
            (" 1 day ", ms(86_400_000)),
            ("2000us", ms(2)),
            ("0s", ms(0)),
        ] {
            assert_eq!(Duration::read(text).unwrap(), expected, "{text}");
        }
    }

    #[test]
    fn each_bad_form_is_named() {
        for (text, expected) in [
            ("", "is not a duration"),
            ("30", "needs a unit; write \"30s\" or \"30ms\""),
            ("1.5", "needs a unit"),
            ("-1s", "cannot be negative"),
            ("0.4ms", "finer than a millisecond"),
            ("400us", "finer than a millisecond"),
            ("1e30s", "is not a duration"),
            ("NaN", "is not a duration"),
            ("5 parsecs", "is not a duration"),
            ("10M", "M would be months"),
            ("99999999999999999999s", "out of range"),
            ("18446744073709551615s 1000000000ns", "out of range"),
        ] {
            let error = Duration::read(text).unwrap_err().to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }

    proptest! {
        #[test]
        fn nothing_makes_the_parser_panic(
            text in "([0-9]{0,12}(\\.[0-9]{0,12})? ?(ns|us|ms|s|m|h|d|w|M|y|µs|.)? ?){0,6}",
        ) {
            let _ = Duration::read(&text);
        }

        #[test]
        fn what_is_shown_reads_back(millis in 0..=999_999_999_u64) {
            let duration = Duration::from_millis(millis);
            prop_assert_eq!(Duration::read(&show(duration)).unwrap(), duration);
        }
    }
}
