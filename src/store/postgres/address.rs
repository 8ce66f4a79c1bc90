//! The URL of a PostgreSQL server, as tokio-postgres reads it.

use std::time::Duration;

use tokio_postgres::Config;
use tokio_postgres::config::{Host, SslMode, TargetSessionAttrs};

use crate::error::ConfigError;
use crate::net::dial::TlsFiles;
use crate::store::address::{self, ParsedUrl};

/// Where the server is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Address {
    /// Without user and password.
    pub(super) config: Config,
    /// With `sslmode=require`.
    pub(crate) tls: Option<TlsFiles>,
}

const FORM: &str = "write postgres://user@host:5432/database, or for a socket \
                    postgres:///database?host=/run/postgresql; for TLS add ?sslmode=require, which checks \
                    the certificate, too; encode other characters in user names \
                    and passwords as in %40 for @";

impl Address {
    /// Reads a URL.
    ///
    /// # Errors
    /// What is wrong, without any of its text.
    pub(crate) fn read(url: &str) -> Result<ParsedUrl, ConfigError> {
        let wrong = |problem: &str| ConfigError::new(problem, FORM);
        let mut config: Config = url
            .parse()
            .map_err(|_| wrong("the URL is none that PostgreSQL's clients understand"))?;
        // It would mean no TLS, whatever the server offers.
        if url.contains("sslmode=prefer") {
            return Err(wrong("sslmode=prefer is neither with TLS nor without"));
        }
        // Signs that should be encoded move a part of a password into a name, which errors repeat.
        let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
        let (account, place) = rest.split_once('@').unwrap_or(("", rest));
        let path = place.split('?').next().unwrap_or_default();
        if account.contains(['/', '?']) || path.contains(['&', '=']) {
            return Err(wrong("a parameter is taken for a part of a name"));
        }
        let plain = |text: &str| {
            let allowed = |c: char| c.is_ascii_alphanumeric() || "-_.:".contains(c);
            !text.is_empty() && text.chars().all(allowed)
        };
        let ports = config.get_ports();
        let port = |index: usize| *ports.get(index).or(ports.first()).unwrap_or(&5432);
        let mut names = Vec::new();
        for (index, host) in config.get_hosts().iter().enumerate() {
            names.push(match host {
                Host::Tcp(host) if host.contains(':') => format!("[{host}]:{}", port(index)),
                // A part of a password, where an @ in it was not encoded.
                Host::Tcp(host) if !plain(host) => return Err(wrong("the host is not a name")),
                Host::Tcp(host) => format!("{host}:{}", port(index)),
                #[cfg(unix)]
                Host::Unix(path) => format!("unix:{}", path.display()),
            });
        }
        if names.is_empty() {
            return Err(wrong("the URL has no host"));
        }
        let mut name = names.join(",");
        if let Some(database) = config.get_dbname().filter(|name| plain(name)) {
            name = format!("{name}/{database}");
        }
        let username = config.get_user().map(str::to_owned);
        let password = config.get_password().map(String::from_utf8_lossy);
        let password = password.map(|password| password.into_owned());
        if config.get_application_name().is_none() {
            config.application_name("quorumlock");
        }
        // As with Redis: a server that vanished shows within seconds.
        config.keepalives_idle(Duration::from_secs(5));
        config.keepalives_interval(Duration::from_secs(1));
        config.keepalives_retries(3);
        if names.len() > 1 {
            // Standbys, and hosts that are gone, leave the others their turn.
            config.target_session_attrs(TargetSessionAttrs::ReadWrite);
        }
        if config.get_connect_timeout().is_none() {
            // For each address, also where one name has several.
            config.connect_timeout(Duration::from_millis(500));
        }
        let tls = (config.get_ssl_mode() == SslMode::Require).then(TlsFiles::default);
        let address = Address { config, tls };
        Ok(ParsedUrl {
            name,
            address: address::Address::Postgres(Box::new(address)),
            username,
            password,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(url: &str) -> String {
        let read = Address::read(url);
        read.map_or_else(|error| error.to_string(), |it| it.name)
    }

    #[test]
    fn the_name_says_where_it_is_and_no_secret() {
        for (url, expected) in [
            ("postgres://h/app", "h:5432/app"),
            ("postgresql://ada:secret@h:7000/app", "h:7000/app"),
            ("postgres://a:1,b:2/app", "a:1,b:2/app"),
            ("postgres://[::1]:7000", "[::1]:7000"),
            (
                "postgres:///app?host=/run/pg&password=secret",
                "unix:/run/pg/app",
            ),
        ] {
            assert_eq!(name(url), expected, "{url}");
        }
        for url in [
            "postgres:///app",
            "postgres://ada:se@cret@h/app",
            "postgres://ada:secret",
            "postgres://h?sslmode=secret",
            "postgres://h?secret=1",
            "postgres://h/app&password=secret",
            "postgres://h/app?password=se@cret",
            "postgres://h:7000/app?password=se@cret",
            "postgres://h/app?sslmode=prefer",
        ] {
            let error = name(url);
            assert!(error.contains("write postgres://"), "{url}: {error}");
            assert!(!error.contains("cret"), "{error}");
        }
    }

    #[test]
    fn user_and_password_are_found_in_both_places() {
        for url in [
            "postgres://ada:p%40ss@h",
            "postgres://h?user=ada&password=p%40ss",
        ] {
            let parsed = Address::read(url).unwrap();
            assert_eq!(parsed.username.as_deref(), Some("ada"));
            assert_eq!(parsed.password.as_deref(), Some("p@ss"));
        }
        let parsed = Address::read("postgres://a%2Fb%3F:%C3%B6%2F%25@h/c%26d%3De").unwrap();
        assert_eq!(parsed.username.as_deref(), Some("a/b?"));
        assert_eq!(parsed.password.as_deref(), Some("ö/%"));
    }
}
