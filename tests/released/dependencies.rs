//! Checks that the library uses the crypto provider that an application installs for `rustls`.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use quorumlock::{Client, Config, Node};
use support::{Server, eventually};
use tokio_rustls::rustls::crypto::{self, GetRandomFailed, SecureRandom};

#[derive(Debug)]
struct CountedRandom(AtomicU64);

impl SecureRandom for CountedRandom {
    fn fill(&self, buffer: &mut [u8]) -> Result<(), GetRandomFailed> {
        self.0.fetch_add(1, Relaxed);
        buffer.fill(7);
        Ok(())
    }
}

#[tokio::test]
async fn tls_uses_the_installed_crypto_provider() {
    static RANDOM: CountedRandom = CountedRandom(AtomicU64::new(0));
    #[allow(deprecated)]
    let mut provider = crypto::ring::default_provider();
    provider.secure_random = &RANDOM;
    provider.install_default().unwrap();

    // The server does not speak TLS, but the client already draws random bytes from the provider for its first message.
    let server = Server::start();
    let node = Node::url(format!("rediss://127.0.0.1:{}", server.port()));
    let config = Config::default().node(node.ca_file("../../tests/support/certs/ca.pem"));
    let lock = Client::with_config(config).unwrap().lock("job");
    assert!(lock.try_acquire().await.is_err());
    assert!(eventually(Duration::from_secs(30), || RANDOM
        .0
        .load(Relaxed)
        > 0));
}
