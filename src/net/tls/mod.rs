//! TLS with rustls, for every store and for connections to sentinels and cluster nodes.
//!
//! | file | its job |
//! |---|---|
//! | `options` | the user's files and level of verification, and their names in URLs |
//! | `client` | reads the files, and makes the handshake |
//! | `verifier` | connects `trust` to rustls |
//! | `trust` | decides whether to accept a server's chain, with webpki |
//! | `chain`, `revocation` | refuse chains that webpki accepts and OpenSSL does not |
//! | `certificate`, `version_1` | read certificates |
//! | `refusal`, `failure` | put a refused certificate, or another failure, into words |

#[cfg(feature = "tls")]
mod certificate;
#[cfg(feature = "tls")]
mod chain;
#[cfg(feature = "tls")]
mod client;
#[cfg(feature = "tls")]
mod failure;
mod options;
#[cfg(feature = "tls")]
mod refusal;
#[cfg(feature = "tls")]
mod revocation;
#[cfg(feature = "tls")]
mod trust;
#[cfg(feature = "tls")]
mod verifier;
#[cfg(feature = "tls")]
mod version_1;

#[cfg(all(feature = "tls", feature = "postgres"))]
pub(crate) use client::Handshake;
#[cfg(feature = "tls")]
pub(crate) use client::handshake;
#[cfg(feature = "tls")]
pub(crate) use failure::is_tls_error;
#[cfg(all(feature = "tls", feature = "postgres"))]
pub(crate) use options::Dialect;
pub use options::TlsVerify;
pub(crate) use options::{TLS_PARAMETERS, TlsOptions};

#[cfg(not(feature = "tls"))]
pub(crate) use disabled::{handshake, is_tls_error};

/// Stubs for builds without the feature `tls`. In these builds, the configuration already rejects a URL that asks for
/// TLS.
#[cfg(not(feature = "tls"))]
mod disabled {
    use std::io;

    use tokio::net::TcpStream;

    use super::TlsOptions;
    use crate::proto::{Fault, FaultKind};

    pub(crate) fn is_tls_error(_error: &io::Error) -> bool {
        false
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
