//! TLS to PostgreSQL: libpq's parameters as a handshake of `net::tls`, and channel binding.

use sha2::{Digest, Sha224, Sha256, Sha384, Sha512};
use tokio::net::TcpStream;
use x509_cert::Certificate;
use x509_cert::der::Decode;
use x509_cert::der::oid::db::rfc5912;

use super::address::Address;
use super::stream::Stream;
use crate::net::tls::{Dialect, Handshake};
use crate::proto::Fault;

/// Secures a connection, and returns it with the certificate hash for channel binding.
pub(super) async fn handshake(
    tcp: TcpStream,
    host: &str,
    address: &Address,
) -> Result<(Box<dyn Stream>, Option<Vec<u8>>), Fault> {
    let has_ca_file = address.tls.as_ref().is_some_and(|it| it.ca.is_some());
    let handshake = Handshake {
        options: &address.effective_tls(),
        // Direct negotiation requires it, and older servers ignore it.
        protocols: &["postgresql"],
        dialect: match has_ca_file {
            true => Dialect::Own,
            false => Dialect::Libpq,
        },
        revocation_file: address.ssl.revocations.find(),
        versions: address.ssl.versions,
        sends_sni: address.ssl.sends_sni,
        // As in libpq. Channel binding needs the certificate that the server has now.
        resumes: false,
    };
    let stream = handshake.run(tcp, host).await?;
    let (_, connection) = stream.get_ref().get_ref();
    let presented = connection.peer_certificates();
    let binding = presented.and_then(|chain| end_point_hash(chain.first()?));
    Ok((Box::new(stream), binding))
}

/// The `tls-server-end-point` channel binding of RFC 5929: the certificate's hash by the function
/// of its own signature, but at least SHA-256. `None` for a signature without one hash function.
fn end_point_hash(der: &[u8]) -> Option<Vec<u8>> {
    Some(
        match Certificate::from_der(der).ok()?.signature_algorithm().oid {
            rfc5912::MD_5_WITH_RSA_ENCRYPTION
            | rfc5912::SHA_1_WITH_RSA_ENCRYPTION
            | rfc5912::SHA_256_WITH_RSA_ENCRYPTION
            | rfc5912::ECDSA_WITH_SHA_256 => Sha256::digest(der).to_vec(),
            rfc5912::SHA_224_WITH_RSA_ENCRYPTION | rfc5912::ECDSA_WITH_SHA_224 => {
                Sha224::digest(der).to_vec()
            }
            rfc5912::SHA_384_WITH_RSA_ENCRYPTION | rfc5912::ECDSA_WITH_SHA_384 => {
                Sha384::digest(der).to_vec()
            }
            rfc5912::SHA_512_WITH_RSA_ENCRYPTION | rfc5912::ECDSA_WITH_SHA_512 => {
                Sha512::digest(der).to_vec()
            }
            _ => return None,
        },
    )
}
