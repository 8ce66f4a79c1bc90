//! Many buyers, few seats, and payments that come late or never. No seat is sold twice.
//!
//! ```text
//! scripts/cluster up
//! QUORUMLOCK_POSTGRES='host=/run/postgresql user=me' \
//!     cargo run --features postgres --example seat_booking
//!
//! # or with the locks in PostgreSQL, too, after `quorumlock sql | psql -v ON_ERROR_STOP=1`:
//! export QUORUMLOCK_NODES='postgres:///me?host=/run/postgresql'
//! export QUORUMLOCK_POSTGRES=$QUORUMLOCK_NODES
//! cargo run --features postgres --example seat_booking
//!
//! shop.rs       how a service uses the library: read this one
//! database.rs   the transactions that check tokens and book seats
//! scenes.rs     one scene for each thing that can go wrong
//! crowd.rs      many concurrent buyers with random payment delays
//! tally.rs      what each layer caught, and what buyers were told
//! ```
//!
//! Three layers keep a seat from being sold twice, and each catches a case that the previous layer cannot:
//!
//! - the **lock** reserves a seat for a limited time while a buyer pays, so that nobody else pays for the same seat. It
//!   cannot stop a payment that arrives after the lock has expired;
//! - the **fencing token** rejects that late payment once another buyer has reserved the seat. It cannot stop a writer
//!   that sends no token;
//! - the **unique constraint** refuses any second booking, even one made without lock or token.
//!
//! Payments are only simulated, so this is no model for charges or refunds.
//!
//! The example works in a schema of its own, which it drops at the end. It exits with 0 only if no seat was sold twice,
//! every abandoned seat was sold in the end, and every layer has rejected at least one purchase.

use std::env;
use std::error::Error;
use std::process::ExitCode;

use quorumlock::Client;

mod crowd;
mod database;
#[path = "../local/mod.rs"]
mod local;
mod scenes;
mod shop;
mod tally;

use database::Theatre;
use tally::Tally;

type Failure = Box<dyn Error + Send + Sync>;

#[tokio::main]
async fn main() -> ExitCode {
    match run().await {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("\nNot as it should be: {failure}");
            ExitCode::FAILURE
        }
    }
}

async fn run() -> Result<(), Failure> {
    // A seat is reserved for a limited time, so locks are not extended.
    let config = local::config().with_env()?.auto_extend(false);
    let client = Client::with_config(config.ttl(shop::LEASE).node_timeout(shop::NODE_TIMEOUT))?;
    let database = env::var("QUORUMLOCK_POSTGRES").map_err(
        |_| "set QUORUMLOCK_POSTGRES to a PostgreSQL database: a URL, or key=value pairs",
    )?;
    let theatre = Theatre::build(&database).await?;
    let outcome = play(&theatre, &client).await;
    theatre.pull_down().await?;
    outcome
}

async fn play(theatre: &Theatre, client: &Client) -> Result<(), Failure> {
    let mut scenes = Tally::default();
    scenes::play(theatre, client, &mut scenes).await?;
    let crowd = crowd::come(theatre, client).await?;
    tally::print(&scenes, &crowd);
    scenes.add(&crowd);
    let sold = theatre.hall().await?.sold().await?;
    tally::verify(&scenes, &sold, theatre.seats())
}
