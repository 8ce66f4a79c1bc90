//! Builds the errors for connection strings that have no supported scheme, or that their store's parser rejects.
//!
//! These strings were usually copied from another tool. Their shape suggests the intended store, and the error shows
//! the correct URL form for that store. A password may be anywhere in the string, so no message quotes the string.

use super::keywords::is_keyword_string;
use super::text::unprocessed;
use crate::error::ConfigError;
use crate::net::url::{LoginEnd, UrlParts, scheme_before_slash, split_scheme};

const REDIS: &str = "write redis://host:6379, or with TLS and a password \
                     rediss://:PASSWORD@host:6380";
const SENTINEL: &str = "write redis+sentinel://host1:26379,host2:26379/service";
const CLUSTER: &str = "write redis+cluster://host1:6379,host2:6379";
const POSTGRES: &str = "for PostgreSQL write postgres://user:PASSWORD@host:5432/database";
const ETCD: &str = "for etcd write etcd://host1:2379,host2:2379, or etcds:// with TLS";
const ZOOKEEPER: &str = "for ZooKeeper write zookeeper://host1:2181,host2:2181/chroot";
const SOCKET: &str = "write unix:///run/redis.sock for Redis, or \
                      postgres:///database?host=/run/postgresql for PostgreSQL";
const ANY: &str =
    "begin it with redis://, rediss://, unix://, postgres://, etcd:// or zookeeper://";
const ONLY_URLS: &str = "give only the URLs, with commas between them";

/// The remedy for a user name or password with a character that must be percent-encoded.
pub(super) const ENCODING: &str = "in user names and passwords write @ as %40, / as %2F, ? as %3F, # as %23, % as %25 \
                        and a space as %20, or use password_env in a config file";

/// The error for a login with an unencoded delimiter. Compose and Kubernetes cannot encode a password that they
/// substitute into a variable, so a Redis URL is also offered the parameter that needs less encoding.
pub(super) fn unencoded_login(is_redis: bool) -> ConfigError {
    let problem = "the user name or password contains a character that must be encoded";
    let parameter = if is_redis {
        ", or move the password to the parameter ?pass=, which takes /, @ and ? as they are"
    } else {
        ""
    };
    ConfigError::new(problem, [ENCODING, parameter].concat())
}

/// Explains why `text` is not a URL of a supported store.
pub(super) fn unrecognized(text: &str) -> ConfigError {
    if text.is_empty() {
        let remedy =
            "list the URLs of all nodes, and check for a doubled comma or an unset variable";
        return ConfigError::new("is empty", remedy);
    }
    let lower = text.to_ascii_lowercase();
    if let Some(error) = other_syntax(&lower).or_else(|| unprocessed(text)) {
        return error;
    }
    let by_port = form_by_port(&lower);
    let Some((scheme, _)) = split_scheme(&lower) else {
        if lower.starts_with(['/', '.']) {
            return ConfigError::new("is a path, and has no scheme", SOCKET);
        }
        // This matches the fragments of a YAML list that remain after its URLs have been split off.
        if lower.ends_with(':') || !lower.contains(char::is_alphanumeric) {
            return ConfigError::new("is not a URL", ONLY_URLS);
        }
        if let Some(form) = scheme_before_slash(&lower).and_then(form_by_name) {
            return ConfigError::new("the scheme must be followed by ://", form);
        }
        // Several hosts before one path are how ZooKeeper's clients write a chroot.
        let by_shape = (lower.contains(',') && lower.contains('/')).then_some(ZOOKEEPER);
        let by_key = lower.split_once('=').and_then(|it| form_by_name(it.0));
        let form = by_port.or(by_key).or(by_shape);
        return ConfigError::new("has no scheme", form.unwrap_or(ANY));
    };
    if scheme.contains(|c: char| !c.is_ascii_alphanumeric() && !"+-_.:".contains(c)) {
        return ConfigError::new("has other text before the scheme", ONLY_URLS);
    }
    match (scheme, form_by_name(scheme)) {
        ("http" | "https", _) => {
            let problem = "http and https are not schemes of a store";
            let is_rest_api = lower.contains("upstash");
            let form = if is_rest_api { REDIS } else { ETCD };
            ConfigError::new(problem, by_port.unwrap_or(form))
        }
        (_, Some(form)) => ConfigError::new("the scheme is not known", form),
        (_, None) => ConfigError::new("the scheme is not known", by_port.unwrap_or(ANY)),
    }
}

/// Looks for a common mistake in `text`, which its parser has rejected. Returns an error that is more precise than the
/// parser's, or `None` to keep the parser's error.
pub(super) fn explain(text: &str) -> Option<ConfigError> {
    let lower = text.to_ascii_lowercase();
    if is_keyword_string(text) {
        let is_other_store = form_for_keywords(text) != POSTGRES;
        return other_syntax(&lower).filter(|_| is_other_store);
    }
    let (scheme, rest) = split_scheme(&lower)?;
    let url = UrlParts::split(&lower, LoginEnd::Last)?;
    let (login, host) = (url.login.unwrap_or_default(), url.hosts);
    let query = (url.query).filter(|it| !it.is_empty() && !it.contains("pass"));
    if let Some(cause) = query.and_then(unprocessed) {
        return Some(cause);
    }
    let (scheme, port) = match form_by_name(scheme) {
        // libpq's syntax has other rules, and its parser names the cause itself.
        Some(POSTGRES) => return None,
        Some(ETCD) => ("etcd", 2379),
        Some(ZOOKEEPER) => ("zookeeper", 2181),
        Some(SOCKET) => ("unix", 0),
        _ => ("redis", 6379),
    };
    let has_no_host = scheme == "redis" && rest.starts_with('/') || rest.contains("@/");
    let (problem, remedy) = if let Some(cause) = other_syntax(&lower) {
        return Some(cause);
    } else if rest.contains("://") {
        let remedy = "give each URL one scheme, and separate URLs with commas";
        ("contains a second scheme", remedy.to_owned())
    } else if has_no_host && host.is_empty() && matches!(scheme, "redis" | "unix") {
        let remedy = "for a socket write unix:///path?pass=PASSWORD";
        ("the URL has no host", remedy.to_owned())
    } else if login.contains(['/', '?', '#', ' ']) && !login.contains("pass=") {
        return Some(unencoded_login(matches!(scheme, "redis" | "unix")));
    } else if scheme == "unix" {
        return None;
    } else if host.contains([',', ';']) {
        let remedy = format!("write {scheme}://a:{port},b:{port},c:{port}");
        ("an entry in the list of hosts is not host:port", remedy)
    } else if (host.contains("::") || host.matches(':').count() > 2) && !host.contains('[') {
        let remedy = format!("write {scheme}://[::1]:{port}");
        ("an IPv6 address needs brackets", remedy)
    } else {
        return None;
    };
    Some(ConfigError::new(problem, remedy))
}

/// The URL form to recommend for a `key=value` string. It is PostgreSQL's form, unless the string contains the
/// well-known port of another store.
pub(super) fn form_for_keywords(text: &str) -> &'static str {
    form_by_port(text).unwrap_or(POSTGRES)
}

/// Recognizes connection strings and command lines that are not URLs. `text` is in lower case.
fn other_syntax(text: &str) -> Option<ConfigError> {
    let compact = text.replace(' ', "");
    let has_any = |words: &[&str]| words.iter().any(|word| compact.contains(word));
    let program = text.split(' ').next().unwrap_or_default();
    let (problem, form) = if has_any(&[",servicename="]) {
        ("is a StackExchange.Redis string for Sentinel", SENTINEL)
    } else if has_any(&[",password=", ",ssl=", ",abortconnect=", ",defaultdatabase="]) {
        ("is a StackExchange.Redis connection string", REDIS)
    } else if has_any(&[";database=", ";username=", ";userid=", ";port="]) {
        ("is an ADO.NET connection string", POSTGRES)
    } else if has_any(&["=http://", "=https://"]) {
        ("is an option of etcd, and not a list of client URLs", ETCD)
    } else if text.starts_with("server.") && text.contains('=') {
        (
            "is a line of zoo.cfg, with the ports between servers",
            ZOOKEEPER,
        )
    } else if matches!(
        program,
        "redis-cli" | "valkey-cli" | "psql" | "etcdctl" | "zkcli.sh"
    ) {
        ("is a command line", form_by_name(program).unwrap_or(ANY))
    } else if is_keyword_string(text) && text.contains("://") {
        ("has a name and = before the URL", "give only the URL")
    } else if is_keyword_string(text) {
        let form = form_for_keywords(text);
        ("is a list of keywords, and has no scheme", form)
    } else {
        return None;
    };
    Some(ConfigError::new(problem, form))
}

/// The URL form to recommend for another tool's scheme or program name, such as `zk` or `redis+tls`.
fn form_by_name(name: &str) -> Option<&'static str> {
    let forms = [
        ("sentinel", SENTINEL),
        ("cluster", CLUSTER),
        ("sock", SOCKET),
        ("unix", SOCKET),
        ("redis", REDIS),
        ("valkey", REDIS),
        ("postg", POSTGRES),
        ("pg", POSTGRES),
        ("psql", POSTGRES),
        ("etcd", ETCD),
        ("zk", ZOOKEEPER),
        ("zoo", ZOOKEEPER),
    ];
    let found = forms.into_iter().find(|(word, _)| name.contains(word));
    found.map(|(_, form)| form)
}

/// The URL form of the store whose well-known port appears in `text`.
fn form_by_port(text: &str) -> Option<&'static str> {
    let after_colons = text.split([':', '=']).skip(1);
    let mut ports = after_colons.filter_map(|it| it.split(|c: char| !c.is_ascii_digit()).next());
    ports.find_map(|port| match port {
        "6379" | "6380" => Some(REDIS),
        "26379" => Some(SENTINEL),
        "5432" | "5433" | "6432" => Some(POSTGRES),
        "2379" | "2380" => Some(ETCD),
        "2181" | "2281" => Some(ZOOKEEPER),
        _ => None,
    })
}
