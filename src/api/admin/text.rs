//! Shortens texts and durations to fit a table column.

use std::time::Duration;

/// Shortens a text to at most `most` characters, keeping its beginning.
pub(crate) fn cut(text: &str, most: usize) -> String {
    if text.chars().count() <= most {
        return text.to_owned();
    }
    String::from_iter(text.chars().take(most.saturating_sub(1))) + "…"
}

/// Shortens a name to at most `most` characters, keeping its end, which is where host names differ.
pub(crate) fn tail(name: &str, most: usize) -> String {
    let long = name.chars().count();
    if long <= most {
        return name.to_owned();
    }
    format!("…{}", String::from_iter(name.chars().skip(long + 1 - most)))
}

/// Formats a duration in a unit that suits its size.
pub(super) fn short(span: Duration) -> String {
    let seconds = span.as_secs_f64();
    match span.as_secs() {
        0 if span.as_millis() < 10 => format!("{:.2} ms", seconds * 1e3),
        0 => format!("{} ms", span.as_millis()),
        1..100 => format!("{seconds:.1} s"),
        100..7_200 => format!("{:.0} min", seconds / 60.0),
        7_200..172_800 => format!("{:.0} h", seconds / 3_600.0),
        _ => format!("{:.0} days", seconds / 86_400.0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_long_text_is_cut_with_an_ellipsis() {
        assert_eq!(
            (cut("é234", 4), tail("é234", 4)),
            ("é234".into(), "é234".into())
        );
        assert_eq!(
            (cut("é2345", 4), tail("é2345", 4)),
            ("é23…".into(), "…345".into())
        );
    }
}
