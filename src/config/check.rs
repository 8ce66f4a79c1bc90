//! Validation: turns a [`Config`] into [`Settings`] that need no further checks.

use std::num::NonZeroU32;
use std::time::Duration;

use super::address::{Location, NodeAddress};
use super::duration::show;
use super::password::Password;
use super::settings::Settings;
use super::table::Values;
use super::{Config, NODES, Node};
use crate::error::{ConfigError, Origin};
use crate::proto::key;
use crate::quorum::nodes::MAX_NODES;
use crate::quorum::{Cohort, Drift, RestartGuard, Retry, Wait};
use crate::store::StoreKind;

const MAX_PREFIX_LEN: usize = 1024;

/// The limit of `cohort.max_handoffs` with fencing. A grant reserves 127 fencing tokens for exclusive holders: one for
/// the first holder, and one for each handover within the client.
const MAX_HANDOFFS: u32 = 126;

impl Config {
    /// Checks everything that can be checked without I/O.
    ///
    /// # Errors
    /// The first setting that cannot be used.
    pub(crate) fn check(&self) -> Result<Settings, ConfigError> {
        let nodes = self.addresses()?;
        let given = &self.values;
        let drift = given.check()?;
        let single_store = nodes.iter().any(NodeAddress::is_store);
        let (restart_guard, restart_delay) = given.restart(&nodes, single_store, drift)?;
        given.check_plain_keys(&nodes, &self.nodes_origin)?;
        super::client_name::check(&given.client_name)
            .map_err(|error| given.attribute("client_name", error))?;
        let mut settings = Settings {
            nodes,
            hooks: self.hooks.clone(),
            prefix: given.prefix.clone(),
            ttl: given.ttl(),
            max_ttl: given.max_ttl,
            long_leases: given.long_leases,
            wait: given.wait.0.map_or(Wait::Forever, Wait::For),
            drift,
            retry: given.retry(),
            auto_extend: given.auto_extend,
            max_hold: given.max_hold.0,
            cohort: Cohort {
                max_handoffs: given.cohort_max_handoffs,
                max_time: given.cohort_max_time,
            },
            restart_guard,
            restart_delay,
            fencing: given.fencing,
            plain_keys: given.plain_keys,
            given: given.clone(),
        };
        settings.ttl = settings.lease_times(None, settings.auto_extend)?.0.ttl();
        Ok(settings)
    }

    fn addresses(&self) -> Result<Vec<NodeAddress>, ConfigError> {
        let count = self.nodes.len();
        if count == 0 {
            let remedy = "list the URLs of all nodes, in code, in a file or in QUORUMLOCK_NODES";
            let error = ConfigError::new("no node is given", remedy);
            return Err(error.of(NODES, "", &self.nodes_origin));
        }
        // If a caller passes one string instead of a list, rustc suggests adding `.chars()`. That compiles, and turns
        // each character into a node.
        let is_character = |node: &Node| node.url.chars().count() <= 1;
        if count > 1 && self.nodes_origin == Origin::Code && self.nodes.iter().all(is_character) {
            let remedy = "pass [url] and not url.chars(), or call Client::open_url";
            let error = ConfigError::new("are single characters", remedy);
            return Err(error.of(NODES, "", &self.nodes_origin));
        }
        check_node_count(count, &self.nodes_origin)?;
        let mut addresses: Vec<NodeAddress> = Vec::with_capacity(count);
        for (index, node) in self.nodes.iter().enumerate() {
            let name = format!("{NODES}[{index}]");
            let address = node
                .address_with(&self.hooks)
                .map_err(|error| error.of(&name, "", &node.origin))?;
            let wrong = |problem: String, remedy: &str| {
                Err(ConfigError::new(problem, remedy).of(&name, &address.name, &node.origin))
            };
            // The empty password of `redis://user:@host` only marks `user` as a name.
            let is_empty =
                matches!(&address.password, Some(Password::Given(given)) if given.is_empty());
            if self.hooks.credentials.is_some() && address.password.is_some() && !is_empty {
                let problem = "has a password, and credentials_with gives another".into();
                return wrong(problem, "give it in one of the two places");
            }
            let mut others = addresses.iter();
            if let Some(twin) = others.position(|other| other.is_server_of(&address)) {
                let problem = format!("is the same server as {NODES}[{twin}]");
                let remedy = if address.topology.is_some() {
                    "list all sentinels of a service, or all members of a cluster, in one URL"
                } else {
                    "list independent servers only: each has one vote"
                };
                return wrong(problem, remedy);
            }
            if let Some(first) = addresses.first_mut()
                && (first.is_store() || address.is_store())
            {
                if first.join(&address) {
                    continue;
                }
                let problem = "cannot be mixed with another store, since each decides by itself who holds a lock".into();
                let remedy = if is_postgres(first) && is_postgres(&address) {
                    "name one store only; a primary and its standbys belong in one URL, as in \
                     postgres://primary:5432,standby:5432/database"
                } else {
                    "name one store only, and give its members the same scheme, path and TLS files"
                };
                return wrong(problem, remedy);
            }
            if address.is_store() && self.hooks.connect.is_some() {
                let problem = "makes its own connections, and connect_with is set".into();
                return wrong(
                    problem,
                    "leave connect_with out, and let a tunnel listen on a port",
                );
            }
            addresses.push(address);
        }
        let nodes: Vec<_> = addresses
            .into_iter()
            .flat_map(NodeAddress::into_nodes)
            .collect();
        check_node_count(nodes.len(), &self.nodes_origin)?;
        Ok(nodes)
    }
}

impl Values {
    /// Checks each setting by itself, and the constraints between settings that do not depend on the TTL.
    fn check(&self) -> Result<Drift, ConfigError> {
        self.check_durations()?;
        let wrong = |names: &str, problem: &str, remedy: &str| {
            Err(self.attribute(names, ConfigError::new(problem, remedy)))
        };
        if self.prefix.len() > MAX_PREFIX_LEN {
            return wrong("prefix", "is longer than 1 KiB", "use a shorter one");
        }
        // Stray characters in a prefix that was set in code cause only a warning. This lets a program keep sharing
        // locks with clients that already run with that prefix.
        if self.origin("prefix") != Origin::Code
            && let Some(error) = super::prefix::stray_characters(&self.prefix)
        {
            return Err(self.attribute("prefix", error));
        }
        if self.retry_attempts == Some(0) {
            let problem = "an acquire makes at least one attempt";
            return wrong(
                "retry.attempts",
                problem,
                "write 1 for no retry, or \"unlimited\"",
            );
        }
        let retry = self.retry();
        if retry.delay > retry.max_delay {
            let problem = "is longer than the longest delay";
            return wrong("retry.delay retry.max_delay", problem, "change one of them");
        }
        if self.fencing && self.cohort_max_handoffs > MAX_HANDOFFS {
            let problem = "is more than 126, the most that fencing has tokens for";
            let remedy = "lower it, or set fencing to false";
            return wrong("cohort.max_handoffs fencing", problem, remedy);
        }
        match Drift::new(self.drift_factor, self.drift_margin) {
            // With a factor of 1, the drift allowance would consume the whole TTL.
            Some(drift) if self.drift_factor < 1.0 => Ok(drift),
            _ => {
                let problem = "is not a number from 0 to below 1";
                wrong(
                    "drift.factor",
                    problem,
                    "write 0.01 or \"1%\" for one percent",
                )
            }
        }
    }

    /// The TTL that was asked for. Its default is capped by `max_ttl`.
    pub(super) fn ttl(&self) -> Duration {
        match self.origin("ttl") {
            Origin::Default => self.ttl.min(self.max_ttl),
            _ => self.ttl,
        }
    }

    /// The retry settings. If only one of the two delays is given, the default of the other makes room for it.
    fn retry(&self) -> Retry {
        let (mut delay, mut max_delay) = (self.retry_delay, self.retry_max_delay);
        if self.origin("retry.max_delay") == Origin::Default {
            max_delay = max_delay.max(delay);
        } else if self.origin("retry.delay") == Origin::Default {
            delay = delay.min(max_delay);
        }
        Retry {
            delay,
            max_delay,
            jitter: self.retry_jitter,
            attempts: self.retry_attempts.and_then(NonZeroU32::new),
        }
    }

    /// Checks that the nodes support `plain_keys`, which stores each lock under its bare name (P39).
    fn check_plain_keys(&self, nodes: &[NodeAddress], origin: &Origin) -> Result<(), ConfigError> {
        let (problem, remedy) = if !self.plain_keys {
            return Ok(());
        } else if nodes.iter().any(NodeAddress::is_store) {
            ("applies to Redis and Valkey only", "remove it")
        } else if nodes.iter().any(NodeAddress::is_slot) {
            let problem =
                "cannot be used with a cluster, where a lock is a key in each of several slots";
            (
                problem,
                "use independent servers or Sentinel, or take both locks during the migration",
            )
        } else {
            return Ok(());
        };
        let node = nodes.iter().find(|node| node.is_store() || node.is_slot());
        let error =
            ConfigError::new(problem, remedy).given(node.map(|node| (NODES, &*node.name, origin)));
        Err(self.attribute("plain_keys", error))
    }

    /// Returns the effective restart guard, and how long a restarted node is excluded from quorums (P10).
    fn restart(
        &self,
        nodes: &[NodeAddress],
        single_store: bool,
        drift: Drift,
    ) -> Result<(RestartGuard, Duration), ConfigError> {
        let guard = match self.restart_guard {
            // A database or consensus store keeps its locks across a restart and is the only node, so it needs no
            // guard.
            _ if single_store => RestartGuard::Off,
            // A single server waits only for one TTL, which limits no lease and needs no agreement between clients.
            // The full guard stays on for Sentinel.
            RestartGuard::Auto | RestartGuard::TrustAof if matches!(nodes, [only] if only.topology.is_none()) => {
                RestartGuard::Off
            }
            guard => guard,
        };
        let least = least_restart_delay(self.max_ttl, drift);
        let whole = Duration::from_secs(least.as_secs() + u64::from(least.subsec_nanos() > 0));
        let delay = self.restart_delay.unwrap_or(whole);
        if guard == RestartGuard::Off || delay >= least {
            return Ok((guard, delay));
        }
        let problem = format!(
            "is too short: a node that restarted without its data could grant a lock that is still \
             held, until {} have passed",
            show(least)
        );
        let remedy = "raise it, lower max_ttl on every client of these nodes, or set restart_guard \
                      to \"off\"";
        // On a single server, the delay applies only because of a strict guard.
        let names = match guard {
            RestartGuard::Strict => "restart_delay max_ttl drift.factor restart_guard",
            _ => "restart_delay max_ttl drift.factor",
        };
        Err(self.attribute(names, ConfigError::new(problem, remedy)))
    }

    /// Attributes an error to one of the space-separated settings in `names`: the first that the user set, or the first
    /// in the list if all have their defaults. The message also gives the values and origins of the others.
    pub(super) fn attribute(&self, names: &str, error: ConfigError) -> ConfigError {
        let rows = self.rows();
        let rows = names
            .split(' ')
            .filter_map(|name| rows.iter().find(|row| row.name == name));
        let first = rows.clone().next();
        let first_set = rows.clone().find(|row| row.origin != Origin::Default);
        let Some(blamed) = first_set.or(first) else {
            return error;
        };
        let others = rows.filter(|row| row.name != blamed.name);
        error
            .of(&blamed.name, &blamed.value, &blamed.origin)
            .given(others.map(|row| (&*row.name, &*row.value, &row.origin)))
    }

    /// Adds the values and origins of the settings `names` to the message.
    pub(super) fn cite(&self, names: &[&str], error: ConfigError) -> ConfigError {
        let rows = self.rows();
        let cited = rows.iter().filter(|row| names.contains(&&*row.name));
        error.given(cited.map(|row| (&*row.name, &*row.value, &row.origin)))
    }
}

fn is_postgres(node: &NodeAddress) -> bool {
    matches!(&node.location, Location::Store(store) if store.kind() == StoreKind::Postgres)
}

/// Checks the number of nodes.
///
/// # Errors
/// There are more nodes than a client supports.
pub(super) fn check_node_count(count: usize, origin: &Origin) -> Result<(), ConfigError> {
    if count <= MAX_NODES {
        return Ok(());
    }
    let error = ConfigError::new(format!("are more than {MAX_NODES}"), "5 are usual");
    Err(error.of(NODES, &format!("{count} nodes"), origin))
}

/// Checks that `resource` is a valid lock name.
///
/// # Errors
/// The name is empty or too long.
pub(crate) fn check_resource(resource: &[u8]) -> Result<(), ConfigError> {
    let length = resource.len();
    if (1..=key::LONGEST_RESOURCE).contains(&length) {
        return Ok(());
    }
    let problem = "the name of a resource has 1 byte to 64 KiB";
    let remedy = "name what is to be locked, or lock a digest of a longer name";
    Err(ConfigError::new(problem, remedy).of("resource", &format!("{length} bytes"), &Origin::Code))
}

/// Checks that the nodes support shared (read) locks.
///
/// # Errors
/// The store is not Redis or Valkey.
pub(crate) fn check_shared(settings: &Settings) -> Result<(), ConfigError> {
    if !settings.is_store() {
        return Ok(());
    }
    let remedy = "use nodes of Redis or Valkey, or lock without `shared`";
    let error = ConfigError::new("locks in this store cannot be shared", remedy);
    Err(error.of("shared", "true", &Origin::Code))
}

/// The shortest safe `restart_delay`. A restarted node may have lost a lease of `max_ttl`, which drift can lengthen, and
/// reports its uptime only in whole seconds. `drift.margin` is no part of the bound.
pub(super) fn least_restart_delay(max_ttl: Duration, drift: Drift) -> Duration {
    let margin = drift.allowance(Duration::ZERO);
    max_ttl + drift.allowance(max_ttl).saturating_sub(margin) + Duration::from_secs(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(config: Config) -> Settings {
        config.check().unwrap()
    }

    fn secs(secs: u64) -> Duration {
        Duration::from_secs(secs)
    }

    fn three() -> Config {
        Config::new(["redis://a", "redis://b", "redis://c"])
    }

    #[test]
    fn defaults_match_the_documentation() {
        let settings = check(three());
        let (timing, every) = settings.lease_times(None, true).unwrap();
        assert_eq!((settings.ttl, settings.max_ttl), (secs(10), secs(60)));
        assert_eq!(settings.wait, Wait::For(secs(30)));
        assert_eq!(timing.node_timeout(), Duration::from_millis(500));
        assert_eq!(every, Some(secs(10) / 3));
        assert_eq!(settings.restart_delay, secs(62));
        assert_eq!(settings.restart_guard, RestartGuard::Auto);
    }

    #[test]
    fn default_ttl_is_capped_by_max_ttl() {
        assert_eq!(check(three().max_ttl(secs(2))).ttl, secs(2));
        assert_eq!(check(three().max_ttl(secs(20))).ttl, secs(10));
        let longer = three().max_ttl(secs(2)).ttl(secs(10));
        assert!(longer.auto_extend(false).check().is_err());
    }

    #[test]
    fn single_node_waits_one_ttl_unless_strict() {
        use RestartGuard::{Auto, Strict, TrustAof};
        let one_ttl = Duration::from_millis(11_100);
        for (guard, delay, limit) in [
            (Auto, one_ttl, None),
            (TrustAof, one_ttl, None),
            (Strict, secs(62), Some(secs(60))),
        ] {
            let settings = check(Config::new(["redis://a"]).restart_guard(guard));
            assert_eq!(settings.vote_guard(), guard);
            assert_eq!(settings.vote_delay(), delay);
            assert_eq!(settings.lease_limit(false), limit);
        }
    }

    #[test]
    fn short_ttl_shortens_the_node_timeout() {
        for millis in [10, 50, 100, 150, 300, 1_000, 5_000, 60_000] {
            let settings = check(three().ttl(Duration::from_millis(millis)));
            let (timing, every) = settings.lease_times(None, true).unwrap();
            let validity = timing.ttl() - settings.drift.allowance(timing.ttl());
            assert!(
                every.unwrap() + timing.node_timeout() < validity,
                "{millis}"
            );
        }
    }
}
