//! Splits libpq's `key = 'a value' key=value` connection strings.
//!
//! The parser and the code that hides passwords must agree on where a value ends, so both use this module.

/// One pair of a connection string.
#[cfg_attr(not(feature = "postgres"), allow(dead_code))]
pub(crate) struct Pair<'a> {
    /// The whole pair, as it is written.
    pub(crate) text: &'a str,
    /// Everything before the `=`. It has several words if one of them lacks its own `=`.
    pub(crate) key: &'a str,
    /// The value without its quotes and backslashes, or `None` if its quote is not closed.
    pub(crate) value: Option<String>,
}

/// Removes the first pair from `rest`. Returns `None`, and leaves `rest` as it is, if there is no further `=`.
pub(crate) fn take_pair<'a>(rest: &mut &'a str) -> Option<Pair<'a>> {
    let text = rest.trim_start();
    let (key, after) = text.split_once('=')?;
    let after = after.trim_start();
    let is_quoted = after.starts_with('\'');
    let mut characters = after.char_indices().skip(usize::from(is_quoted));
    let mut value = String::new();
    let (length, is_complete) = loop {
        match characters.next() {
            None => break (after.len(), !is_quoted),
            Some((_, '\\')) => value.extend(characters.next().map(|(_, escaped)| escaped)),
            Some((at, '\'')) if is_quoted => break (at + 1, true),
            Some((at, character)) if !is_quoted && character.is_whitespace() => break (at, true),
            Some((_, character)) => value.push(character),
        }
    };
    *rest = &after[length..];
    Some(Pair {
        text: &text[..text.len() - rest.len()],
        key: key.trim_end(),
        value: is_complete.then_some(value),
    })
}
