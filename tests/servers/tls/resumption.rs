//! A client keeps its TLS configuration and sessions, but a changed file applies to its next connection.

use std::fs;

use quorumlock::{Client, FaultKind};
use support::helpers::*;
use support::{Postgres, Proxy, Server};

use crate::contract::fixture::{TTL, certificates, kind, soon};
use crate::redis::nodes::tls_front::TlsFront;

/// A client behind a proxy that can end its connection, with its own copies of the TLS files.
struct Setup {
    client: Client,
    proxy: Proxy,
    dir: tempfile::TempDir,
}

impl Setup {
    /// `url` has the placeholder `PORT`. `files` are the URL's parameters, each with its first contents.
    fn new(url: &str, port: u16, files: &[(&str, &str)]) -> Self {
        let (proxy, dir) = (
            Proxy::in_front_of(port),
            tempfile::tempdir().expect("a directory"),
        );
        let parameter =
            |(name, _): &(&str, &str)| format!("{name}={}", dir.path().join(name).display());
        let parameters: Vec<_> = files.iter().map(parameter).collect();
        let url = url.replace("PORT", &proxy.port().to_string()) + &parameters.join("&");
        let client = open(patient([url], 10 * TTL));
        let setup = Setup { client, proxy, dir };
        setup.connects_with(files);
        setup
    }

    fn redis(port: u16) -> Self {
        Setup::new("rediss://127.0.0.1:PORT?", port, &REDIS_FILES)
    }

    fn reconnect(&self, files: &[(&str, &str)], expected: Result<(), Option<FaultKind>>) {
        for (name, source) in files {
            fs::copy(certificates().join(source), self.dir.path().join(name)).expect("a copy");
        }
        self.proxy.reset();
        block_on(soon(async || {
            let lock = self.client.lock(format!("job {}", rand::random::<u64>()));
            lock.try_acquire()
                .await
                .map(drop)
                .map_err(|error| kind(&error))
                == expected
        }));
    }

    fn connects_with(&self, files: &[(&str, &str)]) {
        self.reconnect(files, Ok(()));
    }

    fn fails_with(&self, files: &[(&str, &str)]) {
        self.reconnect(files, Err(Some(FaultKind::Tls)));
    }
}

const REDIS_FILES: [(&str, &str); 3] = [
    ("ca_file", "ca.pem"),
    ("cert_file", "client.pem"),
    ("key_file", "client.key"),
];

#[test]
fn sessions_resume_until_a_file_changes() {
    let (server, runtime) = (
        Server::start(),
        tokio::runtime::Runtime::new().expect("a runtime"),
    );
    let front = runtime.block_on(TlsFront::asking(server.port()));
    let setup = Setup::redis(front.port());
    for change in [
        &[("ca_file", "second-ca.pem")][..],
        &[("cert_file", "server.pem"), ("key_file", "server.key")],
    ] {
        let resumed = front.resumed();
        setup.connects_with(&REDIS_FILES);
        assert!(front.resumed() > resumed);
        setup.fails_with(change);
        setup.connects_with(&REDIS_FILES);
    }
}

/// The new file holds no list, so only a client that reads it again fails.
#[test]
fn changed_revocation_file_is_reloaded() {
    let file = |name| certificates().join("postgres").join(name);
    let server = Postgres::secure(&file("version-1.pem"), &file("server.key"));
    fs::write(
        server.dir().join("data/pg_hba.conf"),
        "local all all trust\nhostssl all all all trust\n",
    )
    .expect("a file");
    server.psql(quorumlock::POSTGRES_TABLE);
    server.psql("SELECT pg_reload_conf()");
    let url = "postgres://postgres@127.0.0.1:PORT/postgres?sslmode=verify-ca&";
    let files = [
        ("sslrootcert", "postgres/root.pem"),
        ("sslcrl", "postgres/root.crl"),
    ];
    Setup::new(url, server.port(), &files).fails_with(&[("sslcrl", "postgres/root.pem")]);
}

/// Without its session cache, Redis still issues tickets, but aborts the handshake of a client that presents one.
#[support::tier(full, "needs a server that was built with TLS")]
#[test]
fn refused_ticket_is_offered_once() {
    for version in ["TLSv1.2", "TLSv1.3"] {
        let options = ["--tls-session-caching", "no", "--tls-protocols", version];
        let server = Server::builder().tls().args(options).start();
        let setup = Setup::redis(server.public_port());
        // A connection that has lasted a second is replaced at once, and a single try waits for that.
        std::thread::sleep(1_200 * MS);
        setup.proxy.delay(30 * MS);
        setup.proxy.reset();
        drop(block_on(setup.client.lock("job").try_acquire()).expect(version));
        (0..3).for_each(|_| setup.connects_with(&[]));
        let log = server.log();
        assert!(log.matches("Error accepting").count() <= 1, "{log}");
    }
}
