//! What every textual source has in common: the size limit, and the quotes and line ends that env
//! files leave around a value.

use crate::error::ConfigError;

/// The longest value, in bytes. A list of 32 URLs with long tokens as passwords fits.
const MAX_VALUE_LEN: usize = 128 << 10;

/// What word processors and chat programs make of quotes.
pub(super) const CURLY_QUOTES: [char; 5] = ['“', '”', '„', '‘', '’'];

pub(super) fn check_len(text: &str) -> Result<(), ConfigError> {
    if text.len() <= MAX_VALUE_LEN {
        return Ok(());
    }
    let problem = format!("has {} bytes, and the limit is 128 KiB", text.len());
    Err(ConfigError::new(problem, ""))
}

/// Removes surrounding white space and one pair of quotes.
pub(super) fn unquote(text: &str) -> &str {
    let text = text.trim_start_matches('\u{feff}').trim();
    let inside = ['"', '\''].into_iter().find_map(|quote| {
        let inside = text.strip_prefix(quote)?.strip_suffix(quote)?;
        // `"a","b"` is two quoted values and not one.
        (!inside.contains(quote)).then_some(inside)
    });
    inside.map_or(text, str::trim)
}

/// Finds a cause of failure that does not depend on the type of the value: the text never went
/// through the shell or the parser that its author had in mind.
pub(super) fn unprocessed(text: &str) -> Option<ConfigError> {
    let text = unquote(text);
    let (problem, remedy) = if text.is_empty() {
        ("is empty", "give it a value, or leave it out")
    } else if text.starts_with(['$', '%']) || text.contains("${") || text.contains("{{") {
        let remedy = "quorumlock does not substitute variables, so write the value itself";
        ("contains a variable that was not expanded", remedy)
    } else if text.contains(CURLY_QUOTES) {
        ("contains typographic quotes", "remove them")
    } else if [" #", "\t#", "\n#"].iter().any(|it| text.contains(it)) {
        let remedy = "move the comment out of the value";
        (
            "contains a # comment, which is part of the value here",
            remedy,
        )
    } else if text.starts_with(['"', '\'']) || text.ends_with(['"', '\'']) {
        ("has an unmatched quote", "remove it")
    } else {
        return None;
    };
    Some(ConfigError::new(problem, remedy))
}
