//! Recognizes and splits libpq's `key=value` connection strings, for code that inspects one before it is parsed.

/// Whether `text` begins like `host=db dbname=app`.
pub(super) fn is_keyword_string(text: &str) -> bool {
    let is_key = |c: char| c.is_ascii_alphabetic() || c == '_' || c.is_whitespace();
    let key = text.split_once('=').map_or("", |(key, _)| key);
    !key.is_empty() && key.chars().all(is_key)
}

/// Splits libpq's `key = 'a value' key=value` into its pairs, each as it is written.
pub(super) fn keyword_pairs(mut text: &str) -> Vec<&str> {
    let mut pairs = Vec::new();
    while let Some((_, value)) = text.split_once('=') {
        let value = value.trim_start();
        let is_quoted = value.starts_with('\'');
        let mut chars = value.char_indices().skip(usize::from(is_quoted));
        let length = loop {
            match chars.next() {
                None => break value.len(),
                Some((_, '\\')) => _ = chars.next(),
                Some((at, '\'')) if is_quoted => break at + 1,
                Some((at, c)) if !is_quoted && c.is_whitespace() => break at,
                Some(_) => {}
            }
        };
        let (pair, rest) = text.split_at(text.len() - value.len() + length);
        pairs.push(pair.trim_start());
        text = rest;
    }
    pairs
}
