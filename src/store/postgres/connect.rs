//! Finds the primary among the addresses of a connection string.
//!
//! Addresses are tried in order, as libpq does. But an address that has not led to a session after
//! a moment no longer holds up the next: a server that accepts connections and then hangs would
//! otherwise use up every attempt.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use tokio::time::{sleep, timeout};

use super::address::{Address, Server};
use super::login::{Endpoint, Login};
use super::session::Session;
use crate::net::attempts::lookup;
use crate::proto::{Credentials, Fault, FaultKind, NodeIdentity};
use crate::store::Notifier;

/// How long an address has before the next one is tried beside it.
const HEAD_START: Duration = Duration::from_millis(500);

pub(super) async fn connect(
    address: &Address,
    credentials: &Credentials,
    notifier: &Notifier,
) -> Result<(Session, NodeIdentity), Fault> {
    let try_server = async |server: &Server| {
        let endpoints = resolve(server, address.shuffle).await?;
        // A read-only server is skipped if there are others. If it is the only one, it can still answer `status`.
        let has_choice = address.servers.len() > 1 || endpoints.len() > 1;
        let needs_writable = address.needs_writable || has_choice;
        let login = Login::new(address, server, credentials)?;
        let try_endpoint = async |endpoint: Endpoint| {
            let open = async {
                let (client, connection) = login.at(&endpoint).await?;
                Session::open(client, connection, address, needs_writable, notifier).await
            };
            let opened = timeout(address.connect_timeout.unwrap_or(Duration::MAX), open).await;
            let late = |_| Fault::new(FaultKind::Timeout, "no session within connect_timeout");
            opened.map_err(late)?
        };
        first_success(endpoints.into_iter().map(&try_endpoint)).await
    };
    let try_server = async |server: &Server| {
        let result = try_server(server).await;
        result.map_err(|fault| fault.at_member(&server.host, server.port, address.servers.len()))
    };
    let mut servers: Vec<_> = address.servers.iter().collect();
    if address.shuffle {
        shuffle(&mut servers);
    }
    let (mut session, identity) = first_success(servers.into_iter().map(&try_server)).await?;
    session.report_end();
    address
        .namespace
        .set(session.table().namespace(address.named_database()));
    Ok((session, identity))
}

async fn resolve(server: &Server, at_random: bool) -> Result<Vec<Endpoint>, Fault> {
    #[cfg(unix)]
    if server.is_socket() {
        let path = format!("{}/.s.PGSQL.{}", server.host, server.port);
        return Ok(vec![Endpoint::Unix(path.into())]);
    }
    if let Some(ip) = server.ip {
        return Ok(vec![Endpoint::Tcp(SocketAddr::new(ip, server.port))]);
    }
    let found = lookup(&server.host, server.port).await?;
    let mut endpoints: Vec<_> = found.into_iter().map(Endpoint::Tcp).collect();
    if at_random {
        shuffle(&mut endpoints);
    }
    Ok(endpoints)
}

fn shuffle<T>(items: &mut [T]) {
    items.sort_by_cached_key(|_| getrandom::u32().unwrap_or(0));
}

/// Starts each attempt when the one before has failed or has had its [`HEAD_START`].
///
/// A permanent fault starts no further attempt. A wrong password would only be refused again, and a
/// server that has the table while the first one lacks it is not its standby.
async fn first_success<T>(
    attempts: impl Iterator<Item = impl Future<Output = Result<T, Fault>>>,
) -> Result<T, Fault> {
    let mut waiting: VecDeque<_> = attempts.map(Box::pin).collect();
    let mut running = FuturesUnordered::new();
    let mut worst: Option<Fault> = None;
    loop {
        running.extend(waiting.pop_front());
        let is_refused = worst.as_ref().is_some_and(Fault::is_permanent);
        let outcome = tokio::select! {
            outcome = running.next() => outcome,
            () = sleep(HEAD_START), if !waiting.is_empty() => continue,
            // Do not let a server that hangs hide the refusal behind a timeout.
            () = sleep(HEAD_START), if is_refused => None,
        };
        match outcome {
            Some(Ok(success)) => return Ok(success),
            Some(Err(fault)) => {
                if fault.is_permanent() {
                    waiting.clear();
                }
                if worst
                    .as_ref()
                    .is_none_or(|worst| weight(&fault) > weight(worst))
                {
                    worst = Some(fault);
                }
            }
            None => return Err(worst.unwrap_or_else(|| FaultKind::Unresolved.into())),
        }
    }
}

/// How much a fault tells the user. That an address is dead says least: `localhost` often has one
/// on which nothing listens.
fn weight(fault: &Fault) -> u8 {
    match fault.kind() {
        FaultKind::ConnectionRefused | FaultKind::Unreachable | FaultKind::Unresolved => 0,
        _ if fault.is_permanent() => 2,
        _ => 1,
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// Runs attempts that end after so many milliseconds. Returns the outcome, and how many began.
    async fn race(attempts: &[(u64, Option<FaultKind>)]) -> (Result<usize, FaultKind>, usize) {
        let begun = &Cell::new(0);
        let attempts = attempts
            .iter()
            .enumerate()
            .map(|(index, (millis, fault))| async move {
                begun.set(begun.get() + 1);
                sleep(Duration::from_millis(*millis)).await;
                fault.map_or(Ok(index), |kind| Err(kind.into()))
            });
        (
            first_success(attempts).await.map_err(|it| it.kind()),
            begun.get(),
        )
    }

    #[tokio::test(start_paused = true)]
    async fn address_that_hangs_or_cannot_serve_yields_to_the_next() {
        const HANGS: (u64, Option<FaultKind>) = (1 << 30, None);
        let fails = |kind| (1, Some(kind));
        let (standby, works) = (fails(FaultKind::NotServing), (1, None));
        assert_eq!(race(&[works, works]).await, (Ok(0), 1));
        assert_eq!(race(&[HANGS, standby, works]).await, (Ok(2), 3));
        assert_eq!(race(&[(2000, None), (2000, None)]).await, (Ok(0), 2));
        let dead = fails(FaultKind::ConnectionRefused);
        assert_eq!(
            race(&[dead, standby, dead]).await,
            (Err(FaultKind::NotServing), 3)
        );
        let refuses = fails(FaultKind::Auth);
        assert_eq!(
            race(&[HANGS, refuses, works]).await,
            (Err(FaultKind::Auth), 2)
        );
    }
}
