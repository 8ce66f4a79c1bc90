//! Differential tests: quorumlock and psql connect to the same server with the same connection string.

use support::Postgres;

use super::cases::{COMMON, Case, Outcome, RARE, REVOCATION, WRONG_NAME, setup};
use super::pki::{Files, Setup};
use super::{connect, postgres, present};

/// The values of `sslmode` to test. With a root file, `verify-full` verifies the chain and the host name, and the
/// others only the chain. `disable` is left out because the server refuses it.
const MODES: [&str; 5] = ["allow", "prefer", "require", "verify-ca", "verify-full"];

/// Connects with both clients. Returns whether psql succeeded, and the result of quorumlock.
fn both(server: &Postgres, setup: &Setup, files: &Files, mode: &str) -> (bool, Result<(), String>) {
    let mut text = format!(
        "host={} hostaddr=127.0.0.1 port={} user=postgres sslmode={mode} sslrootcert={}",
        setup.host,
        server.port(),
        files.path("root.pem")
    );
    if !setup.lists.is_empty() {
        text += &format!(" sslcrl={}", files.path("root.crl"));
    }
    (server.psql_connects(&text), connect(&text))
}

/// Checks both clients against the table, and reports all differences at once.
fn check(cases: impl Iterator<Item = &'static Case>, modes: &[&str]) {
    let (server, mut wrong) = (postgres(), Vec::new());
    for case @ (name, outcome, _) in cases {
        let setup = setup(&[case]);
        let files = setup.write();
        present(&server, &files);
        for mode in modes {
            let (psql_accepts, refusal) = match (*outcome, *mode == "verify-full") {
                (Outcome::WrongName, true) => (false, Some(WRONG_NAME)),
                (Outcome::StricterOnName, true) => (true, Some(WRONG_NAME)),
                (Outcome::Refused(text) | Outcome::NeedsCaFile(text), _) => (false, Some(text)),
                (Outcome::Stricter(text), _) => (true, Some(text)),
                _ => (true, None),
            };
            let (psql, ours) = both(&server, &setup, &files, mode);
            let is_expected = match (&ours, refusal) {
                (Err(message), Some(text)) => message.contains(text),
                (ours, refusal) => ours.is_ok() && refusal.is_none(),
            };
            if psql != psql_accepts || !is_expected {
                wrong.push(format!("{name}, {mode}: psql {psql}, ours {ours:?}"));
            }
        }
    }
    assert!(!server.log().contains("not reloaded"), "{}", server.log());
    assert!(wrong.is_empty(), "{wrong:#?}");
}

fn all_cases() -> impl Iterator<Item = &'static Case> {
    [COMMON, RARE, REVOCATION].into_iter().flatten()
}

#[test]
fn common_and_revoked_certificates_agree_with_psql() {
    check(COMMON.iter().chain(REVOCATION), &["verify-full"]);
}

#[support::tier(full, "makes 800 connections")]
#[test]
fn each_certificate_agrees_with_psql_in_every_sslmode() {
    check(all_cases(), &MODES);
}

/// Applies the changes of two cases at once. One change often hides or undoes the other, so the table cannot predict
/// the result, and psql's result is the reference instead.
#[support::tier(full, "tries thousands of chains")]
#[test]
fn combined_certificate_cases_agree_with_psql() {
    let cases: Vec<_> = all_cases().collect();
    let listed = cases.iter().filter_map(|case| match case.1 {
        Outcome::Stricter(text) => Some(text),
        Outcome::StricterOnName => Some(WRONG_NAME),
        _ => None,
    });
    let listed: Vec<_> = listed.collect();
    let (server, mut wrong, mut accepted) = (postgres(), 0, 0);
    let pairs = cases.iter().enumerate().flat_map(|(index, first)| {
        let later = cases[index + 1..].iter();
        later.map(|second| [*first, *second])
    });
    for pair in pairs.step_by(support::pick(11, 1)) {
        let setup = setup(&pair);
        let files = setup.write();
        present(&server, &files);
        for mode in ["verify-ca", "verify-full"] {
            let (psql, ours) = both(&server, &setup, &files, mode);
            let is_allowed = match &ours {
                Ok(()) => psql,
                Err(message) => !psql || listed.iter().any(|it| message.contains(it)),
            };
            if !is_allowed {
                eprintln!(
                    "{:?}, {mode}: psql {psql}, ours {ours:?}",
                    pair.map(|it| it.0)
                );
                wrong += 1;
            }
            accepted += usize::from(ours.is_ok());
            // Both clients refuse the chain, so skip `verify-full`, which would refuse it for the same reason.
            if !psql && ours.is_err() {
                break;
            }
        }
    }
    assert!(!server.log().contains("not reloaded"), "{}", server.log());
    assert_eq!(wrong, 0, "differences from psql");
    assert!(accepted > 20, "only {accepted} were accepted");
}

#[test]
fn jdbc_ssl_true_checks_the_host_name() {
    let (server, files) = (postgres(), Setup::sound().write());
    present(&server, &files);
    let url = |host, query| {
        let (port, root) = (server.port(), files.path("root.pem"));
        format!("jdbc:postgresql://{host}:{port}/postgres?user=postgres&sslrootcert={root}&{query}")
    };
    for query in ["ssl=true", "sslmode=verify-full&ssl=true"] {
        assert_eq!(connect(&url("localhost", query)), Ok(()));
        let message = connect(&url("127.0.0.1", query)).unwrap_err();
        assert!(
            message.contains("another host name, localhost"),
            "{message}"
        );
    }
}
