//! TLS by rustls, with the application's crypto provider, or else with *ring*.

#[cfg(all(feature = "tls", feature = "postgres"))]
pub(crate) use enabled::provider;
#[cfg(feature = "tls")]
pub(crate) use enabled::{handshake, is_tls_error};

#[cfg(feature = "tls")]
mod enabled {
    use std::io;
    use std::path::Path;
    use std::sync::Arc;

    use tokio::net::TcpStream;
    use tokio_rustls::rustls::pki_types::pem::PemObject;
    use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
    use tokio_rustls::rustls::{ClientConfig, RootCertStore, crypto};
    use tokio_rustls::{TlsConnector, client::TlsStream, rustls};

    use crate::net::dial::{TlsFiles, socket_fault};
    use crate::net::no_signal::NoSignal;
    use crate::proto::{Fault, FaultKind};

    /// Makes `stream` a TLS connection to `host`, for one of `protocols` where any are named. Files are
    /// read anew each time: certificates are renewed while services run.
    pub(crate) async fn handshake(
        stream: TcpStream,
        host: &str,
        files: &TlsFiles,
        protocols: &[&str],
    ) -> Result<TlsStream<NoSignal<TcpStream>>, Fault> {
        let name = ServerName::try_from(host.to_owned()).map_err(fault)?;
        let mut config = config(files)?;
        config.alpn_protocols = protocols.iter().map(|&name| name.into()).collect();
        let connector = TlsConnector::from(Arc::new(config));
        let secured = connector.connect(name, NoSignal(stream)).await;
        secured.map_err(handshake_fault)
    }

    /// The provider that the application has installed for the process, if there is one. A library must not
    /// install its own, since the application's later call would then fail.
    pub(crate) fn provider() -> Arc<crypto::CryptoProvider> {
        // rustls deprecates *ring* because it has no post-quantum key exchange. It remains the fallback, since
        // enabling aws-lc-rs here would make rustls panic in applications that rely on *ring* being the only one.
        #[allow(deprecated)]
        let ring = || Arc::new(crypto::ring::default_provider());
        crypto::CryptoProvider::get_default().map_or_else(ring, Arc::clone)
    }

    pub(crate) fn config(files: &TlsFiles) -> Result<ClientConfig, Fault> {
        let builder = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(fault)?
            .with_root_certificates(roots(files)?);
        match (&files.certificate, &files.key) {
            (Some(chain), Some(key)) => {
                let key =
                    PrivateKeyDer::from_pem_file(key).map_err(|error| unreadable(key, error))?;
                let chain = certificates(chain)?;
                builder.with_client_auth_cert(chain, key).map_err(fault)
            }
            _ => Ok(builder.with_no_client_auth()),
        }
    }

    fn roots(files: &TlsFiles) -> Result<RootCertStore, Fault> {
        let mut roots = RootCertStore::empty();
        if let Some(file) = &files.ca {
            for certificate in certificates(file)? {
                roots.add(certificate).map_err(fault)?;
            }
        } else {
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        }
        if roots.is_empty() {
            let detail = match &files.ca {
                Some(file) => format!("{}: there is no certificate in it", file.display()),
                None => "this machine trusts no authority: install ca-certificates, or set ca_file"
                    .to_owned(),
            };
            return Err(Fault::new(FaultKind::Tls, detail));
        }
        Ok(roots)
    }

    fn certificates(file: &Path) -> Result<Vec<CertificateDer<'static>>, Fault> {
        CertificateDer::pem_file_iter(file)
            .and_then(Iterator::collect)
            .map_err(|error| unreadable(file, error))
    }

    fn unreadable(file: &Path, error: impl std::fmt::Display) -> Fault {
        Fault::new(FaultKind::Tls, format!("{}: {error}", file.display()))
    }

    fn fault(error: impl std::fmt::Display) -> Fault {
        Fault::new(FaultKind::Tls, error.to_string())
    }

    /// rustls wraps its errors in I/O errors. A peer that answers in plain text causes one too, or an early end.
    fn handshake_fault(error: io::Error) -> Fault {
        match is_tls_error(&error) || error.kind() == io::ErrorKind::UnexpectedEof {
            true => fault(error),
            false => socket_fault(error),
        }
    }

    /// Whether TLS failed, and not the socket below it. With TLS 1.3, a client learns only after the handshake
    /// that its certificate is missing or refused.
    pub(crate) fn is_tls_error(error: &io::Error) -> bool {
        let inner = error.get_ref();
        inner.is_some_and(|inner| inner.is::<rustls::Error>())
    }
}

#[cfg(not(feature = "tls"))]
pub(crate) use disabled::{handshake, is_tls_error};

/// Without the feature a `rediss://` URL is a configuration error long before this.
#[cfg(not(feature = "tls"))]
mod disabled {
    use std::io;

    use tokio::net::TcpStream;

    use crate::net::dial::TlsFiles;
    use crate::proto::{Fault, FaultKind};

    pub(crate) fn is_tls_error(_error: &io::Error) -> bool {
        false
    }

    pub(crate) async fn handshake(
        _stream: TcpStream,
        _host: &str,
        _files: &TlsFiles,
        _protocols: &[&str],
    ) -> Result<TcpStream, Fault> {
        let detail = "this build has no TLS: enable the feature `tls`";
        Err(Fault::new(FaultKind::Tls, detail))
    }
}
