//! A node as the user configures it, and its validation into a [`NodeAddress`].

use std::fmt;
use std::path::PathBuf;

use super::address::{Location, NodeAddress};
use super::password::{Password, SentinelLogin};
use super::url;
use crate::error::{ConfigError, Origin};
use crate::net::dial::Endpoint;
use crate::net::hook::Hooks;
use crate::net::tls::{TlsOptions, TlsVerify};

/// One node: its URL, and optional credentials and TLS settings that are kept out of the URL.
///
/// The URL is `redis://[user[:password]@]host[:port][/database]`, or the same with `valkey://`; with `rediss://` or
/// `valkeys://` for TLS (feature `tls`); or `unix:///path[?db=3&user=..&pass=..]`. User and password are
/// percent-encoded there; the methods of `Node` take them unencoded. Give a password in one place only.
///
/// `redis+sentinel://[user:password@]sentinel1[:26379],sentinel2,…/service[/database]` is the primary that these
/// sentinels report. `redis+cluster://[user:password@]member1[:6379],member2,…[?slots=1,2,3]` is three slots of a
/// cluster, each of which is a node. In both schemes, `rediss`, `valkey` or `valkeys` may replace `redis`.
///
/// With the feature `postgres`, `postgres://[user[:password]@]host[:port]/database` is a PostgreSQL server, which must
/// be the only node. Parameters, `key=value` strings, `PG*` variables and `~/.pgpass` work as in psql, except that
/// `sslmode=require` (feature `tls`) always checks the certificate.
///
/// With the feature `etcd`, `etcd://[user[:password]@]host[:port]` is a member of an etcd cluster, and with TLS
/// `etcds://`. All members together are one store; the first member's user and password apply to all.
///
/// With the feature `zookeeper`, `zookeeper://[user[:password]@]host[:port][/chroot]` is a server of ZooKeeper, and
/// with TLS `zookeepers://`. User and password are used for ZooKeeper's `digest` authentication.
///
/// With TLS, the URL of every store takes the parameters `ca_file`, `cert_file`, `key_file` and `tls_verify`. The
/// methods of `Node` override these parameters.
///
/// Neither `Debug` nor `Display` shows a password.
///
/// ```
/// use quorumlock::{Config, Node};
///
/// let by_file = Node::url("redis://a/3").username("locker").password_file("/run/secrets/locker");
/// let by_variable = Node::url("redis://b").password_env("LOCKER_PASSWORD");
/// let in_code = Node::url("valkey://c:7000").password("p@s/s#1%25");
/// assert_eq!(by_file.to_string(), "a:6379/3");
/// Config::default().node(by_file).node(by_variable).node(in_code).validate()?;
///
/// let over_tls = Node::url("rediss://d")
///     .ca_file("/etc/ca.pem")
///     .client_cert_file("/etc/locker.pem")
///     .client_key_file("/etc/locker.key");
/// assert_eq!(Config::default().node(over_tls).validate().is_ok(), cfg!(feature = "tls-no-provider"));
/// # Ok::<(), quorumlock::ConfigError>(())
/// ```
#[derive(Clone)]
pub struct Node {
    pub(super) url: String,
    pub(super) username: Option<String>,
    /// Every password that was given. Validation refuses more than one.
    pub(super) passwords: Vec<Password>,
    pub(super) files: TlsOptions,
    /// The value of `tls_verify` as it was written.
    pub(super) tls_verify: Option<String>,
    pub(super) sentinel: SentinelLogin,
    pub(super) origin: Origin,
}

impl Node {
    /// The node at `url`.
    #[must_use]
    pub fn url(url: impl Into<String>) -> Self {
        Node {
            url: url.into(),
            username: None,
            passwords: Vec::new(),
            files: TlsOptions::default(),
            tls_verify: None,
            sentinel: SentinelLogin::default(),
            origin: Origin::Code,
        }
    }

    /// The user name.
    #[must_use]
    pub fn username(mut self, name: impl Into<String>) -> Self {
        self.username = Some(name.into());
        self
    }

    /// The password.
    #[must_use]
    pub fn password(mut self, password: impl Into<String>) -> Self {
        self.passwords.push(Password::Given(password.into()));
        self
    }

    /// The environment variable with the password. It is read for every new connection.
    #[must_use]
    pub fn password_env(mut self, variable: impl Into<String>) -> Self {
        self.passwords.push(Password::Env(variable.into()));
        self
    }

    /// The file that contains the password. One trailing newline is ignored. The file is read for every new connection,
    /// so a changed password needs no restart. While it is missing or empty, a call that may wait keeps trying.
    #[must_use]
    pub fn password_file(mut self, file: impl Into<PathBuf>) -> Self {
        self.passwords.push(Password::File(file.into()));
        self
    }

    /// The user name for the sentinels of a `redis+sentinel://` URL.
    #[must_use]
    pub fn sentinel_username(mut self, name: impl Into<String>) -> Self {
        self.sentinel.usernames.push(name.into());
        self
    }

    /// The password for the sentinels of a `redis+sentinel://` URL. The node's own password is never sent to the
    /// sentinels.
    ///
    /// ```
    /// use quorumlock::{Config, Node};
    ///
    /// let service = Node::url("redis+sentinel://s1,s2,s3/main")
    ///     .password("for the primary")
    ///     .sentinel_password("for the sentinels");
    /// Config::default().node(service).validate()?;
    /// # Ok::<(), quorumlock::ConfigError>(())
    /// ```
    #[must_use]
    pub fn sentinel_password(mut self, password: impl Into<String>) -> Self {
        self.sentinel
            .passwords
            .push(Password::Given(password.into()));
        self
    }

    /// The environment variable with the sentinels' password. It is read for every new connection.
    #[must_use]
    pub fn sentinel_password_env(mut self, variable: impl Into<String>) -> Self {
        self.sentinel.passwords.push(Password::Env(variable.into()));
        self
    }

    /// The file with the sentinels' password. It is read for every new connection.
    #[must_use]
    pub fn sentinel_password_file(mut self, file: impl Into<PathBuf>) -> Self {
        self.sentinel.passwords.push(Password::File(file.into()));
        self
    }

    /// A PEM file with the certificate authorities to trust, instead of the system's. It may also hold the
    /// server's own certificate, such as a self-signed one.
    ///
    /// With this file, the client accepts three kinds of server certificate that browsers refuse:
    ///
    /// - a self-signed certificate, if exactly that certificate is in the file;
    /// - a certificate of X.509 version 1;
    /// - a certificate that names its host only in the common name.
    ///
    /// Without it, a self-signed certificate works if exactly that certificate is in the system's store, and it has the
    /// host as a subject alternative name. A root certificate must itself be valid and allowed to sign, like any other
    /// issuer.
    ///
    /// On PostgreSQL the file may hold just an intermediate authority, whereas `sslrootcert` must hold the self-signed
    /// root. With `sslmode=require` and this file, the client checks the host name too.
    #[must_use]
    pub fn ca_file(mut self, file: impl Into<PathBuf>) -> Self {
        self.files.ca = Some(file.into());
        self
    }

    /// A PEM file with the client certificate. `cert_file` in TOML.
    #[must_use]
    pub fn client_cert_file(mut self, file: impl Into<PathBuf>) -> Self {
        self.files.certificate = Some(file.into());
        self
    }

    /// A PEM file with the key of the client certificate. `key_file` in TOML.
    #[must_use]
    pub fn client_key_file(mut self, file: impl Into<PathBuf>) -> Self {
        self.files.key = Some(file.into());
        self
    }

    /// How much of the server's certificate is verified. The default is [`TlsVerify::Full`], or for PostgreSQL the
    /// level that `sslmode` implies.
    ///
    /// Unlike psql, the client ignores a host name's final dot, verifies `hostaddr` if there is no `host`, and treats an
    /// empty `PGSSLMODE` as unset. It is stricter about unusual kinds of key, server certificates with `CA:TRUE`, and
    /// rare forms of name constraints, policies and revocation lists. Channel binding needs a server certificate that is
    /// signed with ECDSA or RSA PKCS #1. In a `jdbc:` URL without an `sslmode`, `ssl=true` means `verify-full`.
    ///
    /// ```
    /// use quorumlock::{Config, Node, TlsVerify};
    ///
    /// // The provider's certificate names no host.
    /// let node = Node::url("rediss://10.0.0.3").ca_file("/etc/provider.pem").tls_verify(TlsVerify::Chain);
    /// assert_eq!(Config::default().node(node).validate().is_ok(), cfg!(feature = "tls-no-provider"));
    /// ```
    #[must_use]
    pub fn tls_verify(self, level: TlsVerify) -> Self {
        self.tls_verify_text(level.to_string())
    }

    pub(super) fn tls_verify_text(mut self, level: String) -> Self {
        self.tls_verify = Some(level);
        self
    }

    /// The TLS settings that were given separately from the URL.
    fn tls_options(&self) -> Result<TlsOptions, ConfigError> {
        let wrong = || ConfigError::new("has an unknown tls_verify", "write full, chain or none");
        let verify = self.tls_verify.as_deref();
        Ok(TlsOptions {
            verify: verify
                .map(|it| TlsVerify::parse(it).ok_or_else(wrong))
                .transpose()?,
            ..self.files.clone()
        })
    }

    /// Whether the node is PostgreSQL, etcd or ZooKeeper, which grant locks without a client-side quorum.
    pub(super) fn is_store(&self) -> bool {
        url::parse(&self.url).is_ok_and(|address| address.is_store())
    }

    /// Whether the password is `${NAME}`, which its author expected to be substituted.
    pub(super) fn has_variable_for_password(&self) -> bool {
        let password = self.address().ok().and_then(|address| address.password);
        matches!(password, Some(Password::Given(it)) if it.starts_with("${") && it.ends_with('}'))
    }

    pub(super) fn from(mut self, origin: &Origin) -> Self {
        self.origin = origin.clone();
        self
    }

    /// The names of the environment variables that hold this node's passwords.
    pub(super) fn password_variables(&self) -> impl Iterator<Item = &str> {
        let passwords = self.passwords.iter().chain(&self.sentinel.passwords);
        passwords.filter_map(|password| match password {
            Password::Env(name) => Some(&**name),
            _ => None,
        })
    }

    /// Validates the node and returns its parsed address. Password files and variables are not read here, since their
    /// contents may change.
    ///
    /// # Errors
    /// The node is invalid. The error contains no part of a password.
    pub(super) fn address(&self) -> Result<NodeAddress, ConfigError> {
        self.address_with(&Hooks::default())
    }

    /// As [`Node::address`], for a client whose hooks may supply the password.
    pub(super) fn address_with(&self, hooks: &Hooks) -> Result<NodeAddress, ConfigError> {
        let mut address = url::parse(&self.url)?;
        address.add_sentinel_login(&self.sentinel)?;
        let user_twice = self.username.is_some() && address.username.is_some();
        let passwords = self.passwords.len() + usize::from(address.password.is_some());
        address.username = address.username.or_else(|| self.username.clone());
        address.password = address.password.or_else(|| self.passwords.first().cloned());
        let beside_url = self.tls_options()?;
        let has_tls_options = !beside_url.is_empty();
        let tls = match &mut address.location {
            Location::Redis(Endpoint::Tls { options, .. }) => Some(options),
            Location::Store(address) => address.tls(),
            _ => None,
        };
        let is_tls = tls.is_some();
        let mut half_a_pair = false;
        if let Some(options) = tls {
            *options = beside_url.or(options.clone());
            half_a_pair = options.certificate.is_some() != options.key.is_some();
        }
        let (problem, remedy) = if user_twice || passwords > 1 {
            (
                "has two user names or passwords",
                "give each once, in the URL or beside it",
            )
        } else if address.username.is_some()
            && passwords == 0
            && hooks.credentials.is_none()
            && !address.is_store()
        {
            let remedy = "add password, password_env or password_file; for a password alone write \
                          redis://:PASSWORD@host, and for a user without one redis://user:@host";
            ("has a user name without a password", remedy)
        } else if has_tls_options && !is_tls {
            (
                "has TLS files or tls_verify, but its URL asks for no TLS",
                "write rediss://, etcds:// or zookeepers://, for PostgreSQL sslmode=require, or drop them",
            )
        } else if is_tls && !cfg!(feature = "tls-no-provider") {
            let remedy = "enable the feature `tls` of quorumlock, or use a URL without TLS";
            ("asks for TLS, which this build does not have", remedy)
        } else if half_a_pair {
            ("has only one of cert_file and key_file", "give both")
        } else {
            return Ok(address);
        };
        Err(ConfigError::new(problem, remedy))
    }
}

impl<T: Into<String>> From<T> for Node {
    fn from(url: T) -> Self {
        Node::url(url)
    }
}

/// Shows host, port and database. No part of an invalid URL is shown, since it may contain a password.
impl fmt::Display for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match url::parse(&self.url) {
            Ok(address) => f.write_str(&address.name),
            Err(_) => f.write_str("[unusable URL]"),
        }
    }
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Node({self})")
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;
    use std::sync::Arc;

    use super::*;
    use futures::executor::block_on;
    use proptest::prelude::*;

    const USER: &str = "a@b";
    const PASSWORD: &str = "p@s/s#1%25:+=?&[é ";
    const ENCODED: &str = "p%40s%2Fs%231%2525%3A%2B%3D%3F%26%5B%C3%A9%20";

    fn address(url: &str) -> NodeAddress {
        Node::url(url)
            .address()
            .unwrap_or_else(|error| panic!("{url}: {error}"))
    }

    fn credentials(node: &Node) -> Result<(Option<String>, Option<String>), String> {
        let target = node.address().unwrap().target(&Hooks::default());
        let who = block_on(target.credentials()).map_err(|fault| fault.to_string())?;
        Ok((who.username, who.password))
    }

    #[test]
    fn credentials_hook_allows_a_user_in_the_url() {
        for (login, is_valid) in [("ada", true), ("ada:", true), ("ada:secret", false)] {
            let config = crate::Config::new([format!("redis://{login}@h")])
                .credentials_with(async |_| Ok(crate::Credentials::new("token")));
            assert_eq!(config.validate().is_ok(), is_valid, "{login}");
        }
    }

    #[test]
    fn credentials_hook_defaults_to_the_nodes_user() {
        let token = crate::Credentials::new("token");
        for (given, user) in [(token.clone(), "ada"), (token.username("bob"), "bob")] {
            let hooks = Hooks {
                credentials: Some(Arc::new(move |_| Box::pin(ready(Ok(given.clone()))))),
                connect: None,
            };
            let target = Node::url("redis://ada:@h")
                .address()
                .unwrap()
                .target(&hooks);
            let who = block_on(target.credentials()).unwrap();
            assert_eq!(who.username.as_deref(), Some(user));
            assert_eq!(who.password.as_deref(), Some("token"));
        }
    }

    #[test]
    fn urls_give_the_expected_node_names() {
        for (url, name) in [
            ("redis://a", "a:6379"),
            ("REDIS://a/", "a:6379"),
            ("valkey://a:7001/2", "a:7001/2"),
            ("redis://redis_1.local:65535", "redis_1.local:65535"),
            ("redis://127.0.0.1:1", "127.0.0.1:1"),
            ("redis://:p@[fe80::1]:7000/3", "[fe80::1]:7000/3"),
            ("unix:///run/redis.sock?db=3", "unix:/run/redis.sock/3"),
        ] {
            assert_eq!(address(url).name, name, "{url}");
        }
        for url in ["rediss://a", "valkeys://a"] {
            let tls = Node::url(url).address();
            assert_eq!(tls.is_ok(), cfg!(feature = "tls-no-provider"), "{url}");
        }
    }

    #[test]
    fn credentials_are_identical_from_every_source() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), format!("{PASSWORD}\n")).unwrap();
        for node in [
            Node::url(format!("redis://a%40b:{ENCODED}@[::1]:6379/3")),
            Node::url("redis://a%40b:p@s%2Fs%231%2525:+=%3F&[é%20@h"),
            Node::url("unix:///s?user=a%40b&pass=p%40s%2Fs%231%2525:+=?%26[é%20"),
            Node::url("redis://a%40b@h").password(PASSWORD),
            Node::url("redis://h")
                .username(USER)
                .password_file(file.path()),
        ] {
            let found = credentials(&node).unwrap();
            assert_eq!(
                found,
                (Some(USER.into()), Some(PASSWORD.into())),
                "{node:?}"
            );
        }
        let (user, password) = credentials(&Node::url("redis://user:@h")).unwrap();
        assert_eq!(
            (user.as_deref(), password.as_deref()),
            (Some("user"), Some(""))
        );
    }

    #[test]
    fn unreadable_password_error_names_its_source() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let by_file = Node::url("redis://h").password_file(file.path());
        for (content, why) in [(&b"\n"[..], "is empty"), (b"\xff\xfe", "cannot be read")] {
            std::fs::write(file.path(), content).unwrap();
            let error = credentials(&by_file).unwrap_err();
            assert!(error.contains(why), "{error}");
        }
        let unset = Node::url("redis://h").password_env("QUORUMLOCK_NO_SUCH_VARIABLE");
        let error = credentials(&unset).unwrap_err();
        assert!(
            error.contains("NO_SUCH_VARIABLE, named by password_env, is not set"),
            "{error}"
        );
    }

    #[test]
    fn error_names_the_invalid_part_of_a_node() {
        for (url, part) in [
            ("", "empty"),
            ("a:6379", "scheme"),
            ("http://a", "scheme"),
            ("redis://", "host"),
            ("redis://u:p@", "no host"),
            ("redis://a b", "white space"),
            ("redis://a:0", "port"),
            ("redis://a:65536", "port"),
            ("redis://[::1", "host"),
            ("redis://bücher", "host"),
            ("redis://a,redis://b", "second scheme"),
            ("redis://a/x", "database"),
            ("redis://a/-1", "database"),
            ("redis://a?colour=blue", "parameter `colour`"),
            ("redis://a#frag", "#"),
            ("unix://run/redis.sock", "absolute"),
            ("unix:///s?timeout=1", "parameter `timeout`"),
        ] {
            let error = Node::url(url).address().unwrap_err().to_string();
            assert!(error.contains(part), "{url}: {error}");
        }
    }

    proptest! {
        #[test]
        fn percent_encoded_password_is_decoded_unchanged(password in "\\PC{1,30}") {
            let encoded = percent_encoding::utf8_percent_encode(
                &password,
                percent_encoding::NON_ALPHANUMERIC,
            );
            let (_, read) = credentials(&Node::url(format!("redis://:{encoded}@h"))).unwrap();
            prop_assert_eq!(read, Some(password));
        }

        #[test]
        fn no_error_repeats_a_password(rest in "\\PC{0,20}") {
            let node = Node::url(format!("redis://user:hunter2{rest}"));
            let said = format!("{node} {node:?} {:?}", node.address().err());
            // Unless an `@` follows, `user:hunter2` may be read as a host and port, which errors are allowed to show.
            prop_assert!(!rest.contains('@') || !said.contains("hunter2"), "{}", said);
        }
    }
}
