//! The `ssl*` parameters.

use std::path::PathBuf;

use super::parameters::{Environment, Parameters, user_file};
use crate::error::ConfigError;

/// Whether to use TLS, and what to check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SslMode {
    Disable,
    /// Without TLS first, and with it if the server refuses that.
    Allow,
    /// With TLS first, and without it if that fails.
    Prefer,
    /// libpq's `require`, under the name that node-postgres gives it.
    NoVerify,
    /// Unlike in libpq, this checks the certificate even if no root certificate is named.
    Require,
    VerifyCa,
    VerifyFull,
}

impl SslMode {
    pub(crate) fn is_required(self) -> bool {
        !matches!(self, SslMode::Disable | SslMode::Allow | SslMode::Prefer)
    }
}

/// A file that a parameter names, or the one that libpq uses by default if it exists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct File {
    path: Option<PathBuf>,
    is_named: bool,
}

impl File {
    const NONE: File = File {
        path: None,
        is_named: false,
    };

    /// The path to read. Certificates come and go, so this is asked for each connection.
    #[cfg(feature = "tls")]
    pub(crate) fn find(&self) -> Option<PathBuf> {
        self.path
            .clone()
            .filter(|path| self.is_named || path.exists())
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Ssl {
    pub(crate) mode: SslMode,
    /// `sslnegotiation=direct`: the handshake starts without asking the server first.
    pub(crate) is_direct: bool,
    /// Without this file, the system's authorities are trusted.
    pub(crate) roots: File,
    pub(crate) revocations: File,
    pub(crate) certificate: File,
    pub(crate) key: File,
    pub(crate) sends_sni: bool,
    /// The lowest and highest version allowed, as the x of TLS 1.x.
    pub(crate) versions: (u8, u8),
}

impl Ssl {
    pub(super) fn new(
        parameters: &Parameters,
        environment: Environment<'_>,
    ) -> Result<Ssl, ConfigError> {
        let modes = [
            ("disable", SslMode::Disable),
            ("allow", SslMode::Allow),
            ("prefer", SslMode::Prefer),
            ("require", SslMode::Require),
            ("verify-ca", SslMode::VerifyCa),
            ("verify-full", SslMode::VerifyFull),
            ("no-verify", SslMode::NoVerify),
        ];
        let uses_system = parameters.get("sslrootcert") == Some("system");
        let mode = match parameters.choice("sslmode", &modes)? {
            None | Some(SslMode::Require | SslMode::VerifyFull) if uses_system => {
                SslMode::VerifyFull
            }
            Some(_) if uses_system => {
                let problem = "is too weak for sslrootcert=system";
                return Err(parameters.invalid("sslmode", problem, "write sslmode=verify-full"));
            }
            mode => mode.unwrap_or(SslMode::Prefer),
        };
        let negotiations = [("postgres", false), ("direct", true)];
        let is_direct = parameters.choice("sslnegotiation", &negotiations)? == Some(true);
        if is_direct && !mode.is_required() {
            return Err(parameters.invalid("sslnegotiation", "needs TLS", "add sslmode=require"));
        }
        let versions = [("TLSv1", 0), ("TLSv1.1", 1), ("TLSv1.2", 2), ("TLSv1.3", 3)];
        let lowest = parameters
            .choice("ssl_min_protocol_version", &versions)?
            .unwrap_or(2);
        let highest = parameters
            .choice("ssl_max_protocol_version", &versions[2..])?
            .unwrap_or(3);
        if lowest > highest {
            let problem = "is above ssl_max_protocol_version";
            return Err(parameters.invalid("ssl_min_protocol_version", problem, "lower it"));
        }
        let file = |key: &str, default: &str| File {
            path: (parameters.get(key).map(PathBuf::from))
                .or_else(|| user_file(environment, &format!(".postgresql/{default}"), default)),
            // Where TLS is optional, libpq goes on without a file that is missing.
            is_named: parameters.get(key).is_some() && mode.is_required(),
        };
        let certificate_modes = [("allow", true), ("disable", false)];
        Ok(Ssl {
            mode,
            is_direct,
            roots: match uses_system {
                true => File::NONE,
                false => file("sslrootcert", "root.crt"),
            },
            revocations: file("sslcrl", "root.crl"),
            certificate: match parameters.choice("sslcertmode", &certificate_modes)? {
                Some(false) => File::NONE,
                _ => file("sslcert", "postgresql.crt"),
            },
            key: file("sslkey", "postgresql.key"),
            sends_sni: parameters.choice("sslsni", &[("0", false), ("1", true)])? != Some(false),
            versions: (lowest, highest),
        })
    }
}
