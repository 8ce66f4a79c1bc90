//! The syntax of node URLs: where the scheme, the login, the hosts, the path and the parameters begin and end.
//!
//! The library and the command split URLs only through this module. The meaning of the parts, and all error messages,
//! belong to the callers in `config` and `store`. Any part may contain a piece of a password in which a delimiter was
//! not percent-encoded, so a caller must validate a part before it shows that part in a message.

use percent_encoding::percent_decode_str;
use url::{ParseError, Url};

/// The parts of `scheme://login@hosts/path?query` as they are written, neither validated nor decoded.
///
/// The parts exclude their delimiters, except that `path` keeps its leading `/`. The type has no `Debug`, because the
/// parts may contain a password.
#[derive(Clone, Copy)]
pub(crate) struct UrlParts<'a> {
    pub(crate) scheme: &'a str,
    pub(crate) login: Option<&'a str>,
    pub(crate) hosts: &'a str,
    pub(crate) path: &'a str,
    pub(crate) query: Option<&'a str>,
}

/// Which `@` ends the login. The rules agree unless the URL has an unencoded `@`, `/` or `?` inside one of its parts.
#[derive(Clone, Copy)]
pub(crate) enum LoginEnd {
    /// The last `@` before the first `/` or `?`, as in the URL standard. A password may contain `@`.
    Standard,
    /// The first `@` before the first `/`, as in libpq. A password may contain `?`.
    Libpq,
    /// The last `@` before the first `/`. This reveals a password with an unencoded `@` and `?`.
    #[cfg_attr(not(feature = "_command"), allow(dead_code))]
    LastBeforePath,
    /// The last `@` before the first `?`. This reveals a password with an unencoded `/`.
    LastBeforeQuery,
    /// The last `@` of the URL. This reveals a password with any unencoded delimiter.
    Last,
}

impl LoginEnd {
    /// The index of that `@` in `rest`, which is the text after `://`.
    fn find(self, rest: &str) -> Option<usize> {
        let before = |ends: &[char]| rest.split(ends).next().unwrap_or_default();
        match self {
            LoginEnd::Standard => before(&['/', '?']).rfind('@'),
            LoginEnd::Libpq => before(&['/']).find('@'),
            LoginEnd::LastBeforePath => before(&['/']).rfind('@'),
            LoginEnd::LastBeforeQuery => before(&['?']).rfind('@'),
            LoginEnd::Last => rest.rfind('@'),
        }
    }
}

impl<'a> UrlParts<'a> {
    /// Splits `text` as the parser for its scheme will. Returns `None` if the URL has no authority. For example,
    /// `unix:/path` has none, even if the path contains `://`.
    pub(crate) fn of(text: &'a str) -> Option<Self> {
        let (scheme, _) = split_scheme(text).filter(|(scheme, _)| !scheme.contains(":/"))?;
        match is_postgres(scheme) {
            true => UrlParts::split(text, LoginEnd::Libpq),
            false => UrlParts::split(text, LoginEnd::Standard),
        }
    }

    /// Splits `text` with the given rule for the login. Returns `None` if `text` contains no `://`.
    pub(crate) fn split(text: &'a str, login_end: LoginEnd) -> Option<Self> {
        let (scheme, rest) = split_scheme(text)?;
        Some(UrlParts::after_scheme(scheme, rest, login_end))
    }

    fn after_scheme(scheme: &'a str, rest: &'a str, login_end: LoginEnd) -> Self {
        let at = login_end.find(rest);
        let (login, rest) = at.map_or((None, rest), |at| (Some(&rest[..at]), &rest[at + 1..]));
        let (rest, query) = split_query(rest);
        let (hosts, path) = split_path(rest);
        UrlParts {
            scheme,
            login,
            hosts,
            path,
            query,
        }
    }

    /// Splits the text after each `://` in `list`, up to the next one. The schemes are left empty.
    #[cfg(feature = "_command")]
    pub(crate) fn all(list: &'a str, login_end: LoginEnd) -> impl Iterator<Item = Self> {
        let rests = list.split("://").skip(1);
        rests.map(move |rest| UrlParts::after_scheme("", rest, login_end))
    }

    pub(crate) fn is_postgres(&self) -> bool {
        is_postgres(self.scheme)
    }

    /// The user name and the password, if the login has a `:`. Either may be empty.
    pub(crate) fn user_and_password(&self) -> Option<(&'a str, &'a str)> {
        self.login?.split_once(':')
    }

    /// The text between the login and the query.
    pub(crate) fn hosts_and_path(&self) -> String {
        [self.hosts, self.path].concat()
    }

    /// Whether the hosts and the path may be pieces of a password in which a delimiter was not encoded. The sign is an
    /// `@` after the login, unless that `@` follows a password parameter, whose value may contain it.
    pub(crate) fn may_be_password(&self) -> bool {
        let before_at = self.query.and_then(|it| it.split_once('@'));
        let in_query = before_at.is_some_and(|(it, _)| !it.to_ascii_lowercase().contains("pass"));
        self.hosts.contains('@') || self.path.contains('@') || in_query
    }

    /// Joins the parts into a URL.
    pub(crate) fn to_url(self) -> String {
        let login = self.login.map(|it| format!("{it}@")).unwrap_or_default();
        let query = self.query.map(|it| format!("?{it}")).unwrap_or_default();
        format!(
            "{}://{login}{}{}{query}",
            self.scheme, self.hosts, self.path
        )
    }
}

fn is_postgres(scheme: &str) -> bool {
    scheme.to_ascii_lowercase().contains("postgres")
}

/// Splits `text` at the first `://`. The scheme may itself contain a colon, as `jdbc:postgresql` does.
pub(crate) fn split_scheme(text: &str) -> Option<(&str, &str)> {
    text.split_once("://")
}

/// The text before the first `:/`. Unlike [`split_scheme`], this also finds the scheme of `unix:/path`.
pub(crate) fn scheme_before_slash(text: &str) -> Option<&str> {
    text.split_once(":/").map(|(scheme, _)| scheme)
}

/// The text before the first `:`, if a `/` follows the colon or the scheme is that of a Unix socket. The path of a
/// socket may be relative, as in `unix:run/redis.sock`.
pub(crate) fn scheme_before_colon(text: &str) -> Option<&str> {
    let (scheme, rest) = text.split_once(':')?;
    let is_socket = scheme.to_ascii_lowercase().ends_with("unix") && !rest.contains("://");
    (rest.starts_with('/') || is_socket).then_some(scheme)
}

/// The scheme of a valid URL, including a prefix such as `jdbc:`.
pub(crate) fn scheme_of(text: &str) -> &str {
    // A relative socket path has no slash after its scheme, and its password may contain `:/`.
    let before_slash = scheme_before_slash(text).filter(|it| it.chars().all(is_in_scheme));
    let before_colon = text.split_once(':').map(|(scheme, _)| scheme);
    before_slash.or(before_colon).unwrap_or_default()
}

fn is_in_scheme(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '+' | '-' | ':')
}

/// Whether `text` begins with `scheme://`, or with `unix:/`, which needs only one slash.
pub(crate) fn starts_with_scheme(text: &str) -> bool {
    let (scheme, rest) = text.split_at(text.find(|c| !is_in_scheme(c)).unwrap_or(text.len()));
    (scheme.ends_with(':') && rest.starts_with("//"))
        || (scheme.to_ascii_lowercase().ends_with("unix:") && rest.starts_with('/'))
}

/// Whether `text` is `host` or `host:port`. A number alone is rejected, because it is a port without a host.
pub(crate) fn is_host(text: &str) -> bool {
    let allowed = |c: char| c.is_ascii_alphanumeric() || "-_.:[]".contains(c);
    let is_port = text.chars().all(|c| c.is_ascii_digit());
    text.chars().all(allowed) && !is_port && !text.starts_with(':')
}

/// Whether `host` has a colon after the host name, or after the brackets of an IPv6 address.
pub(crate) fn has_port(host: &str) -> bool {
    host.rsplit(']').next().is_some_and(|end| end.contains(':'))
}

/// Splits `host/path` before the first `/`. The path is empty if there is no `/`.
pub(crate) fn split_path(text: &str) -> (&str, &str) {
    text.split_at(text.find('/').unwrap_or(text.len()))
}

/// Splits `text` at the first `?` into the text before it and the query.
pub(crate) fn split_query(text: &str) -> (&str, Option<&str>) {
    match text.split_once('?') {
        Some((rest, query)) => (rest, Some(query)),
        None => (text, None),
    }
}

/// The `name=value` pairs of a query, as they are written. A trailing `&` adds no pair.
pub(crate) fn query_pairs(query: &str) -> impl Iterator<Item = &str> {
    query.split_terminator('&')
}

/// Splits `name=value`. The value is empty if the pair has no `=`.
pub(crate) fn split_pair(pair: &str) -> (&str, &str) {
    pair.split_once('=').unwrap_or((pair, ""))
}

/// Decodes the percent escapes in one part of a URL. Returns `None` if the result is not UTF-8.
pub(crate) fn decode(text: &str) -> Option<String> {
    Some(percent_decode_str(text).decode_utf8().ok()?.into_owned())
}

/// Like [`decode`], but replaces invalid UTF-8 with U+FFFD.
pub(crate) fn decode_lossy(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

/// Parses a URL with a single host by the URL standard. Unlike [`UrlParts`], this validates the host and the port,
/// separates the fragment, and normalizes IPv6 addresses and paths.
///
/// # Errors
/// The URL is invalid. The error contains no part of it.
pub(crate) fn parse_standard(text: &str) -> Result<Url, ParseError> {
    Url::parse(text)
}

/// Whether the path, the query or the fragment of `url` contains an `@`.
#[cfg(any(feature = "etcd", feature = "zookeeper"))]
pub(crate) fn has_at_after_host(url: &Url) -> bool {
    url[url::Position::BeforePath..].contains('@')
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::LoginEnd::{Last, LastBeforeQuery, Libpq, Standard};
    use super::*;

    #[test]
    fn url_dialect_decides_which_at_sign_ends_the_credentials() {
        for (rule, login) in [
            (Libpq, "a"),
            (Standard, "a@b"),
            (LastBeforeQuery, "a@b@c/d"),
            (Last, "a@b@c/d@e?f"),
        ] {
            let parts = UrlParts::split("s://a@b@c/d@e?f@g", rule).unwrap();
            assert_eq!(parts.login, Some(login));
        }
    }

    #[test]
    fn url_scheme_decides_how_credentials_are_parsed() {
        let login = |text| UrlParts::of(text).map(|parts| parts.login);
        assert_eq!(login("jdbc:postgresql://u:p?q@h"), Some(Some("u:p?q")));
        assert_eq!(login("redis://u:p?q@h"), Some(None));
        assert_eq!(login("unix:/run/a://u:p@h"), None);
    }

    proptest! {
        #[test]
        fn joined_parts_equal_the_original_url(text in "s://[aé:@/?&=,]{0,12}") {
            for rule in [Standard, Libpq, LastBeforeQuery, Last] {
                prop_assert_eq!(&UrlParts::split(&text, rule).unwrap().to_url(), &text);
            }
        }
    }
}
