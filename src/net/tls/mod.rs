//! TLS with rustls, for every store and for connections to sentinels and cluster nodes.
//!
//! | file | its job |
//! |---|---|
//! | `options` | the user's files and level of verification, and their names in URLs |
//! | `client` | reads the files, and makes the handshake |
//! | `cache` | keeps the configuration and its sessions between connections |
//! | `verifier` | connects `trust` to rustls |
//! | `trust` | decides whether to accept a server's chain, with webpki |
//! | `chain`, `revocation` | refuse chains that webpki accepts and OpenSSL does not |
//! | `certificate`, `version_1` | read certificates |
//! | `refusal`, `failure` | put a refused certificate, or another failure, into words |

mod cache;
#[cfg(feature = "tls-no-provider")]
mod certificate;
#[cfg(feature = "tls-no-provider")]
mod chain;
#[cfg(feature = "tls-no-provider")]
mod client;
#[cfg(feature = "tls-no-provider")]
mod failure;
mod options;
#[cfg(feature = "tls-no-provider")]
mod refusal;
#[cfg(feature = "tls-no-provider")]
mod revocation;
#[cfg(feature = "tls-no-provider")]
mod trust;
#[cfg(feature = "tls-no-provider")]
mod verifier;
#[cfg(feature = "tls-no-provider")]
mod version_1;

pub(crate) use cache::ConfigCache;
#[cfg(all(feature = "tls-no-provider", feature = "postgres"))]
pub(crate) use client::Handshake;
#[cfg(feature = "tls-no-provider")]
pub(crate) use client::handshake;
#[cfg(feature = "tls-no-provider")]
pub(crate) use failure::tls_fault;
#[cfg(all(feature = "tls-no-provider", feature = "postgres"))]
pub(crate) use options::Dialect;
pub use options::TlsVerify;
pub(crate) use options::{TLS_PARAMETERS, TlsOptions};

#[cfg(not(feature = "tls-no-provider"))]
pub(crate) use disabled::{handshake, tls_fault};

/// Stubs for builds without the feature `tls`. In these builds, the configuration already rejects a URL that asks for
/// TLS.
#[cfg(not(feature = "tls-no-provider"))]
mod disabled {
    use std::io;

    use tokio::net::TcpStream;

    use super::TlsOptions;
    use crate::proto::{Fault, FaultKind};

    pub(crate) fn tls_fault(_error: &io::Error) -> Option<Fault> {
        None
    }

    pub(crate) async fn handshake(
        _stream: TcpStream,
        _host: &str,
        _options: &TlsOptions,
        _protocols: &[&str],
    ) -> Result<TcpStream, Fault> {
        let detail = "this build has no TLS: enable the feature `tls`";
        Err(Fault::new(FaultKind::Tls, detail))
    }
}
