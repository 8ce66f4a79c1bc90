//! Lets webpki verify a server certificate of X.509 version 1.
//!
//! `openssl x509 -req` created such certificates until OpenSSL 3.2, and PostgreSQL's manual uses that command. webpki
//! reads only version 3. But a version 1 certificate is equivalent to a version 3 certificate without extensions, so
//! webpki gets a copy with the version field inserted.
//!
//! The issuer has not signed that copy. Therefore the signature algorithms are wrapped: when webpki asks them to verify
//! exactly the body of the copy, they verify the original body instead. webpki still applies every other rule, and
//! searches for the chain.

use tokio_rustls::rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm,
};
use x509_cert::der::{Any, Decode, Encode, Tag};

use super::certificate::Certificate;

/// The DER of `[0] EXPLICIT INTEGER 2`, with which the body of a version 3 certificate begins.
const VERSION_3: [u8; 5] = [0xa0, 3, 2, 1, 2];

/// A version 1 certificate, rewritten as version 3.
#[derive(Debug)]
pub(super) struct Rewritten {
    pub(super) der: CertificateDer<'static>,
    body: Vec<u8>,
    /// The body that the issuer has signed.
    original_body: Vec<u8>,
}

impl Rewritten {
    /// Rewrites a version 1 certificate. Returns `None` for any other certificate.
    pub(super) fn of(der: &CertificateDer<'_>) -> Option<Rewritten> {
        Certificate::parse(der)
            .ok()
            .filter(Certificate::is_version_1)?;
        let mut fields = Vec::<Any>::from_der(der).ok()?;
        let body = fields.first_mut()?;
        let original_body = body.to_der().ok()?;
        *body = Any::new(Tag::Sequence, [&VERSION_3, body.value()].concat()).ok()?;
        Some(Rewritten {
            body: body.to_der().ok()?,
            der: fields.to_der().ok()?.into(),
            original_body,
        })
    }
}

/// A form of the certificate from which webpki can read the key and the names.
pub(super) fn as_version_3<'a>(der: &CertificateDer<'a>) -> CertificateDer<'a> {
    Rewritten::of(der).map_or_else(|| der.clone(), |it| it.der)
}

/// A signature algorithm that checks the signature of a [`Rewritten`] certificate against its original body.
#[derive(Debug)]
pub(super) struct OverOriginal<'a> {
    pub(super) algorithm: &'a dyn SignatureVerificationAlgorithm,
    pub(super) rewritten: Option<&'a Rewritten>,
}

impl SignatureVerificationAlgorithm for OverOriginal<'_> {
    fn verify_signature(
        &self,
        key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let message = match self.rewritten {
            Some(rewritten) if rewritten.body == message => &rewritten.original_body,
            _ => message,
        };
        self.algorithm.verify_signature(key, message, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.signature_alg_id()
    }
}
