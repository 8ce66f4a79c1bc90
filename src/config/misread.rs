//! Detects connection strings that a parser would accept, but with a meaning that their author did not intend.
//!
//! A misread string would give this client fewer nodes than its peers, or a different database. Valid strings can look
//! very similar, so every rule is narrow, and its error says how to write the string unambiguously.

use super::advice;
use super::keywords::{is_keyword_string, keyword_pairs};
use super::password::is_any_password;
use super::text::{unexpanded, unprocessed};
use crate::error::ConfigError;
use crate::net::url::{UrlParts, is_host};

const SEPARATORS: [char; 3] = [',', ';', ' '];

/// Returns an error if the parser would misread `text`, which is the connection string of one node.
pub(super) fn find(text: &str) -> Option<ConfigError> {
    if is_keyword_string(text) {
        return in_keywords(text);
    }
    let url = UrlParts::of(text)?;
    if url.login.is_some_and(hides_hosts) {
        return Some(several_logins());
    }
    // A URL parser would silently drop a control character at the end of the text.
    if (text.trim_end()).ends_with(|last: char| last.is_ascii_control()) {
        let problem = "ends with an invisible character";
        return Some(ConfigError::new(problem, "type the value again"));
    }
    if url.may_be_password() {
        return None;
    }
    leftovers(&url).or_else(|| list_in_path(&url))
}

/// Rejects `redis://x@a,y@b` in a variable or a flag. Commas separate nodes in those sources, so the text looks like
/// two nodes with a login each. The parser would read it as the single host `b` with the login `x@a,y`.
pub(super) fn check_one_login(text: &str) -> Result<(), ConfigError> {
    let login = UrlParts::of(text).and_then(|url| url.login?.split_once('@'));
    match login.is_some_and(|(_, rest)| rest.contains(',')) && !is_keyword_string(text) {
        true => Err(several_logins()),
        false => Ok(()),
    }
}

fn several_logins() -> ConfigError {
    let problem = "has a login inside its list of hosts, or a password that looks like one";
    let remedy = "repeat the scheme for each node, or in the password write @ as %40, a comma as \
                  %2C and ; as %3B";
    ConfigError::new(problem, remedy)
}

/// Whether the login of `redis://u:p@a,u:p@b` or `redis://a:6379,u:p@b` contains `a`, which was meant as a host.
fn hides_hosts(login: &str) -> bool {
    let (first, rest) = match login.split_once('@') {
        Some((first, rest)) => (Some(first), rest),
        None => (None, login),
    };
    let Some((host, after)) = rest.split_once(SEPARATORS) else {
        return false;
    };
    let Some((before_colon, _)) = after.split_once(':').filter(|_| is_host(host)) else {
        return false;
    };
    match (first, host.rsplit_once(':')) {
        (Some(first), _) => {
            let is_same_user = first.split(':').next() == before_colon.rsplit(SEPARATORS).next();
            is_same_user || host.contains(['.', ':'])
        }
        (None, Some((_, port))) => port.len() >= 4 && port.parse::<u16>().is_ok(),
        (None, None) => true,
    }
}

/// Finds a comment, a quote or an unexpanded variable that a parser would read as part of a host or database name.
/// Passwords may contain the same characters, so the login and the query are not searched.
fn leftovers(url: &UrlParts<'_>) -> Option<ConfigError> {
    let place = url.hosts_and_path();
    let is_variable = |piece: &str| {
        let is_for_cmd = piece.len() > 2 && piece.starts_with('%') && piece.ends_with('%');
        is_for_cmd || piece.starts_with('$') || piece.contains("${")
    };
    if place.split(['/', ':', ',']).any(is_variable) {
        return Some(unexpanded());
    }
    // A host that begins with % is the encoded directory of a socket.
    let is_end = url.query.is_none() && !place.starts_with('%') && !place.is_empty();
    unprocessed(&place).filter(|_| is_end)
}

/// Finds further nodes that would become a part of a socket's path or a database's name.
fn list_in_path(url: &UrlParts<'_>) -> Option<ConfigError> {
    let name = url.path.strip_prefix('/')?;
    if url.is_postgres() && name.contains('/') && name.contains(SEPARATORS) {
        let remedy = "write postgres://primary:5432,standby:5432/database";
        return Some(ConfigError::new(
            "the URL has a database after each host",
            remedy,
        ));
    }
    (url.hosts.is_empty() && (name.contains(",/") || name.contains(";/"))).then(|| {
        let remedy = "write unix:///run/a.sock,unix:///run/b.sock";
        ConfigError::new("lists several sockets after one scheme", remedy)
    })
}

/// Finds the syntax of other tools in `key=value` pairs. libpq would read the foreign syntax as part of one value, and
/// then connect to the local server or to the wrong database.
fn in_keywords(text: &str) -> Option<ConfigError> {
    // libpq would read all of `password=x,ssl=True,host:6380` as one password, so a string of only passwords is
    // rejected.
    if keyword_pairs(text).into_iter().all(is_any_password) {
        return Some(advice::unrecognized(text));
    }
    let is_free_text = |key: &str| ["pass", "options", "app"].iter().any(|it| key.contains(it));
    let pairs = keyword_pairs(text).into_iter();
    let mut pairs = pairs.filter_map(|pair| pair.split_once('='));
    pairs.find_map(|(key, value)| {
        let value = value.trim_start();
        let after_separator = value.split_once([',', ';']).map_or("", |(_, it)| it);
        let problem = if is_free_text(key) || value.starts_with('\'') {
            return None;
        } else if value.contains("://") || text.starts_with(char::is_uppercase) {
            return Some(advice::unrecognized(text));
        } else if value.ends_with([',', ';']) || after_separator.contains('=') {
            "separates its keywords with commas or semicolons, and not with spaces"
        } else if value.starts_with('"') {
            "has a value in double quotes, and only single quotes enclose one"
        } else if value.starts_with('$') {
            return Some(unexpanded());
        } else {
            return None;
        };
        Some(ConfigError::new(problem, advice::form_for_keywords(text)))
    })
}
