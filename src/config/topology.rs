//! The URLs of Sentinel services and clusters.
//!
//! ```text
//! redis+sentinel://user:pw@s1:26379,s2,s3/service/3?sentinel_user=…&sentinel_pass=…     one node
//! redis+cluster://user:pw@a:6379,b,c?slots=2730,8192,13653                              one node for each slot
//! ```
//!
//! The login, the database and the remaining parameters are handled by the parser of plain `redis://` URLs.

use super::address::{Location, NodeAddress, Topology};
use super::advice::unencoded_login;
use super::password::{Password, SentinelLogin};
use super::redis_url::{self, decode};
use crate::error::ConfigError;
use crate::net::dial::Endpoint;
use crate::net::url::{LoginEnd, UrlParts, has_port, query_pairs, split_pair};
use crate::proto::register::SLOTS;
use crate::proto::{HostPort, Locator};

const SENTINEL_PORT: u16 = 26_379;

/// The midpoints of three equal ranges of hash slots. These slots lie on different primaries of any cluster whose three
/// or more shards have contiguous ranges of equal size.
const DEFAULT_SLOTS: [u16; 3] = [2730, 8192, 13_653];

/// The most sentinels or cluster members (witnesses) in one URL. Each costs a connection and two queries per second.
const MAX_WITNESSES: usize = 15;

const SENTINEL_FORM: &str = "write redis+sentinel://host1:26379,host2:26379,host3:26379/service";
const CLUSTER_FORM: &str = "write redis+cluster://host1:6379,host2:6379,host3:6379";

/// Reads a Sentinel or cluster URL. `None` if `text` has another scheme.
///
/// # Errors
/// The URL is invalid. The error names the faulty part, and never contains a password.
pub(super) fn parse(text: &str) -> Option<Result<NodeAddress, ConfigError>> {
    let parts = UrlParts::split(text, LoginEnd::Standard)?;
    let scheme = parts.scheme.to_ascii_lowercase();
    let (base, kind) = scheme.split_once('+')?;
    let known = matches!(base, "redis" | "rediss" | "valkey" | "valkeys");
    (known && matches!(kind, "sentinel" | "cluster")).then(|| read(base, kind == "sentinel", parts))
}

/// Whether `text` is a Sentinel URL with the sentinels' password in it.
pub(super) fn has_sentinel_password(text: &str) -> bool {
    let topology = parse(text).and_then(|address| address.ok()?.topology);
    topology.is_some_and(|it| !it.sentinel.passwords.is_empty())
}

fn read(scheme: &str, is_sentinel: bool, parts: UrlParts<'_>) -> Result<NodeAddress, ConfigError> {
    let form = if is_sentinel {
        SENTINEL_FORM
    } else {
        CLUSTER_FORM
    };
    let wrong = |problem: &str| ConfigError::new(problem, form);
    let (hosts, path, query) = (parts.hosts, parts.path, parts.query.unwrap_or_default());
    // An `@` in the path or in a parameter's name is the real end of a password that has an unencoded `/` or `?`.
    let mut names = query_pairs(query).map(|pair| split_pair(pair).0);
    if path.contains('@') || names.any(|name| name.contains('@')) {
        return Err(unencoded_login(true));
    }
    if hosts.ends_with("#insecure") || parts.query.unwrap_or(path).ends_with("#insecure") {
        let remedy = "write the parameter tls_verify=none";
        return Err(ConfigError::new("the URL contains a #", remedy));
    }
    let is_forbidden = |c: char| c.is_whitespace() || c.is_control() || c == '#';
    if path.contains(is_forbidden) || query.contains(is_forbidden) {
        return Err(wrong("the URL contains white space or a #"));
    }
    let witnesses = witnesses(hosts, is_sentinel).map_err(wrong)?;

    let (mut sentinel, mut slots, mut others) = (SentinelLogin::default(), None, Vec::new());
    for pair in query_pairs(query) {
        let (name, value) = split_pair(pair);
        match (&*name.to_ascii_lowercase(), is_sentinel) {
            ("sentinel_user" | "sentinel_username", true) => {
                sentinel.usernames.push(decode(value)?)
            }
            ("sentinel_pass" | "sentinel_password", true) => {
                sentinel.passwords.push(Password::Given(decode(value)?));
            }
            ("slots", false) if slots.is_none() => slots = Some(read_slots(&decode(value)?)?),
            _ => others.push(pair),
        }
    }
    let path = path.trim_matches('/');
    let (locators, database) = if is_sentinel {
        let (service, database) = path.split_once('/').unwrap_or((path, ""));
        let service = decode(service)?;
        if service.is_empty() || service.contains(|c: char| c.is_whitespace() || c.is_control()) {
            return Err(wrong(
                "the URL does not name the service that the sentinels monitor",
            ));
        }
        (vec![Locator::Service(service.into())], database)
    } else {
        let slots = slots.unwrap_or(DEFAULT_SLOTS.into());
        (slots.into_iter().map(Locator::Slot).collect(), path)
    };

    // A service's name may contain a comma, but then only a database's number follows it.
    if path.contains(',') && !database.chars().all(|c| c.is_ascii_digit()) {
        return Err(wrong("the URL has a path after each host"));
    }

    // The node is named after the alphabetically first host, so that the name does not depend on the order of the
    // hosts.
    let first = witnesses
        .iter()
        .map(ToString::to_string)
        .min()
        .unwrap_or_default();
    let others = others.join("&");
    let plain = UrlParts {
        scheme,
        login: parts.login,
        hosts: &first,
        path: &format!("/{database}"),
        query: Some(&others),
    };
    // An error must not quote an unknown parameter, which may be the rest of a sentinel's password.
    let mut address = redis_url::parse(&plain.to_url()).map_err(|error| {
        match sentinel.passwords.is_empty() || others.is_empty() {
            true => error,
            false => ConfigError::new(
                "a part of the URL cannot be read",
                "write & in a password as %26",
            ),
        }
    })?;
    if !is_sentinel && address.database != 0 {
        return Err(wrong("quorumlock uses only database 0 of a cluster"));
    }
    if let [Locator::Service(service)] = &locators[..] {
        address.name = format!("{service}@{}", address.name);
    }
    address.topology = Some(Topology {
        locators,
        witnesses,
        sentinel,
    });
    Ok(address)
}

fn witnesses(hosts: &str, is_sentinel: bool) -> Result<Vec<HostPort>, &'static str> {
    let mut witnesses = Vec::new();
    for entry in hosts.split(',') {
        let location = redis_url::parse(&format!("redis://{entry}")).map(|it| it.location);
        let Ok(Location::Redis(Endpoint::Tcp { host, port })) = location else {
            return Err("an entry in the list of hosts is not host or host:port");
        };
        let witness = HostPort {
            host: host.to_ascii_lowercase().into(),
            port: if is_sentinel && !has_port(entry) {
                SENTINEL_PORT
            } else {
                port
            },
        };
        if witnesses.contains(&witness) {
            return Err("a host is listed twice, and would count twice towards a majority");
        } else if witnesses.len() == MAX_WITNESSES {
            return Err("the URL lists more than 15 hosts; three or five are enough");
        }
        witnesses.push(witness);
    }
    Ok(witnesses)
}

fn read_slots(text: &str) -> Result<Vec<u16>, ConfigError> {
    let mut slots = Vec::new();
    for slot in text.split(',') {
        match slot.parse() {
            Ok(slot) if usize::from(slot) < SLOTS && !slots.contains(&slot) => slots.push(slot),
            _ => {
                let problem = "slots is not a list of different numbers from 0 to 16383";
                return Err(ConfigError::new(problem, "write ?slots=2730,8192,13653"));
            }
        }
    }
    Ok(slots)
}

impl NodeAddress {
    /// Adds the sentinels' credentials that were given separately from the URL.
    ///
    /// # Errors
    /// The credentials are given twice or are incomplete, or the node has no sentinels.
    pub(super) fn add_sentinel_login(&mut self, given: &SentinelLogin) -> Result<(), ConfigError> {
        let topology = self.topology.as_mut();
        let Some(topology) = topology.filter(|it| matches!(it.locator(), Locator::Service(_)))
        else {
            return match given.usernames.is_empty() && given.passwords.is_empty() {
                true => Ok(()),
                false => Err(ConfigError::new(
                    "has credentials for sentinels, but no sentinels",
                    SENTINEL_FORM,
                )),
            };
        };
        let login = &mut topology.sentinel;
        login.usernames.extend_from_slice(&given.usernames);
        login.passwords.extend_from_slice(&given.passwords);
        match (login.usernames.len(), login.passwords.len()) {
            (0, 0) | (0 | 1, 1) => Ok(()),
            (1, 0) => Err(ConfigError::new(
                "has a user name for the sentinels without a password",
                "add sentinel_password, sentinel_password_env or sentinel_password_file",
            )),
            _ => Err(ConfigError::new(
                "has two user names or passwords for the sentinels",
                "give each once, in the URL or beside it",
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::{Config, Node, RestartGuard};

    fn names(url: &str) -> Vec<String> {
        Config::new([url]).check().unwrap().node_names()
    }

    #[test]
    fn sentinel_node_name_ignores_the_order_of_hosts() {
        assert_eq!(names("redis+sentinel://b,a,[::1]:1/main"), ["main@[::1]:1"]);
        assert_eq!(
            names("VALKEY+SENTINEL://u:p@b,a/main/3"),
            ["main@a:26379/3"]
        );
        let settings = Config::new(["redis+sentinel://a/main"]).check().unwrap();
        assert_eq!(settings.restart_guard, RestartGuard::Auto);
    }

    #[test]
    fn cluster_is_one_node_for_each_slot() {
        let default = ["slot-2730@a:6379", "slot-8192@a:6379", "slot-13653@a:6379"];
        assert_eq!(names("redis+cluster://a,b,c"), default);
        assert_eq!(names("redis+cluster://a:7000/?slots=0"), ["slot-0@a:7000"]);
    }

    #[test]
    fn invalid_url_names_its_cause_but_no_password() {
        for (url, cause) in [
            ("redis+sentinel://:s3cret@a,b", "does not name the service"),
            ("redis+sentinel://:s3cret@a,,b/m", "list of hosts"),
            ("redis+sentinel://a,A:26379/m", "listed twice"),
            ("redis+sentinel://:s3/cret@a/m", "must be encoded"),
            ("redis+sentinel://:s3?cret@a/m", "must be encoded"),
            (
                "redis+sentinel://a/m?sentinel_pass=s3&cret",
                "cannot be read",
            ),
            ("redis+sentinel://a/m?sentinel_user=u", "without a password"),
            ("redis+sentinel://a/m?slots=1", "unknown parameter"),
            ("redis+sentinel://a/m/x", "not a number"),
            ("redis+cluster://a/1", "only database 0"),
            ("redis+cluster://a?slots=1,1", "different numbers"),
            ("redis+cluster://a?slots=16384", "different numbers"),
            (
                "redis+cluster://a?sentinel_pass=s3cret",
                "unknown parameter",
            ),
        ] {
            let error = Config::new([url]).validate().unwrap_err().to_string();
            assert!(
                error.contains(cause) && !error.contains("cret"),
                "{url}: {error}"
            );
        }
    }

    #[test]
    fn duplicate_service_or_unused_sentinel_login_is_refused() {
        let twice = Config::new(["redis+sentinel://a,b/m", "redis+sentinel://b,c/m"]);
        assert!(
            twice
                .validate()
                .unwrap_err()
                .to_string()
                .contains("same server")
        );
        let services = [
            "redis+sentinel://a/m",
            "redis+sentinel://a/n",
            "redis://a:26379",
        ];
        Config::new(services).validate().unwrap();
        let stray = Config::default().node(Node::url("redis://a").sentinel_password("x"));
        assert!(
            stray
                .validate()
                .unwrap_err()
                .to_string()
                .contains("no sentinels")
        );
    }
}
