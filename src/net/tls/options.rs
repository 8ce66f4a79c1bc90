//! A node's TLS settings, and the URL parameters that give them.

use std::fmt;
use std::path::PathBuf;

use super::ConfigCache;

/// How much of a server's certificate is verified. The connection is encrypted at every level.
///
/// Set it with [`Node::tls_verify`](crate::Node::tls_verify), or as `tls_verify=full`, `chain` or `none` in a
/// node's URL or table. [`Client::check`](crate::Client::check) reports the two weaker levels.
///
/// ```
/// assert_eq!(quorumlock::TlsVerify::default().to_string(), "full");
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum TlsVerify {
    /// A trusted authority must have issued the certificate, for the host in the URL.
    #[default]
    Full,
    /// A trusted authority must have issued the certificate, for any host. Use it with a private authority, since
    /// public ones issue certificates to everybody.
    Chain,
    /// Any certificate is accepted. An attacker who can redirect the connection learns the password.
    None,
}

impl TlsVerify {
    /// Reads the value of `tls_verify`.
    pub(crate) fn parse(text: &str) -> Option<TlsVerify> {
        let mut levels = [TlsVerify::Full, TlsVerify::Chain, TlsVerify::None].into_iter();
        levels.find(|level| level.to_string().eq_ignore_ascii_case(text))
    }
}

/// The value of `tls_verify`.
impl fmt::Display for TlsVerify {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            TlsVerify::Full => "full",
            TlsVerify::Chain => "chain",
            TlsVerify::None => "none",
        })
    }
}

/// The set of parameter names with which a connection was configured. Error messages use the same names in their
/// advice.
#[cfg(feature = "tls-no-provider")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Dialect {
    /// This crate's `ca_file` and `tls_verify`. The file may hold an intermediate authority, or the server's own
    /// certificate.
    Own,
    /// libpq's `sslrootcert` and `sslmode`. With these parameters the client must accept nothing that psql refuses, so
    /// a chain must also be one that OpenSSL would build, up to a self-signed root.
    #[cfg_attr(not(feature = "postgres"), allow(dead_code))]
    Libpq,
}

/// The TLS settings that the user has configured for a node. The files are in PEM format.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct TlsOptions {
    /// Without this file, the system's authorities are trusted.
    pub(crate) ca: Option<PathBuf>,
    pub(crate) certificate: Option<PathBuf>,
    pub(crate) key: Option<PathBuf>,
    pub(crate) verify: Option<TlsVerify>,
    pub(crate) cache: ConfigCache,
}

/// The remedy for a wrong TLS parameter.
pub(crate) const TLS_PARAMETERS: &str = "the TLS parameters are ca_file, cert_file and key_file, each with a \
                                         path, and tls_verify=full, chain or none";

/// The accepted parameter names for each file: ours, etcdctl's and redis-py's.
const CA: [&str; 3] = ["ca_file", "cacert", "ssl_ca_certs"];
const CERTIFICATE: [&str; 3] = ["cert_file", "cert", "ssl_certfile"];
const KEY: [&str; 3] = ["key_file", "key", "ssl_keyfile"];

/// The parameters that set the level of verification: ours, two of redis-py, and one of go-redis.
const LEVEL: [&str; 4] = [
    "tls_verify",
    "ssl_cert_reqs",
    "ssl_check_hostname",
    "skip_verify",
];

impl TlsOptions {
    /// Whether [`TlsOptions::from_parameters`] reads the parameter with this name.
    pub(crate) fn is_parameter(name: &str) -> bool {
        let mut names = CA.iter().chain(&CERTIFICATE).chain(&KEY).chain(&LEVEL);
        names.any(|known| *known == name)
    }

    /// Reads the decoded parameters of a URL, and skips those that are not about TLS.
    ///
    /// # Errors
    /// A parameter is invalid. The message may name the parameter, but never shows its value.
    pub(crate) fn from_parameters(parameters: &[(String, String)]) -> Result<Self, String> {
        let get = |names: &[&str]| {
            let mut found = parameters.iter().filter(|it| names.contains(&&*it.0));
            match (found.next(), found.next()) {
                (_, Some((name, _))) => Err(format!("the parameter `{name}` is given twice")),
                (Some((name, value)), _) if value.is_empty() => {
                    Err(format!("the parameter `{name}` is empty"))
                }
                (found, None) => Ok(found.map(|(_, value)| value.as_str())),
            }
        };
        let level = |name: &str, meaning: fn(&str) -> Option<TlsVerify>| {
            let wrong = || format!("the parameter `{name}` has a value that is not supported");
            let value = get(&[name])?.map(str::to_ascii_lowercase);
            value.map(|it| meaning(&it).ok_or_else(wrong)).transpose()
        };
        let required = level("ssl_cert_reqs", |value| {
            match value.trim_start_matches("cert_") {
                "none" => Some(TlsVerify::None),
                // To a Python client, `optional` means the same as `required`.
                "optional" | "required" => Some(TlsVerify::Full),
                _ => None,
            }
        })?;
        let host_name = level("ssl_check_hostname", |value| {
            flag(value, TlsVerify::Full, TlsVerify::Chain)
        })?;
        // redis-py ignores `ssl_check_hostname` if no certificate is required.
        let of_python = match required {
            Some(TlsVerify::None) => required,
            _ => host_name.or(required),
        };
        let of_go = level("skip_verify", |value| {
            flag(value, TlsVerify::None, TlsVerify::Full)
        })?;
        let levels = [level("tls_verify", TlsVerify::parse)?, of_python, of_go];
        let mut levels = levels.into_iter().flatten();
        let verify = levels.next();
        if levels.any(|other| Some(other) != verify) {
            return Err("the URL asks for two different levels of verification".to_owned());
        }
        Ok(TlsOptions {
            ca: get(&CA)?.map(PathBuf::from),
            certificate: get(&CERTIFICATE)?.map(PathBuf::from),
            key: get(&KEY)?.map(PathBuf::from),
            verify,
            cache: ConfigCache::default(),
        })
    }

    /// Returns these options, with the cache and each unset option taken from `defaults`.
    pub(crate) fn or(self, defaults: TlsOptions) -> TlsOptions {
        TlsOptions {
            ca: self.ca.or(defaults.ca),
            certificate: self.certificate.or(defaults.certificate),
            key: self.key.or(defaults.key),
            verify: self.verify.or(defaults.verify),
            cache: defaults.cache,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        *self == TlsOptions::default()
    }
}

fn flag<T>(value: &str, if_true: T, if_false: T) -> Option<T> {
    match value {
        "1" | "true" | "yes" => Some(if_true),
        "0" | "false" | "no" => Some(if_false),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(query: &str) -> Result<TlsOptions, String> {
        let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
        let pairs: Vec<_> = pairs.map(|(k, v)| (k.to_owned(), v.to_owned())).collect();
        TlsOptions::from_parameters(&pairs)
    }

    #[test]
    fn other_clients_tls_parameters_set_the_verify_level() {
        use TlsVerify::{Chain, Full, None};
        for (query, level) in [
            ("tls_verify=Chain", Chain),
            ("ssl_cert_reqs=CERT_NONE", None),
            ("ssl_cert_reqs=optional", Full),
            ("ssl_cert_reqs=none&ssl_check_hostname=true", None),
            ("ssl_cert_reqs=required&ssl_check_hostname=False", Chain),
            ("skip_verify=true&tls_verify=none", None),
            ("skip_verify=false", Full),
        ] {
            assert_eq!(read(query).unwrap().verify, Some(level), "{query}");
        }
    }

    #[test]
    fn invalid_or_conflicting_tls_parameters_are_refused() {
        for (query, problem) in [
            ("tls_verify=", "empty"),
            ("tls_verify=false", "not supported"),
            ("ssl_cert_reqs=required&ssl_cert_reqs=none", "twice"),
            ("ca_file=a&ssl_ca_certs=b", "twice"),
            ("tls_verify=full&skip_verify=true", "two different levels"),
        ] {
            assert!(read(query).unwrap_err().contains(problem), "{query}");
        }
    }
}
