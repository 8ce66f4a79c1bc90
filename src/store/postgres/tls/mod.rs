//! TLS to PostgreSQL, with the checks that libpq makes for each `sslmode`.

use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio_rustls::rustls::{self, CertificateError, ClientConfig, version};

use super::address::{Address, SslMode};
use super::stream::Stream;
use crate::net::dial::socket_fault;
use crate::net::no_signal::NoSignal;
use crate::net::tls::provider;
use crate::proto::{Fault, FaultKind};

mod certificate;
mod verifier;

use verifier::{Trust, Verifier};

/// Secures a connection, and returns it with the certificate hash for channel binding. Files are
/// read anew each time, because certificates are renewed while services run.
pub(super) async fn handshake(
    tcp: TcpStream,
    host: &str,
    address: &Address,
) -> Result<(Box<dyn Stream>, Option<Vec<u8>>), Fault> {
    let name = ServerName::try_from(host.to_owned()).map_err(fault)?;
    let connector = TlsConnector::from(Arc::new(config(address)?));
    let stream = connector
        .connect(name, NoSignal(tcp))
        .await
        .map_err(handshake_fault)?;
    let presented = stream.get_ref().1.peer_certificates();
    let binding = presented.and_then(|chain| certificate::end_point_hash(chain.first()?));
    Ok((Box::new(stream), binding))
}

fn config(address: &Address) -> Result<ClientConfig, Fault> {
    let (ssl, provider) = (&address.ssl, provider());
    let own = address.tls.clone().unwrap_or_default();
    let versions = [(2, &version::TLS12), (3, &version::TLS13)].into_iter();
    let allowed = versions.filter(|(minor, _)| (ssl.versions.0..=ssl.versions.1).contains(minor));
    let allowed: Vec<_> = allowed.map(|(_, version)| version).collect();
    let verifier = Verifier::new(trust(address, own.ca, &provider)?, &provider);
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(&allowed)
        .map_err(fault)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let mut config = match own.certificate.or_else(|| ssl.certificate.find()) {
        Some(chain) => {
            let key = own.key.or_else(|| ssl.key.find());
            let key = key.ok_or_else(|| fault("there is a client certificate, but no sslkey"))?;
            builder.with_client_cert_resolver(Arc::new(client_identity(&chain, &key, &provider)?))
        }
        None => builder.with_no_client_auth(),
    };
    config.enable_sni = ssl.sends_sni;
    // Direct negotiation requires it, and older servers ignore it.
    config.alpn_protocols = vec![b"postgresql".to_vec()];
    Ok(config)
}

/// What the server's certificate is checked against. `None` accepts any.
fn trust(
    address: &Address,
    ca_file: Option<PathBuf>,
    provider: &Arc<CryptoProvider>,
) -> Result<Option<Trust>, Fault> {
    let (ssl, mode) = (&address.ssl, address.ssl.mode);
    if mode == SslMode::NoVerify {
        return Ok(None);
    }
    // With libpq's root file, `require` means `verify-ca`. With `ca_file` it has always checked the name.
    let checks_name = mode == SslMode::VerifyFull || mode == SslMode::Require && ca_file.is_some();
    let revoked = ssl.revocations.find().map(|file| read_pem("sslcrl", &file));
    let revoked = revoked.transpose()?.unwrap_or_default();
    let trust = match ca_file.or_else(|| ssl.roots.find()) {
        Some(file) => Trust::own(
            read_pem("sslrootcert", &file)?,
            revoked,
            checks_name,
            provider,
        ),
        None if mode.is_required() => Trust::system(revoked, provider),
        None => return Ok(None),
    };
    trust.map(Some).map_err(fault)
}

/// Loads a client certificate. rustls's own constructor would refuse one of X.509 version 1, which
/// is what the commands in PostgreSQL's manual make.
fn client_identity(
    chain: &Path,
    key: &Path,
    provider: &CryptoProvider,
) -> Result<SingleCertAndKey, Fault> {
    let chain: Vec<CertificateDer<'_>> = read_pem("sslcert", chain)?;
    let unusable = |why: &dyn Display| fault(format!("sslkey {}: {why}", key.display()));
    let bytes = std::fs::read(key).map_err(|error| unusable(&error))?;
    // libpq takes PEM or DER.
    let key = PrivateKeyDer::from_pem_slice(&bytes).or_else(|_| PrivateKeyDer::try_from(bytes));
    let key = key.map_err(|_| unusable(&"it has no unencrypted private key"))?;
    let key = provider.key_provider.load_private_key(key);
    Ok(CertifiedKey::new(chain, key.map_err(|error| unusable(&error))?).into())
}

fn read_pem<T: PemObject>(parameter: &str, file: &Path) -> Result<Vec<T>, Fault> {
    let unusable = |why: &dyn Display| fault(format!("{parameter} {}: {why}", file.display()));
    let items: Result<Vec<T>, _> = T::pem_file_iter(file).and_then(Iterator::collect);
    match items.map_err(|error| unusable(&error))? {
        items if items.is_empty() => Err(unusable(&"it has no PEM section of the right kind")),
        items => Ok(items),
    }
}

fn fault(detail: impl Display) -> Fault {
    Fault::new(FaultKind::Tls, detail.to_string())
}

fn handshake_fault(error: io::Error) -> Fault {
    let cause = error.get_ref().and_then(|it| it.downcast_ref());
    match cause {
        Some(rustls::Error::InvalidCertificate(why)) => fault(match why {
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
                "the server's certificate is for another host name: use that name, or sslmode=verify-ca \
                 with sslrootcert"
                    .to_owned()
            }
            CertificateError::UnknownIssuer | CertificateError::Other(_) => format!(
                "the server's certificate is not trusted: name its authority in sslrootcert, or skip \
                 the check with sslmode=no-verify ({why})"
            ),
            why => format!("the server's certificate is not valid: {why}"),
        }),
        Some(cause) => fault(cause),
        None if error.kind() == io::ErrorKind::UnexpectedEof => fault(error),
        None => socket_fault(error),
    }
}
