//! Certificates as operators have them. The system's store is chosen by a variable, so it needs a process of its own.

use std::fs;
use std::path::{Path, PathBuf};

use crate::common::*;
use support::*;

fn file(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../tests/support/certs")
        .join(name)
}

/// A PostgreSQL server that presents the certificate `name`.
fn server(name: &str) -> Postgres {
    let server = Postgres::secure(&file(&format!("{name}.pem")), &file(&format!("{name}.key")));
    server.psql(quorumlock::POSTGRES_TABLE);
    server
}

/// Runs `status` on a machine that trusts only the file `system`. Returns the output if the server was not reached.
fn connect(server: &Postgres, host: &str, query: &str, system: &str) -> Result<(), String> {
    let dir = tempfile::tempdir().expect("a directory");
    let port = server.port();
    let url = format!("postgres://postgres@{host}:{port}/postgres?sslmode=verify-full{query}");
    let mut command = command(dir.path(), &["status", "job"]);
    command
        .env("QUORUMLOCK_NODES", url)
        .env("QUORUMLOCK_NODE_TIMEOUT", "2s");
    command
        .env("SSL_CERT_FILE", file(system))
        .env_remove("SSL_CERT_DIR");
    let done = Running::start(command).finish();
    if done.code() == 1 {
        Ok(())
    } else {
        Err(done.out + &done.err)
    }
}

/// The certificate has `CA:FALSE`, the alternative name 127.0.0.1 and the common name localhost.
#[test]
fn self_signed_certificate_in_the_system_store_is_accepted() {
    let server = server("self-signed");
    assert_eq!(connect(&server, "127.0.0.1", "", "self-signed.pem"), Ok(()));
    let unknown = connect(&server, "127.0.0.1", "", "ca.pem").unwrap_err();
    assert!(unknown.contains("not trusted"), "{unknown}");
    let misnamed = connect(
        &server,
        "localhost",
        "&hostaddr=127.0.0.1",
        "self-signed.pem",
    )
    .unwrap_err();
    assert!(misnamed.contains("another host name"), "{misnamed}");
}

#[test]
fn pem_files_may_have_byte_order_marks() {
    let (server, dir) = (server("server"), tempfile::tempdir().expect("a directory"));
    let marked = |name: &&str| format!("\u{feff}{}", fs::read_to_string(file(name)).expect(name));
    let mut query = String::new();
    for (setting, names) in [
        ("ca_file", &["second-ca.pem", "ca.pem"][..]),
        ("cert_file", &["client.pem"]),
        ("key_file", &["client.key"]),
    ] {
        let path = dir.path().join(setting);
        fs::write(&path, String::from_iter(names.iter().map(marked))).expect("a file");
        query.push_str(&format!("&{setting}={}", path.display()));
    }
    assert_eq!(
        connect(&server, "127.0.0.1", &query, "self-signed.pem"),
        Ok(())
    );
}

/// `etcd --auto-tls` makes such a key.
#[test]
fn p521_key_is_named_as_a_cause() {
    let server = server("p521");
    let identity = |name: &str| {
        let path = file(name);
        format!("&cert_file={0}.pem&key_file={0}.key", in_url(path))
    };
    for query in [String::new(), identity("client")] {
        let error = connect(&server, "127.0.0.1", &query, "p521.pem").unwrap_err();
        assert!(error.contains("P-384 or Ed25519"), "{error}");
    }
}

/// The root file was saved for another server. This one accepts only TLS, so a session that works is encrypted.
#[test]
fn prefer_ignores_only_the_default_root_file() {
    let (server, home) = (
        server("self-signed"),
        tempfile::tempdir().expect("a directory"),
    );
    let root = home.path().join(".postgresql/root.crt");
    fs::create_dir(home.path().join(".postgresql")).expect("a directory");
    fs::copy(file("ca.pem"), &root).expect("a copy");
    let named = format!("sslmode=prefer&sslrootcert={}", in_url(root));
    for (query, status) in [
        ("", 1),
        ("sslmode=prefer", 1),
        ("sslmode=require", 69),
        (&named, 69),
    ] {
        let url = format!(
            "postgres://postgres@127.0.0.1:{}/postgres?{query}",
            server.port()
        );
        let mut command = command(home.path(), &["status", "job"]);
        command.env("QUORUMLOCK_NODES", url);
        command.env("QUORUMLOCK_NODE_TIMEOUT", "2s");
        let done = Running::start(command).finish();
        assert_eq!(done.code(), status, "{query}: {done:?}");
        assert_eq!(
            (done.out + &done.err).contains("not trusted"),
            status == 69,
            "{query}"
        );
    }
}
