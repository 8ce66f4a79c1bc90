//! Shortens texts and durations to fit a table column.

use std::time::Duration;

/// Shortens a text to at most `most` characters, keeping its beginning.
pub(crate) fn cut(text: &str, most: usize) -> String {
    if text.chars().count() <= most {
        return text.to_owned();
    }
    String::from_iter(text.chars().take(most.saturating_sub(1))) + "…"
}

/// Shortens names to at most `most` characters, by leaving out the end that all of them share, and if need be their
/// common beginning. They are cut only at punctuation. Returns `None` if the parts that differ are too long.
pub(super) fn abbreviate(names: &[&str], most: usize) -> Option<Vec<String>> {
    let split = |name: &&str| -> Vec<String> {
        name.split_inclusive(['.', ':', '/', '-'])
            .map(str::to_owned)
            .collect()
    };
    let names: Vec<_> = names.iter().map(split).collect();
    let first = names.first()?;
    let fewest = names.iter().map(Vec::len).min()?;
    let share_start = |parts: &usize| names.iter().all(|name| name.starts_with(&first[..*parts]));
    let share_end = |parts: &usize| {
        names
            .iter()
            .all(|name| name.ends_with(&first[first.len() - parts..]))
    };
    let ellipsis = |parts| if parts > 0 { "…" } else { "" };
    for start in (0..fewest).take_while(share_start) {
        for end in (0..fewest - start).take_while(share_end) {
            let shorten = |name: &Vec<String>| {
                let kept = name[start..name.len() - end].concat();
                format!("{}{kept}{}", ellipsis(start), ellipsis(end))
            };
            let shortened: Vec<_> = names.iter().map(shorten).collect();
            if shortened.iter().all(|name| name.chars().count() <= most) {
                return Some(shortened);
            }
        }
    }
    None
}

/// Like [`short`], for a duration that is known only to the second.
pub(super) fn coarse(span: Duration) -> String {
    match span.as_secs() {
        0 => "<1 s".to_owned(),
        seconds @ 1..100 => format!("{seconds} s"),
        _ => short(span),
    }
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
        assert_eq!(cut("é234", 4), "é234");
        assert_eq!(cut("é2345", 4), "é23…");
    }

    #[test]
    fn abbreviation_keeps_what_differs() {
        for (name, expected) in [
            ("127.0.0.1:710#", "127.0.0.1:710#"),
            ("lock-#.lock.default.svc:6379", "lock-#.lock.…"),
            ("locks.internal.example:700#", "…example:700#"),
            ("production-europe-lock-#.example:6379", "…lock-#.…"),
        ] {
            let both = |text: &str| ["1", "2"].map(|digit| text.replace('#', digit));
            let [first, second] = both(name);
            assert_eq!(abbreviate(&[&first, &second], 14).unwrap(), both(expected));
        }
        assert_eq!(
            abbreviate(&["a.one.example:1", "b.two.example:2"], 14),
            None
        );
    }
}
