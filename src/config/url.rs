//! What the URL of a node says.

use percent_encoding::percent_decode_str;
use url::{Host, ParseError, Url};

use super::advice;
use super::list::is_keyword_string;
use super::node::{Location, NodeAddress, Password};
use super::text::{check_len, unprocessed};
use crate::error::ConfigError;
use crate::net::dial::{Endpoint, TlsFiles};
use crate::store;

const DEFAULT_PORT: u16 = 6379;

const SCHEMES: [&str; 7] = [
    "redis",
    "valkey",
    "rediss",
    "valkeys",
    "unix",
    "redis+unix",
    "valkey+unix",
];

const FORM: &str = "write redis://host:6379, rediss://host:6379 or unix:///path";

pub(super) const ENCODING: &str = "in user names and passwords write @ as %40, / as %2F, ? as %3F, # as %23, % as %25 \
                        and a space as %20, or give them apart from the URL";

/// Parameters of other Redis clients that cannot affect a lock, so that their URLs work unchanged.
const IGNORED: &str = "protocol decode_responses encoding client_name clientname connection_name \
                       health_check_interval socket_keepalive max_connections pool_size min_idle_conns family";

fn wrong(problem: &str) -> ConfigError {
    ConfigError::new(problem, FORM)
}

/// Reads a URL.
///
/// # Errors
/// The part that is wrong, by its kind and never by its text.
pub(super) fn parse(text: &str) -> Result<NodeAddress, ConfigError> {
    check_len(text)?;
    if let Some(error) = leftovers(text) {
        return Err(error);
    }
    if let Some(address) = super::topology::parse(text) {
        return address;
    }
    if let Some(located) = store::Address::read(text) {
        return located.map(NodeAddress::of_store);
    }
    let scheme = text.split_once(':').map_or("", |(scheme, _)| scheme);
    let is_url = text
        .get(scheme.len()..)
        .is_some_and(|rest| rest.starts_with(":/"));
    if !is_url || !SCHEMES.contains(&&*scheme.to_ascii_lowercase()) {
        return Err(advice::unrecognized(text));
    }
    parse_redis(text).map_err(|error| explain(text, error))
}

/// Finds a comment, a quote or a variable at the end of a URL, where a parser would take it for a part of
/// the database's name. Passwords may contain any of them, so the user info and the query are not searched.
fn leftovers(text: &str) -> Option<ConfigError> {
    // To libpq, `password=x,ssl=True,host:6380` is only a password, for the local PostgreSQL server.
    if is_keyword_string(text) && super::export::without_password(text).0.is_empty() {
        return Some(advice::unrecognized(text));
    }
    let (_, rest) = text
        .split_once("://")
        .filter(|_| !is_keyword_string(text))?;
    let after_user = rest.rsplit('@').next()?;
    let is_plain = !rest.contains('?') && !after_user.starts_with('%') && !after_user.is_empty();
    unprocessed(after_user).filter(|_| is_plain)
}

/// Replaces a parser's error by its cause, where the text shows one.
fn explain(text: &str, error: ConfigError) -> ConfigError {
    if let Some(cause) = advice::other_syntax(&text.to_ascii_lowercase()) {
        return cause;
    }
    let rest = text.split_once("://").map_or("", |(_, rest)| rest);
    let (user, host) = rest.rsplit_once('@').unwrap_or(("", rest));
    let host = host.split(['/', '?']).next().unwrap_or_default();
    if rest.contains("://") {
        ConfigError::new("contains a second scheme", "separate URLs with commas")
    } else if rest.starts_with('/') && !text.contains("unix:")
        || host.is_empty() && rest.contains("@/")
    {
        ConfigError::new(
            "the URL has no host",
            "for a socket write unix:///path?pass=PASSWORD",
        )
    } else if user.contains(['/', '?', '#', ' ']) && !user.contains("pass=") {
        ConfigError::new(
            "the user name or password contains a character that must be encoded",
            ENCODING,
        )
    } else if host.contains([',', ';']) {
        ConfigError::new(
            "an entry in the list of hosts is not host:port",
            "write redis://a:6379,b:6379,c:6379",
        )
    } else if (host.contains("::") || host.matches(':').count() > 2) && !host.contains('[') {
        ConfigError::new("an IPv6 address needs brackets", "write redis://[::1]:6379")
    } else {
        error
    }
}

pub(super) fn parse_redis(text: &str) -> Result<NodeAddress, ConfigError> {
    let decode = |text: &str| match percent_decode_str(text).decode_utf8() {
        Ok(text) => Ok(text.into_owned()),
        Err(_) => Err(ConfigError::new(
            "a part of the URL is not UTF-8 text once it is decoded",
            ENCODING,
        )),
    };
    let number = |text: &str| match text.parse::<u32>() {
        Ok(number) => Ok(i64::from(number)),
        Err(_) => Err(wrong("the database is not a number")),
    };
    let url = read(text)?;
    let (mut name, endpoint, path) = match url.scheme() {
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
    let mut password = match url.password() {
        // The parser does not tell an empty password from none.
        None if text.contains(":@") => Some(String::new()),
        password => password.map(decode).transpose()?,
    };
    for pair in url.query().unwrap_or_default().split_terminator('&') {
        let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
        let is_tls = matches!(url.scheme(), "rediss" | "valkeys");
        match (&*key.to_ascii_lowercase(), &*value.to_ascii_lowercase()) {
            ("db" | "database", _) => database = number(value)?,
            ("user" | "username", _) => username = Some(decode(value)?),
            ("pass" | "password", _) => password = Some(decode(value)?),
            // These only repeat what the scheme says.
            ("ssl" | "tls", "true") | ("ssl_cert_reqs", "required" | "cert_required") if is_tls => {
            }
            ("ssl" | "tls", "false") if !is_tls => {}
            (key, _) if IGNORED.split(' ').any(|ignored| ignored == key) => {}
            // After `pass=`, an unknown name may be the rest of a password with an unencoded `&`.
            (key, _) => {
                return Err(unknown_parameter(
                    key,
                    url.query()
                        .is_some_and(|it| it.to_ascii_lowercase().contains("pass")),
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
        topology: None,
    })
}

fn unknown_parameter(key: &str, may_be_secret: bool) -> ConfigError {
    let has_any = |words: &[&str]| words.iter().any(|word| key.contains(word));
    let remedy = if has_any(&["ssl", "tls", "cert", "verify", "insecure"]) {
        "rediss:// turns TLS on, and always verifies the certificate; for a private authority give the node a ca_file"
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
    // The parser would drop some of it.
    if text.contains(|c: char| c.is_whitespace() || c.is_control()) {
        return Err(wrong("the URL contains white space"));
    }
    let url = Url::parse(text).map_err(|error| match error {
        ParseError::EmptyHost => wrong("the URL has no host"),
        ParseError::InvalidPort => wrong("the port is not a number from 1 to 65535"),
        _ => wrong("the host is neither a name nor an address"),
    })?;
    match url.fragment() {
        Some("insecure") => Err(unknown_parameter("insecure", false)),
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
