//! TLS tests with generated certificates. Every store must give the same results, and quorumlock must not accept a
//! certificate that psql refuses.

mod cases;
mod der;
mod groups;
mod pki;
mod psql;
mod quiet;
mod resumption;
mod stores;
mod urls;

use std::fs;
use std::time::{Duration, Instant};

use quorumlock::{Config, FaultKind};
use support::Postgres;
use support::helpers::*;

use crate::contract::fixture::{TTL, certificates, kind};
use pki::Files;

/// Takes and releases a lock at `url`. If TLS fails, returns the error's message.
fn connect(url: &str) -> Result<(), String> {
    connect_with(patient([url.to_owned()], 40 * TTL))
}

fn connect_with(config: Config) -> Result<(), String> {
    let client = open(config);
    let lock = client.lock(format!("job {}", rand::random::<u64>()));
    // On a busy machine a connection may time out, and a server that has just started may not serve yet.
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        match block_on(lock.try_acquire()) {
            Ok(_) => return Ok(()),
            Err(error)
                if kind(&error) == Some(FaultKind::Tls)
                    && !error.to_string().contains("no answer to the handshake") =>
            {
                return Err(error.to_string());
            }
            Err(error) => assert!(
                Instant::now() < deadline,
                "no lock and no TLS fault: {error}"
            ),
        }
        std::thread::sleep(100 * MS);
    }
}

/// A PostgreSQL server that accepts only TLS over TCP. The user `certified` needs a client certificate, and the user
/// `postgres` needs no credentials.
fn postgres() -> Postgres {
    let file = |name| certificates().join(name);
    let server = Postgres::secure(&file("server.pem"), &file("server.key"));
    let data = server.dir().join("data");
    fs::copy(file("second-ca.pem"), data.join("clients.pem")).expect("a copy");
    let rules = "local all all trust\nhostssl all postgres all trust\n\
                 hostssl all certified all trust clientcert=verify-ca\n";
    fs::write(data.join("pg_hba.conf"), rules).expect("a file");
    server.psql(quorumlock::POSTGRES_TABLE);
    server.psql("CREATE USER certified SUPERUSER");
    server.psql("ALTER SYSTEM SET ssl_ca_file = 'clients.pem'");
    server
}

/// Makes the server present the certificate chain in `files`. No wait is needed, because the server handles the reload
/// signal before it accepts the next connection.
fn present(server: &Postgres, files: &Files) {
    for (from, to) in [("server.pem", "server.crt"), ("server.key", "server.key")] {
        let pem = fs::read(files.path(from)).expect("a PEM file");
        fs::write(server.dir().join("data").join(to), pem).expect("a file");
    }
    server.psql("SELECT pg_reload_conf()");
}
