//! Fenced writes with sqlx: the database refuses a write from a former holder after the lock has passed to another
//! client.
//!
//! ```text
//! scripts/cluster up
//! DATABASE_URL=postgres://localhost/shop cargo run --manifest-path examples/services/Cargo.toml --bin sqlx
//! ```

use std::error::Error;

use quorumlock::{FencingToken, fence};
use sqlx::PgPool;

const SEAT: &str = "seat/12a";

/// Books the seat unless `token` is stale. Returns whether it did.
async fn book(pool: &PgPool, token: FencingToken, buyer: &str) -> Result<bool, Box<dyn Error>> {
    // The check and the write commit together. Dropping the transaction rolls both back.
    let mut transaction = pool.begin().await?;
    let (accepted, highest): (bool, i64) = sqlx::query_as(fence::sql::CHECK)
        .bind(SEAT.as_bytes())
        .bind(i64::try_from(token)?)
        .fetch_one(&mut *transaction)
        .await?;
    if !accepted {
        println!("{buyer} is refused: the seat has seen token {highest}, and {token} is older");
        return Ok(false);
    }
    sqlx::query("INSERT INTO booking VALUES ($1, $2) ON CONFLICT (seat) DO UPDATE SET buyer = $2")
        .bind(SEAT)
        .bind(buyer)
        .execute(&mut *transaction)
        .await?;
    transaction.commit().await?;
    println!("{buyer} has booked with token {token}");
    Ok(true)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let url = std::env::var("DATABASE_URL").map_err(|_| "set DATABASE_URL to a PostgreSQL URL")?;
    let pool = PgPool::connect(&url).await?;
    // A real service would create these tables in its migrations. The first statement makes other replicas wait until
    // this transaction ends, so that they do not create `booking` at the same time.
    let mut setup = pool.begin().await?;
    sqlx::query(fence::sql::CREATE_TABLE)
        .execute(&mut *setup)
        .await?;
    let bookings =
        "CREATE TABLE IF NOT EXISTS booking (seat text PRIMARY KEY, buyer text NOT NULL)";
    sqlx::query(bookings).execute(&mut *setup).await?;
    setup.commit().await?;

    let lock = services::client()?.lock(SEAT);
    // Simulate a holder, Ada, that is paused until its lock is gone: keep her token, but drop her guard.
    let paused = lock.acquire().await?.fencing_token();
    let guard = lock.acquire().await?;
    book(&pool, guard.fencing_token(), "bob").await?;
    drop(guard);
    book(&pool, paused, "ada").await?;
    Ok(())
}
