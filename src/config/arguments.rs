//! What the command needs to know about the URLs in its arguments, before they are validated.

use super::Config;
use crate::net::url::{LoginEnd, UrlParts};

impl Config {
    /// Whether a list of connection strings contains a password, in any supported syntax.
    #[doc(hidden)] // For the command.
    #[must_use]
    pub fn contains_password(text: &str) -> bool {
        let in_login = UrlParts::all(text, LoginEnd::LastBeforePath)
            .filter_map(|url| url.user_and_password())
            .any(|(_, password)| !password.is_empty());
        let keys = text.to_ascii_lowercase().replace(char::is_whitespace, "");
        in_login || keys.contains("pass=") || keys.contains("password=")
    }

    /// Whether `list` is a PostgreSQL URL without a path or a query, so that another host can be appended.
    #[doc(hidden)] // For the command.
    #[must_use]
    pub fn ends_in_postgres_hosts(list: &str) -> bool {
        UrlParts::split(list, LoginEnd::Standard).is_some_and(|url| {
            url.scheme.starts_with("postgres") && url.path.is_empty() && url.query.is_none()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn password_is_detected_in_every_url_syntax() {
        for url in [
            "redis://:s@h",
            "redis://u:s@h:1/2",
            "rediss://u:a@b@h",
            "unix:///p?user=a&pass=s",
            "postgres://u:s@a:5432,b:5432/db",
            "redis://a redis://:s,t@b",
            "redis://a?PASSWORD=s",
            "host=a password = s",
            "postgres://a,b/db?sslmode=require&password=s",
        ] {
            assert!(Config::contains_password(url), "{url}");
        }
        for url in [
            "redis://h:6379/3",
            "redis://u@h:1",
            "unix:///p?db=3",
            "h:1",
            "postgres://u@a:1,b:2/db",
        ] {
            assert!(!Config::contains_password(url), "{url}");
        }
    }

    #[test]
    fn host_list_ends_at_the_path_or_query() {
        for (list, is_open) in [
            ("postgres://a", true),
            ("postgresql://u@a:1,b", true),
            ("postgres://a/db", false),
            ("postgres://a?sslmode=require", false),
            ("redis://a", false),
            ("", false),
        ] {
            assert_eq!(Config::ends_in_postgres_hosts(list), is_open, "{list}");
        }
    }
}
