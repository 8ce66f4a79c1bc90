//! Parses the URL of a single Redis or Valkey server.

use url::{Host, ParseError, Url};

use super::address::{Location, NodeAddress};
use super::advice::ENCODING;
use super::password::Password;
use super::value::Value;
use crate::error::ConfigError;
use crate::net::dial::Endpoint;
use crate::net::tls::{TLS_PARAMETERS, TlsOptions};
use crate::net::url::{self as syntax, UrlParts, parse_standard, query_pairs, split_pair};

const DEFAULT_PORT: u16 = 6379;

pub(super) const SCHEMES: [&str; 7] = [
    "redis",
    "valkey",
    "rediss",
    "valkeys",
    "unix",
    "redis+unix",
    "valkey+unix",
];

const FORM: &str = "write redis://host:6379, rediss://host:6379 or unix:///path";

/// Parameters of other Redis clients that cannot affect a lock. They are ignored, so that URLs written for those
/// clients work unchanged.
const IGNORED: &str = "protocol decode_responses encoding client_name clientname connection_name \
                       health_check_interval socket_keepalive max_connections pool_size min_idle_conns family";

fn wrong(problem: &str) -> ConfigError {
    ConfigError::new(problem, FORM)
}

/// Parses a URL that has one of [`SCHEMES`].
///
/// # Errors
/// The URL is invalid. The error contains no part of a password.
pub(super) fn parse(text: &str) -> Result<NodeAddress, ConfigError> {
    let number = |text: &str| match text.parse::<u32>() {
        Ok(number) => Ok(i64::from(number)),
        Err(_) => Err(wrong("the database is not a number")),
    };
    let url = read(text)?;
    let (mut name, mut endpoint, path) = match url.scheme() {
        "redis" | "valkey" | "rediss" | "valkeys" => {
            let (name, endpoint) = tcp(&url)?;
            (name, endpoint, url.path().trim_matches('/'))
        }
        "unix" | "redis+unix" | "valkey+unix" if url.host().is_none() => {
            let path = decode(url.path())?;
            (
                format!("unix:{path}"),
                Endpoint::Unix { path: path.into() },
                "",
            )
        }
        _ => return Err(wrong("the path of the socket is not absolute")),
    };
    let mut database = if path.is_empty() { 0 } else { number(path)? };
    let mut username = match url.username() {
        "" => None,
        name => Some(decode(name)?),
    };
    let login = UrlParts::of(text).and_then(|parts| parts.login);
    let mut password = match url.password() {
        // The `url` crate returns `None` for an empty password too, so the login as written decides.
        None if login.is_some_and(|it| it.ends_with(':')) => Some(String::new()),
        password => password.map(decode).transpose()?,
    };
    let mut tls = Vec::new();
    // The fragment `#insecure` is how redis-rs turns certificate verification off. `read` allows no other fragment.
    if url.fragment().is_some() {
        tls.push(("skip_verify".to_owned(), "true".to_owned()));
    }
    for (key, value) in query_pairs(url.query().unwrap_or_default()).map(split_pair) {
        let is_tls = matches!(url.scheme(), "rediss" | "valkeys");
        match (&*key.to_ascii_lowercase(), &*value.to_ascii_lowercase()) {
            ("db" | "database", _) => database = number(value)?,
            ("user" | "username", _) => username = Some(decode(value)?),
            ("pass" | "password", _) => password = Some(decode(value)?),
            // An `ssl` or `tls` flag is accepted only if it agrees with the scheme.
            ("ssl" | "tls", flag) if bool::parse(flag).is_ok_and(|flag| flag == is_tls) => {}
            (key, _) if TlsOptions::is_parameter(key) => tls.push((key.to_owned(), decode(value)?)),
            (key, _) if IGNORED.split(' ').any(|ignored| ignored == key) => {}
            // After `pass=`, an unknown name may be the rest of a password with an unencoded `&`.
            (key, _) => return Err(unknown_parameter(key, has_password_parameter(&url))),
        }
    }
    if let Endpoint::Tls { options, .. } = &mut endpoint {
        let wrong = |problem| ConfigError::new(problem, TLS_PARAMETERS);
        *options = TlsOptions::from_parameters(&tls).map_err(wrong)?;
    } else if !tls.is_empty() {
        let problem = "has TLS parameters, but asks for no TLS";
        return Err(ConfigError::new(
            problem,
            "write rediss://, or drop the parameters",
        ));
    }
    if database != 0 {
        name.push_str(&format!("/{database}"));
    }
    Ok(NodeAddress {
        name,
        location: Location::Redis(endpoint),
        database,
        username,
        password: password.map(Password::Given),
        topology: None,
    })
}

/// Decodes the percent escapes in one part of a Redis URL.
pub(super) fn decode(text: &str) -> Result<String, ConfigError> {
    let problem = "a part of the URL is not UTF-8 text once it is decoded";
    syntax::decode(text).ok_or_else(|| ConfigError::new(problem, ENCODING))
}

fn has_password_parameter(url: &Url) -> bool {
    let query = url.query().unwrap_or_default();
    query.to_ascii_lowercase().contains("pass")
}

fn unknown_parameter(key: &str, may_be_secret: bool) -> ConfigError {
    let has_any = |words: &[&str]| words.iter().any(|word| key.contains(word));
    let remedy = if has_any(&["ssl", "tls", "cert", "_file", "verify", "insecure"]) {
        &format!("rediss:// turns TLS on, and {TLS_PARAMETERS}")
    } else if key.contains("timeout") {
        "remove it, and use the setting node_timeout"
    } else if key.contains("retr") {
        "remove it, and use the retry settings"
    } else {
        "a Redis URL takes db, user and pass; write & in a password as %26"
    };
    let is_word = key.len() <= 32 && key.chars().all(|c| c.is_ascii_alphabetic() || c == '_');
    match is_word && !may_be_secret {
        true => ConfigError::new(format!("the URL has the unknown parameter `{key}`"), remedy),
        false => ConfigError::new("the URL has an unknown parameter", remedy),
    }
}

fn read(text: &str) -> Result<Url, ConfigError> {
    // The `url` crate would silently drop some white space and control characters.
    if text.contains(|c: char| c.is_whitespace() || c.is_control()) {
        return Err(wrong("the URL contains white space"));
    }
    let url = parse_standard(text).map_err(|error| match error {
        ParseError::EmptyHost => wrong("the URL has no host"),
        ParseError::InvalidPort => wrong("the port is not a number from 1 to 65535"),
        _ => wrong("the host is neither a name nor an address"),
    })?;
    match url.fragment() {
        // After `pass=`, `#insecure` may be the end of a password with an unencoded `#`, which must not switch
        // verification off.
        Some("insecure") if has_password_parameter(&url) => {
            let remedy = "write &tls_verify=none, or # in a password as %23";
            Err(ConfigError::new("the URL has a # after a password", remedy))
        }
        None | Some("insecure") => Ok(url),
        Some(_) => Err(wrong("the URL contains a #")),
    }
}

fn tcp(url: &Url) -> Result<(String, Endpoint), ConfigError> {
    let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    let host = match url.host() {
        Some(Host::Domain(name)) if name.chars().all(allowed) => name.to_owned(),
        Some(Host::Ipv6(address)) => address.to_string(),
        _ => String::new(),
    };
    let port = url.port().unwrap_or(DEFAULT_PORT);
    if host.is_empty() || port == 0 {
        return Err(wrong(
            "the host is neither a name nor an address, or the port is 0",
        ));
    }
    let name = match host.contains(':') {
        true => format!("[{host}]:{port}"),
        false => format!("{host}:{port}"),
    };
    let options = TlsOptions::default();
    let endpoint = match url.scheme() {
        "rediss" | "valkeys" => Endpoint::Tls {
            host,
            port,
            options,
        },
        _ => Endpoint::Tcp { host, port },
    };
    Ok((name, endpoint))
}
