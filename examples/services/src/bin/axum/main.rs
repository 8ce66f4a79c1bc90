//! An axum service that uses locks. Each part is in a file of its own:
//!
//! | file | what it shows |
//! |---|---|
//! | `settings.rs` | the lock settings inside the service's own config file |
//! | `main.rs` | a route for monitoring, and graceful shutdown |
//! | `previews.rs` | a lock that fails open, because it only saves work, and its waiters at shutdown |
//! | `reports.rs` | a lock that fails closed, around work that outlives a cancelled request, and the status for each error |
//! | `scheduler.rs` | an election that steps down on SIGTERM |
//! | `digest.rs` | a job on a timer that is aligned to the wall clock, and its test on tokio's paused clock |
//!
//! ```text
//! scripts/cluster up
//! cd examples/services
//! cargo run --bin axum
//! SERVICE_LISTEN=127.0.0.1:8081 cargo run --bin axum    # leads when the first one is stopped
//! curl -i http://127.0.0.1:8080/health/locks
//! curl -i http://127.0.0.1:8080/previews/march    # also after `scripts/cluster kill 1 2 3`
//! curl -i -X POST 'http://127.0.0.1:8080/reports/march?ms=5000'    # twice, in two terminals
//! ```

mod digest;
mod previews;
mod reports;
mod scheduler;
mod settings;

use std::error::Error;
use std::time::SystemTime;

use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::{get, post};
use quorumlock::Client;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use crate::reports::Reports;
use crate::settings::Settings;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let settings = Settings::load()?;
    // Creating a client does no I/O, so the service can start even while its nodes are down.
    let client = Client::with_config(settings.locks)?;
    let reports = Reports::new(client.clone());
    let shutdown = CancellationToken::new();
    let routes = Router::new()
        .route("/health/locks", get(lock_health))
        .with_state(client.clone())
        .route("/previews/{name}", get(previews::show))
        .with_state((client.clone(), shutdown.clone()))
        .route("/reports/{name}", post(reports::write))
        .with_state(reports.clone());
    let listener = TcpListener::bind(settings.listen).await?;
    let address = listener.local_addr()?.to_string();
    println!("listening on {address}");

    // The service starts without its nodes too, but says so.
    let probe = client.clone();
    tokio::spawn(async move {
        if let Err(error) = probe.ready().await {
            eprintln!("{error}\nStart the local nodes with `scripts/cluster up`.");
        }
    });

    let signal = async {
        services::told_to_end().await?;
        shutdown.cancel();
        Ok::<_, Box<dyn Error>>(())
    };
    let server = async {
        let server = axum::serve(listener, routes);
        Ok(server
            .with_graceful_shutdown(shutdown.clone().cancelled_owned())
            .await?)
    };
    let election = async { Ok(scheduler::run(&client, &address, &shutdown).await?) };
    let timer = async {
        let send = |token| println!("{address} sends the digest, token {token}");
        let hourly = digest::hourly(&client, SystemTime::now, send);
        shutdown.run_until_cancelled(hourly).await;
        Ok(())
    };
    // The leader steps down and the timer stops at once, while the server still finishes its requests.
    tokio::try_join!(signal, server, election, timer)?;
    reports.finished().await;

    // Wait until the nodes have confirmed the releases.
    if let Err(error) = client.close().await {
        // In an outage the locks expire instead, so the shutdown has not failed.
        eprintln!("{error}");
    }
    Ok(())
}

/// Whether locks can be taken. A service that only fails closed can use this as its readiness probe. This one must not,
/// since a load balancer would then stop its previews during an outage.
///
/// The error contains node addresses, so it is logged instead of being sent to the HTTP client.
async fn lock_health(State(client): State<Client>) -> StatusCode {
    match client.ready().await {
        Ok(()) => StatusCode::OK,
        Err(error) => {
            println!("not ready: {error}");
            StatusCode::SERVICE_UNAVAILABLE
        }
    }
}
