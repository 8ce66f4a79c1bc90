//! Recognizes and splits libpq's `key=value` connection strings, for code that inspects one before it is parsed.

use crate::net::pairs::take_pair;

/// Whether `text` begins like `host=db dbname=app`.
pub(super) fn is_keyword_string(text: &str) -> bool {
    let is_key = |c: char| c.is_ascii_alphabetic() || c == '_' || c.is_whitespace();
    let key = text.split_once('=').map_or("", |(key, _)| key);
    !key.is_empty() && key.chars().all(is_key)
}

/// Splits libpq's `key = 'a value' key=value` into its pairs, each as it is written.
pub(super) fn keyword_pairs(mut text: &str) -> Vec<&str> {
    std::iter::from_fn(|| Some(take_pair(&mut text)?.text)).collect()
}
