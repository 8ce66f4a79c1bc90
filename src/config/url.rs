//! What the URL of a node says.

use percent_encoding::percent_decode_str;
use url::{Host, ParseError, Url};

use super::node::{Location, NodeAddress, Password};
use crate::error::ConfigError;
use crate::net::dial::{Endpoint, TlsFiles};
use crate::store;

const DEFAULT_PORT: u16 = 6379;

const FORM: &str = "write redis://host:6379, rediss://host:6379 or unix:///path; in user names and \
                    passwords write @ as %40, / as %2F, ? as %3F, # as %23, % as %25 and a space as \
                    %20, or give them apart from the URL";

fn wrong(problem: &str) -> ConfigError {
    ConfigError::new(problem, FORM)
}

/// Reads a URL.
///
/// # Errors
/// The part that is wrong, by its kind and never by its text.
pub(super) fn parse(text: &str) -> Result<NodeAddress, ConfigError> {
    let decode = |text: &str| match percent_decode_str(text).decode_utf8() {
        Ok(text) => Ok(text.into_owned()),
        Err(_) => Err(wrong(
            "a part of the URL is not UTF-8 text once it is decoded",
        )),
    };
    let number = |text: &str| match text.parse::<u32>() {
        Ok(number) => Ok(i64::from(number)),
        Err(_) => Err(wrong("the database is not a number")),
    };
    if let Some(located) = store::Address::read(text) {
        return located.map(NodeAddress::of_store);
    }
    let url = read(text)?;
    let (mut name, endpoint, path) = match url.scheme() {
        "redis" | "valkey" | "rediss" | "valkeys" => {
            let (name, endpoint) = tcp(&url)?;
            (name, endpoint, url.path().trim_start_matches('/'))
        }
        "unix" | "redis+unix" | "valkey+unix" if url.host().is_none() => {
            let path = decode(url.path())?;
            (
                format!("unix:{path}"),
                Endpoint::Unix { path: path.into() },
                "",
            )
        }
        "unix" => return Err(wrong("the path of the socket is not absolute")),
        _ => return Err(wrong("the scheme of the URL is not known")),
    };
    let mut database = if path.is_empty() { 0 } else { number(path)? };
    let mut username = match url.username() {
        "" => None,
        name => Some(decode(name)?),
    };
    let mut password = match url.password() {
        // The parser does not tell an empty password from none.
        None if text.contains(":@") => Some(String::new()),
        password => password.map(decode).transpose()?,
    };
    for pair in url.query().unwrap_or_default().split_terminator('&') {
        match pair.split_once('=') {
            Some(("db", text)) => database = number(text)?,
            Some(("user", text)) => username = Some(decode(text)?),
            Some(("pass", text)) => password = Some(decode(text)?),
            _ => {
                return Err(wrong(
                    "the URL has another parameter than db, user and pass",
                ));
            }
        }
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
    })
}

fn read(text: &str) -> Result<Url, ConfigError> {
    // The parser would drop some of it.
    if text.contains(|c: char| c.is_whitespace() || c.is_control()) {
        return Err(wrong("the URL contains white space"));
    }
    let url = Url::parse(text).map_err(|error| match error {
        ParseError::RelativeUrlWithoutBase => wrong("the URL has no scheme"),
        ParseError::EmptyHost => wrong("the URL has no host"),
        ParseError::InvalidPort => wrong("the port is not a number from 1 to 65535"),
        _ => wrong("the host is neither a name nor an address"),
    })?;
    match url.fragment() {
        Some(_) => Err(wrong("the URL contains a #")),
        None => Ok(url),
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
    let files = TlsFiles::default();
    let endpoint = match url.scheme() {
        "rediss" | "valkeys" => Endpoint::Tls { host, port, files },
        _ => Endpoint::Tcp { host, port },
    };
    Ok((name, endpoint))
}
