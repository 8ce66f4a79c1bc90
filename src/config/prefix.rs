//! Validates the key prefix. Clients whose prefixes differ by a stray character do not exclude each other.

use super::text::is_invisible;
use crate::error::ConfigError;

const QUOTES: [char; 7] = ['"', '\'', '`', '“', '”', '‘', '’'];

/// Finds stray characters that an env file, a CRLF line ending or pasting has left in a prefix.
///
/// The characters are never trimmed silently. Other clients may already run with the untrimmed prefix, and this client
/// would then use different keys from them.
pub(super) fn stray_characters(prefix: &str) -> Option<ConfigError> {
    let found = if prefix.contains('\r') {
        "contains a carriage return, as a CRLF line end leaves it"
    } else if prefix.contains(is_invisible) {
        "contains a control character"
    } else if prefix.contains(char::REPLACEMENT_CHARACTER) {
        "contains bytes that are not UTF-8"
    } else if prefix.contains(" #") {
        "contains a # comment, which an env file makes part of the value"
    } else if prefix.trim() != prefix {
        "begins or ends with white space"
    } else if prefix.starts_with(QUOTES) || prefix.ends_with(QUOTES) {
        "begins or ends with a quote, as `docker --env-file` leaves it"
    } else {
        return None;
    };
    let problem = format!(
        "{found}, so this client would use other keys than one without it, and both could hold \
         the same lock"
    );
    let remedy = "remove it, after stopping any clients that run with this prefix";
    Some(ConfigError::new(problem, remedy))
}

#[cfg(test)]
mod tests {
    use crate::Config;

    const STRAY: [(&str, &str); 10] = [
        ("billing: # ours", "comment"),
        ("caf\u{fffd}:", "UTF-8"),
        ("\"billing:\"", "quote"),
        ("'billing:'", "quote"),
        ("“billing:”", "quote"),
        ("billing:\r", "carriage return"),
        ("bil\tling:", "control character"),
        ("\u{feff}billing:", "control character"),
        (" billing:", "white space"),
        ("billing:\u{a0}", "white space"),
    ];

    fn from_env(prefix: &str) -> Config {
        let variable = ("QUORUMLOCK_PREFIX".to_owned(), prefix.to_owned());
        Config::new(["redis://a"]).with_vars([variable]).unwrap()
    }

    #[test]
    fn key_prefix_with_quotes_comments_or_control_characters_is_refused() {
        for (prefix, cause) in STRAY {
            let error = from_env(prefix).validate().unwrap_err();
            assert_eq!(error.setting(), "prefix");
            assert!(error.problem().contains(cause), "{error}");
            assert!(error.problem().contains("the same lock"), "{error}");
        }
        for prefix in ["", "billing:", "o'brien's team:", "{tag}é:"] {
            from_env(prefix).validate().unwrap();
        }
    }

    #[test]
    fn prefix_from_code_is_kept_with_a_warning() {
        for (prefix, cause) in STRAY {
            let config = Config::new(["redis://a"]).prefix(prefix);
            assert_eq!(config.check().unwrap().prefix, prefix);
            assert!(config.warnings()[0].problem().contains(cause), "{prefix:?}");
        }
    }
}
