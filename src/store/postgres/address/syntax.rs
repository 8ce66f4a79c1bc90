//! The two forms of a libpq connection string: a URL, and `key=value` pairs.
//!
//! No error repeats a value. A character that should have been escaped can move part of a password
//! into any other part of the string.

use super::parameters::{Parameters, is_known};
use crate::error::ConfigError;
use crate::net::pairs::{Pair, take_pair};
use crate::net::url::{self, LoginEnd, UrlParts, query_pairs, split_query, split_scheme};

const URL_FORM: &str = "write postgres://user@host:5432/database?sslmode=verify-full; in user names \
                        and passwords write @ as %40, / as %2F, ? as %3F, & as %26 and % as %25, or move \
                        the password to the parameter ?password=, which takes / as it is";

const PAIRS_FORM: &str = "write host=db.example dbname=app user=app, and put a value that has \
                          spaces in single quotes";

/// Splits a connection string into its parameters. If a name occurs twice, the later value wins.
pub(super) fn parse(text: &str) -> Result<Parameters, ConfigError> {
    match UrlParts::split(text, LoginEnd::Libpq) {
        Some(url) if !url.scheme.contains('=') => parse_url(url),
        _ => parse_pairs(text),
    }
}

fn invalid_url(problem: &str) -> ConfigError {
    ConfigError::new(problem, URL_FORM)
}

fn decode(text: &str) -> Result<String, ConfigError> {
    match url::decode(text) {
        Some(text) if !text.contains('\0') => Ok(text),
        _ => Err(invalid_url("a part of the URL does not decode to text")),
    }
}

/// Reads the parameters from `scheme://[user[:password]@][host][:port][,…][/database][?key=value&…]`.
fn parse_url(url: UrlParts<'_>) -> Result<Parameters, ConfigError> {
    let is_jdbc = url.scheme.to_ascii_lowercase().starts_with("jdbc:");
    let (account, query) = (url.login.unwrap_or_default(), url.query.unwrap_or_default());
    let (user, password) = url.user_and_password().unwrap_or((account, ""));
    let database = url.path.strip_prefix('/').unwrap_or_default();
    let in_account = split_query(account).1.and_then(|it| it.split_once('='));
    if in_account.is_some_and(|(key, _)| is_known(key)) || database.contains(['&', '=']) {
        return Err(invalid_url("a parameter is taken for a part of a name"));
    }
    if database.contains(',') && database.contains('/') {
        let remedy = "write postgres://primary:5432,standby:5432/database";
        return Err(ConfigError::new(
            "the URL has a database after each host",
            remedy,
        ));
    }
    if url.hosts_and_path().contains('@') {
        return Err(invalid_url("the URL has an @ in its host or database"));
    }

    let servers: Vec<_> = url
        .hosts
        .split(',')
        .map(split_port)
        .collect::<Result<_, _>>()?;
    let (hosts, ports): (Vec<_>, Vec<_>) = servers.into_iter().unzip();
    let mut parameters = Parameters::default();
    for (key, value) in [
        ("user", user),
        ("password", password),
        ("host", &hosts.join(",")),
        ("port", &ports.join(",")),
        ("dbname", database),
    ] {
        if !value.is_empty() {
            parameters.set(key, decode(value)?, None)?;
        }
    }

    // With an unescaped / in the password, the real @ comes later, and what looks like a parameter
    // may be part of the password.
    let may_be_password = account.is_empty() && query.contains('@');
    // sqlx ends each URL that it prints with this parameter.
    let is_from_sqlx = query.contains("&statement-cache-capacity=");
    let (mut previous, mut jdbc_ssl) = (String::new(), false);
    for pair in query_pairs(query).filter(|pair| !pair.is_empty()) {
        let Some((key, value)) = pair.split_once('=') else {
            return Err(invalid_url("a parameter of the URL has no ="));
        };
        let key = decode(key)?;
        let value = match is_from_sqlx {
            true => decode_sqlx(&key, value)?,
            false => decode(value)?,
        };
        let hidden = describe(&previous).or(may_be_password.then_some("a parameter"));
        match (&*key, &*value.to_ascii_lowercase()) {
            ("ssl", "" | "true") if is_jdbc => jdbc_ssl = true,
            ("ssl", "false") if is_jdbc => jdbc_ssl = false,
            _ => parameters.set(&key, value, hidden)?,
        }
        previous = key;
    }
    // In a JDBC URL, `ssl` only sets the default of `sslmode`, regardless of the order of the parameters. The default
    // is `verify-full` if `ssl` is true, and `prefer` otherwise.
    if jdbc_ssl && parameters.get("sslmode").is_none() && !parameters.is_empty("sslmode") {
        parameters.set("sslmode", "verify-full".to_owned(), None)?;
    }
    Ok(parameters)
}

/// sqlx encodes a space as `+`, and prints `file: ` before the path of a certificate or key.
fn decode_sqlx(key: &str, value: &str) -> Result<String, ConfigError> {
    let value = decode(&value.replace('+', " "))?;
    match value.strip_prefix("file: ") {
        Some(path) if key.starts_with("ssl") => Ok(path.to_owned()),
        _ => Ok(value),
    }
}

/// How an error refers to an unknown parameter that follows the parameter `previous`. After `password`, the unknown
/// name may be the rest of the password, and must not be shown.
fn describe(previous: &str) -> Option<&'static str> {
    (previous == "password").then_some("the parameter after `password`")
}

/// Splits `host:port` or `[address]:port`. Either part may be empty.
fn split_port(server: &str) -> Result<(&str, &str), ConfigError> {
    let Some(bracketed) = server.strip_prefix('[') else {
        return Ok(server.split_once(':').unwrap_or((server, "")));
    };
    match bracketed.split_once(']') {
        Some((host, "")) if !host.is_empty() => Some((host, "")),
        Some((host, rest)) if !host.is_empty() => rest.strip_prefix(':').map(|port| (host, port)),
        _ => None,
    }
    .ok_or_else(|| invalid_url("an IPv6 address is not written as [::1]:5432"))
}

/// Parses `key = value key = 'a value'`, where a backslash escapes the next character.
fn parse_pairs(text: &str) -> Result<Parameters, ConfigError> {
    let invalid = |problem: &str| ConfigError::new(problem, PAIRS_FORM);
    let mut parameters = Parameters::default();
    let (mut rest, mut previous) = (text.trim_start(), "");
    while !rest.is_empty() {
        let pair = take_pair(&mut rest).filter(|pair| !pair.key.contains(char::is_whitespace));
        let Some(Pair { key, value, .. }) = pair else {
            return Err(invalid("a word of the connection string has no ="));
        };
        let value = value.ok_or_else(|| invalid("a quote is not closed"))?;
        // A URL with a login is rejected as a value, because any message that shows the value would leak its password.
        let has_login = split_scheme(&value).is_some_and(|(_, url)| url.contains('@'));
        if has_login && key != "password" {
            let problem = "a value of the connection string is a URL";
            return Err(ConfigError::new(
                problem,
                "write only the URL, without a key",
            ));
        }
        parameters.set(key, value, describe(previous))?;
        (rest, previous) = (rest.trim_start(), key);
    }
    Ok(parameters)
}
