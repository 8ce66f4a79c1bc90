//! An axum service that uses locks. Each part is in a file of its own:
//!
//! | file | what it shows |
//! |---|---|
//! | `settings.rs` | the lock settings inside the service's own config file |
//! | `main.rs` | a route for monitoring, and graceful shutdown |
//! | `previews.rs` | a lock that fails open, because it only saves work |
//! | `reports.rs` | a lock that fails closed, around work that outlives a cancelled request, and the status for each error |
//! | `scheduler.rs` | a campaign, and a loop that works while this instance leads |
//! | `digest.rs` | an hourly job, and its test on tokio's paused clock |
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
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::{get, post};
use quorumlock::Client;
use tokio::net::TcpListener;

use crate::settings::Settings;

/// How long a shutdown waits for running work. Kubernetes kills a process 30 s after SIGTERM by default.
const DRAIN_LIMIT: Duration = Duration::from_secs(20);

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    // The job and the campaign report their failures only to the log.
    tracing_subscriber::fmt()
        .with_writer(std::io::stderr)
        .init();
    let settings = Settings::load()?;
    // Creating a client does no I/O, so the service can start even while its nodes are down.
    let client = Client::with_config(settings.locks)?;
    let routes = Router::new()
        .route("/health/locks", get(lock_health))
        .route("/previews/{name}", get(previews::show))
        .route("/reports/{name}", post(reports::write))
        .with_state(client.clone());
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

    let campaign = client.lock("scheduler").campaign(&address)?;
    tokio::spawn(scheduler::run(campaign, address.clone()));
    let send = move |token| println!("{address} sends the digest, token {token}");
    tokio::spawn(digest::run(client.clone(), send));

    let signal = async { services::told_to_end().await.expect("a signal handler") };
    axum::serve(listener, routes)
        .with_graceful_shutdown(signal)
        .await?;

    // The server has finished its requests. Now the leader resigns, and the job and any abandoned reports finish.
    if let Err(error) = client.drain(DRAIN_LIMIT).await {
        // An instance that stands by repeats a job that was cut, and in an outage the locks expire. So the shutdown has not
        // failed.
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
