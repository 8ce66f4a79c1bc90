//! The group of the key exchange, which decides what a handshake costs the server.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use support::Server;
use support::helpers::{Worker, told};
use tokio_rustls::rustls::NamedGroup;
use tokio_rustls::rustls::crypto::ring;

use super::connect;
use crate::contract::fixture::certificates;

/// Lets `client` connect to the URL of a real server, and returns the group in the server's first reply.
fn negotiated(client: impl FnOnce(&str)) -> NamedGroup {
    let server = Server::builder().tls().start();
    let hello = Arc::new(OnceLock::new());
    let first = Arc::clone(&hello);
    let port = crate::relay::start(server.public_port(), move |reply| {
        first.get_or_init(|| reply.to_vec());
    });
    let files = certificates();
    let files = files.display();
    client(&format!(
        "rediss://127.0.0.1:{port}?ca_file={files}/ca.pem&cert_file={files}/client.pem&key_file={files}/client.key"
    ));
    key_share_group(hello.get().expect("a ServerHello"))
}

/// Reads the extension `key_share` of a `ServerHello` (RFC 8446, sections 4.1.3 and 4.2.8).
fn key_share_group(record: &[u8]) -> NamedGroup {
    const KEY_SHARE: u16 = 51;
    let number = |at: usize| u16::from_be_bytes([record[at], record[at + 1]]);
    // The headers of the record and the message, the version and the random bytes come before the session id.
    let session_id = 5 + 4 + 2 + 32;
    // The cipher suite, the compression method and the length of the extensions follow it.
    let mut extension = session_id + 1 + usize::from(record[session_id]) + 2 + 1 + 2;
    while number(extension) != KEY_SHARE {
        extension += 4 + usize::from(number(extension + 2));
    }
    number(extension + 4).into()
}

/// With P-384, which *ring* offers first in rustls 0.23.49, a client costs Redis twice the CPU.
#[test]
fn default_provider_negotiates_x25519() {
    let group = negotiated(|url| connect(url).unwrap());
    assert_eq!(group, NamedGroup::X25519);
}

#[test]
fn installed_provider_keeps_its_groups() {
    let group = negotiated(|url| {
        let entry = "tls::groups::child_process_connects_with_its_own_provider";
        let (status, said) = Worker::start(entry, &[("URL", url)]).finish(Duration::from_secs(90));
        assert!(status.success(), "{said:?}");
    });
    assert_eq!(group, NamedGroup::secp256r1);
}

#[test]
#[ignore = "runs as a child process of other tests"]
fn child_process_connects_with_its_own_provider() {
    #[allow(deprecated)]
    let mut provider = ring::default_provider();
    // OpenSSL 3.5 and later accept P-256 as readily as X25519, whereas they would ask for another group than P-384.
    provider.kx_groups = vec![ring::kx_group::SECP256R1, ring::kx_group::X25519];
    provider.install_default().unwrap();
    connect(&told("URL")).unwrap();
}
