//! Keeps the texts of users and servers from disturbing the output that quotes them.

/// Escapes the characters that control a terminal, or the lines or direction of text. Escaping twice changes nothing.
#[must_use]
pub fn escaped(text: &str) -> String {
    let mut safe = String::new();
    for letter in text.chars() {
        if disturbs_output(letter) {
            safe.extend(letter.escape_default());
        } else {
            safe.push(letter);
        }
    }
    safe
}

/// Whether `letter` controls a terminal, or the lines or direction of text.
#[must_use]
pub fn disturbs_output(letter: char) -> bool {
    letter.is_control()
        || matches!(letter, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}
