//! One table of certificates on all four stores, at each level of verification.

use std::any::Any;
use std::sync::Arc;

use support::{Server, Zookeeper};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio_rustls::rustls::{RootCertStore, ServerConfig, crypto};

use super::cases::{COMMON, Outcome, WRONG_NAME, setup};
use super::pki::Files;
use super::{connect, postgres, present};
use crate::contract::fixture::{certificates, etcd};

/// The port of a server that presents a certificate chain and requires a client certificate, and the value that keeps
/// this server running.
type Listening = (u16, Box<dyn Any>);

fn file(name: &str) -> String {
    certificates().join(name).display().to_string()
}

/// Runs the cases of `COMMON` on one store, at each level of verification. `url` is the store's URL up to its TLS
/// parameters, with the placeholder `HOST` for the host and port.
fn check_table(url: &str, listen: impl Fn(&Files) -> Listening) {
    let identity = format!(
        "cert_file={}&key_file={}",
        support::in_url(file("client.pem")),
        support::in_url(file("client.key"))
    );
    let mut wrong = Vec::new();
    for case @ (name, outcome, _) in COMMON {
        let setup = setup(&[case]);
        let files = setup.write();
        let (port, _server) = listen(&files);
        let url = url.replace("HOST", &format!("{}:{port}", setup.host));
        let url = format!("{url}{identity}&ca_file={}", files.path("root.pem"));
        let (full, chain) = match *outcome {
            Outcome::Accepted | Outcome::NeedsCaFile(_) => (None, None),
            Outcome::WrongName | Outcome::StricterOnName => (Some(WRONG_NAME), None),
            Outcome::Refused(text) | Outcome::Stricter(text) => (Some(text), Some(text)),
        };
        for (level, refusal) in [
            ("", full),
            ("&tls_verify=chain", chain),
            ("&tls_verify=none", None),
        ] {
            match (connect(&format!("{url}{level}")), refusal) {
                // The certificate is accepted, so skip the weaker levels, which would accept it too.
                (Ok(()), None) => break,
                (Err(message), Some(text)) if message.contains(text) => {}
                (result, _) => wrong.push(format!("{name}{level}: {result:?}")),
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

/// Starts a proxy that terminates TLS in front of the plaintext port `upstream`. The proxy starts at once, whereas
/// restarting etcd or ZooKeeper with each certificate would take seconds.
pub fn terminator(files: &Files, upstream: u16) -> Listening {
    #[allow(deprecated)]
    let provider = Arc::new(crypto::ring::default_provider());
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(CertificateDer::from_pem_file(file("second-ca.pem")));
    let clients = WebPkiClientVerifier::builder_with_provider(roots.into(), Arc::clone(&provider));
    let chain = CertificateDer::pem_file_iter(files.path("server.pem")).expect("a chain");
    let key = PrivateKeyDer::from_pem_file(files.path("server.key")).expect("a key");
    let key = provider.key_provider.load_private_key(key).expect("a key");
    let identity = SingleCertAndKey::from(CertifiedKey::new(chain.flatten().collect(), key));
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("versions of TLS")
        .with_client_cert_verifier(clients.build().expect("a verifier"))
        .with_cert_resolver(Arc::new(identity));
    let acceptor = TlsAcceptor::from(Arc::new(config));
    let runtime = Runtime::new().expect("a runtime");
    let listener = runtime
        .block_on(TcpListener::bind("127.0.0.1:0"))
        .expect("a port");
    let port = listener.local_addr().expect("an address").port();
    runtime.spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(forward(acceptor.clone(), client, upstream));
        }
    });
    (port, Box::new(runtime))
}

async fn forward(acceptor: TlsAcceptor, client: TcpStream, upstream: u16) -> std::io::Result<()> {
    client.set_nodelay(true)?;
    let mut secure = match acceptor.accept(client).into_fallible().await {
        Ok(secure) => secure,
        // The handshake failed. Drain the socket, because closing it with unread input would reset the connection, and
        // the client could miss the TLS alert.
        Err((_, mut client)) => {
            return tokio::io::copy(&mut client, &mut tokio::io::sink())
                .await
                .map(drop);
        }
    };
    let mut plain = TcpStream::connect(("127.0.0.1", upstream)).await?;
    plain.set_nodelay(true)?;
    tokio::io::copy_bidirectional(&mut secure, &mut plain)
        .await
        .map(drop)
}

pub fn port_of(host: &str) -> u16 {
    let port = host.rsplit(':').next().and_then(|it| it.parse().ok());
    port.expect("host:port")
}

#[test]
fn certificates_are_verified_on_redis() {
    let server = Server::start();
    check_table("rediss://HOST?", |files| terminator(files, server.port()));
}

#[test]
fn certificates_are_verified_on_postgres() {
    let server = postgres();
    check_table(
        "postgres://certified@HOST/postgres?sslmode=require&",
        |files| {
            present(&server, files);
            (server.port(), Box::new(()))
        },
    );
}

#[test]
fn certificates_are_verified_on_etcd() {
    let server = etcd(1, &[]);
    check_table("etcds://HOST?", |files| {
        terminator(files, port_of(&server.hosts()[0]))
    });
}

#[test]
fn certificates_are_verified_on_zookeeper() {
    let server = Zookeeper::start(1);
    check_table("zookeepers://HOST?", |files| {
        terminator(files, port_of(&server.hosts()[0]))
    });
}

#[support::tier(full, "needs a server that was built with TLS")]
#[test]
fn certificates_are_verified_on_redis_with_native_tls() {
    check_table("rediss://HOST?", |files| {
        let [chain, key] = ["server.pem", "server.key"].map(|it| files.path(it));
        let options = ["--tls-cert-file", &chain, "--tls-key-file", &key];
        let server = Server::builder().tls().args(options).start();
        (server.public_port(), Box::new(server))
    });
}

#[support::tier(full, "starts a server for each certificate")]
#[test]
fn certificates_are_verified_on_etcd_with_native_tls() {
    check_table("etcds://HOST?", |files| {
        let [chain, key] = ["server.pem", "server.key"].map(|it| files.path(it));
        let clients = file("second-ca.pem");
        let server = etcd(
            1,
            &[
                "--cert-file",
                &chain,
                "--key-file",
                &key,
                "--trusted-ca-file",
                &clients,
            ],
        );
        (port_of(&server.hosts()[0]), Box::new(server))
    });
}

#[support::tier(full, "starts a server for each certificate")]
#[test]
fn certificates_are_verified_on_zookeeper_with_native_tls() {
    check_table("zookeepers://HOST?", |files| {
        std::fs::copy(file("second-ca.pem"), files.path("second-ca.pem")).expect("a copy");
        let (server, host) = Zookeeper::start_with_tls(files.0.path());
        (port_of(&host), Box::new(server))
    });
}
