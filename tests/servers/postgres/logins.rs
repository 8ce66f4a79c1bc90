//! Connection strings have the same meaning as in psql. Each case is tried with both quorumlock and psql.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use quorumlock::FaultKind::{self, Auth, Tls};
use support::helpers::*;
use support::*;

use crate::contract::fixture::{TTL, certificates, kind};

/// The expected result of a connection string.
#[derive(Clone, Copy)]
enum Outcome {
    Works,
    /// Both quorumlock and psql fail. The error of quorumlock has this kind and contains this text.
    Fails(FaultKind, &'static str),
    /// psql connects, but quorumlock fails with a TLS error that contains this text.
    Stricter(&'static str),
    /// Only quorumlock connects, because psql does not know the parameter or its value.
    Extension,
}

use Outcome::{Extension, Fails, Stricter, Works};

/// Starts a server that admits `locker` only over TLS, `plain` only without TLS, and `by_certificate` by client
/// certificate. The test certificates are copied into its directory.
fn server(certificate: &str, key: &str) -> Postgres {
    let files = certificates().join("postgres");
    let server = Postgres::secure(&files.join(certificate), &files.join(key));
    for entry in fs::read_dir(files).expect("the certificates").flatten() {
        let text = fs::read_to_string(entry.path()).expect("a PEM file");
        write(&server.dir().join(entry.file_name()), &text, 0o600);
    }
    let root = server.dir().join("root.pem");
    fs::set_permissions(&root, fs::Permissions::from_mode(0o644)).expect("its mode");
    server.psql(quorumlock::POSTGRES_TABLE);
    server.psql(
        "SET synchronous_commit = on; SET password_encryption = 'scram-sha-256';
         CREATE USER locker PASSWORD 'secret'; CREATE USER plain; CREATE USER by_certificate;
         GRANT ALL ON quorumlock_lease TO PUBLIC",
    );
    server.psql(&format!(
        "ALTER SYSTEM SET ssl_ca_file = '{}'",
        root.display()
    ));
    let rules = "local all all trust\nhostssl all locker all scram-sha-256\n\
                 hostnossl all plain all trust\nhostssl all by_certificate all cert\n";
    fs::write(server.dir().join("data/pg_hba.conf"), rules).expect("a file");
    server.restart();
    server
}

fn write(file: &Path, text: &str, mode: u32) {
    fs::write(file, text).expect("a file");
    fs::set_permissions(file, fs::Permissions::from_mode(mode)).expect("its mode");
}

/// Tries each case with both clients, and asserts its outcome. A case lists parameters that override those of a basic
/// login by password, and `~` in them stands for the server's directory.
fn try_all(server: &Postgres, cases: &[(&str, Outcome)]) {
    for (index, (parameters, outcome)) in cases.iter().enumerate() {
        let (port, dir) = (server.port(), server.dir().display().to_string());
        let parameters = parameters.replace('~', &dir);
        let text = format!(
            "host=localhost port={port} dbname=postgres user=locker password=secret {parameters}"
        );
        let lock = open(patient([text.clone()], 20 * TTL)).lock(format!("job {index}"));
        let ours = block_on(lock.try_acquire()).map(drop);
        let (wanted, psql_connects) = match *outcome {
            Works => (None, true),
            Extension => (None, false),
            Fails(kind, text) => (Some((kind, text)), false),
            Stricter(text) => (Some((Tls, text)), true),
        };
        assert_eq!(
            server.psql_connects(&text),
            psql_connects,
            "psql: {parameters}"
        );
        match (ours, wanted) {
            (Ok(()), None) => {}
            (Err(error), Some((wanted, text))) => {
                let fits = kind(&error) == Some(wanted) && error.to_string().contains(text);
                assert!(fits, "{parameters}: {error}");
            }
            (ours, _) => panic!("{parameters}: {ours:?}"),
        }
    }
}

#[test]
fn sslmodes_and_logins_work_as_in_psql() {
    let server = server("version-1.pem", "server.key");
    let passwords = "other:*:*:*:wrong\nlocalhost:*:postgres:locker:secret\n";
    write(&server.dir().join("private"), passwords, 0o600);
    write(&server.dir().join("open"), passwords, 0o644);
    try_all(
        &server,
        &[
            ("", Works),
            ("sslmode=allow", Works),
            ("sslmode=disable", Fails(Tls, "sslmode=require")),
            ("user=plain", Works),
            ("user=plain sslmode=disable", Works),
            (
                "user=plain sslmode=require sslrootcert=~/root.pem",
                Fails(Auth, "pg_hba.conf"),
            ),
            ("sslmode=require", Stricter("sslmode=no-verify")),
            ("sslmode=no-verify", Extension),
            ("sslmode=require tls_verify=none", Extension),
            (
                "sslmode=require sslrootcert=~/root.pem host=127.0.0.1",
                Works,
            ),
            (
                "sslmode=verify-ca sslrootcert=~/root.pem host=127.0.0.1",
                Works,
            ),
            (
                "sslmode=verify-full sslrootcert=~/root.pem channel_binding=require",
                Works,
            ),
            (
                "sslmode=verify-full sslrootcert=~/root.pem ssl_max_protocol_version=TLSv1.2",
                Works,
            ),
            (
                "sslmode=verify-full sslrootcert=~/root.pem host=127.0.0.1",
                Fails(Tls, "another host name"),
            ),
            (
                "sslmode=verify-full sslrootcert=~/root.pem host=db hostaddr=127.0.0.1",
                Fails(Tls, "another host name"),
            ),
            (
                "sslmode=verify-ca sslrootcert=~/other-root.pem",
                Fails(Tls, "not trusted"),
            ),
            (
                "sslmode=verify-ca sslrootcert=~/missing.pem",
                Fails(Tls, "missing.pem"),
            ),
            ("sslrootcert=~/other-root.pem", Fails(Tls, "not trusted")),
            // The server would admit this user in plain text, which psql tries after the failed handshake.
            (
                "user=plain sslrootcert=~/other-root.pem",
                Stricter("sslmode=disable"),
            ),
            (
                "user=plain sslrootcert=~/other-root.pem sslmode=allow",
                Works,
            ),
            // The server does not trust this client certificate, and says so only after the client's last message.
            (
                "user=plain sslcert=~/self-signed.pem sslkey=~/self-signed.key",
                Fails(Tls, "sslmode=disable"),
            ),
            (
                "user=plain sslmode=disable channel_binding=require",
                Fails(Tls, "channel_binding"),
            ),
            (
                "user=by_certificate sslcert=~/client.pem sslkey=~/client.key",
                Works,
            ),
            ("user=by_certificate", Fails(Tls, "sslcert")),
            (
                "password=wrong",
                Fails(Auth, "password authentication failed"),
            ),
            ("password='' passfile=~/private", Works),
            ("password='' passfile=~/open", Fails(Auth, "chmod 600")),
            ("host=~ sslmode=verify-full", Works),
            (
                "target_session_attrs=read-write connect_timeout=10 keepalives_count=2",
                Works,
            ),
        ],
    );
}

/// A client with default settings must be able to lock over a link with a round trip of 250 ms. A busy machine only
/// causes further attempts, so it does not fail the test.
#[test]
fn locks_work_at_250_ms_a_round_trip() {
    let server = server("self-signed.pem", "self-signed.key");
    let proxy = Proxy::in_front_of(server.port());
    proxy.delay(125 * MS);
    let url = format!(
        "postgres://locker:secret@127.0.0.1:{}/postgres",
        proxy.port()
    );
    let client = open(quorumlock::Config::new([url]));
    block_on(async {
        // The second lock is requested while the release of the first is in flight. The request waits for that batch,
        // and so takes two round trips.
        let later = async {
            tokio::time::sleep(10 * MS).await;
            client.lock("second").acquire().await
        };
        let first = client.lock("first").acquire().await.expect("a free lock");
        let (released, second) = tokio::join!(first.release(), later);
        released.expect("in time");
        second
            .expect("a free lock")
            .release()
            .await
            .expect("in time");
    });
}

#[test]
fn self_signed_certificate_is_trusted_as_its_own_root() {
    try_all(
        &server("self-signed.pem", "self-signed.key"),
        &[
            ("sslmode=verify-full sslrootcert=~/self-signed.pem", Works),
            (
                "sslmode=require sslrootcert=~/root.pem",
                Fails(Tls, "not trusted"),
            ),
            ("channel_binding=require", Works),
        ],
    );
}

#[test]
fn revoked_certificate_is_refused() {
    try_all(
        &server("revoked.pem", "server.key"),
        &[
            ("sslmode=verify-full sslrootcert=~/root.pem", Works),
            (
                "sslmode=verify-full sslrootcert=~/root.pem sslcrl=~/root.crl",
                Fails(Tls, "revoked"),
            ),
        ],
    );
}
