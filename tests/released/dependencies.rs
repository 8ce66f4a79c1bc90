//! Checks that the library uses the global state that an application installs for `metrics` and `rustls`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, SharedString, Unit};
use quorumlock::{Client, Config, Node};
use support::{Server, eventually};
use tokio_rustls::rustls::crypto::{self, GetRandomFailed, SecureRandom};

/// A recorder that counts granted acquisitions. The other metrics are checked in `tests/metrics`, which uses version
/// 0.24 of `metrics`.
struct Acquires(Arc<AtomicU64>);

impl metrics::Recorder for Acquires {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        let is_granted = key.labels().any(|label| label.value() == "granted");
        match key.name() == "quorumlock_acquires_total" && is_granted {
            true => Counter::from_arc(self.0.clone()),
            false => Counter::noop(),
        }
    }

    fn register_gauge(&self, _: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::noop()
    }

    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::noop()
    }
}

#[tokio::test]
async fn metrics_0_25_recorder_receives_metrics() {
    let granted = Arc::new(AtomicU64::new(0));
    assert!(metrics::set_global_recorder(Acquires(Arc::clone(&granted))).is_ok());
    let _guard = Client::in_memory(3).lock("job").acquire().await.unwrap();
    assert!(eventually(Duration::from_secs(30), || granted
        .load(Relaxed)
        > 0));
}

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
