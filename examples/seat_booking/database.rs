//! The database: seats, bookings, and the highest fencing token seen for each seat.

use quorumlock::FencingToken;
use quorumlock::fence::{Stale, postgres};
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, NoTls};

use crate::Failure;
use crate::crowd;
use crate::scenes;

/// The theatre's tables, in a database schema that is dropped when the example ends.
pub struct Theatre {
    database: String,
    schema: String,
}

impl Theatre {
    /// Creates the schema, as a service's migrations would: its own tables and the table of fencing tokens.
    pub async fn build(database: &str) -> Result<Theatre, Failure> {
        let theatre = Theatre {
            database: database.to_owned(),
            schema: format!("seat_booking_{}", std::process::id()),
        };
        let client = connect(database).await?;
        let schema = &theatre.schema;
        let seats = theatre.seats();
        let tables = format!(
            "CREATE SCHEMA {schema}; SET search_path TO {schema};
             CREATE TABLE seat (id int PRIMARY KEY);
             CREATE TABLE booking (
                 seat int NOT NULL UNIQUE REFERENCES seat, -- the last line
                 buyer text NOT NULL
             );
             INSERT INTO seat SELECT generate_series(1, {seats});"
        );
        client.batch_execute(&tables).await?;
        client.batch_execute(postgres::CREATE_TABLE).await?;
        Ok(theatre)
    }

    /// The total number of seats: one for each scripted scene, plus the seats for the concurrent buyers.
    pub fn seats(&self) -> i32 {
        scenes::SEATS + crowd::SEATS
    }

    /// Opens a new connection.
    pub async fn hall(&self) -> Result<Hall, Failure> {
        let client = connect(&self.database).await?;
        let path = format!("SET search_path TO {}", self.schema);
        client.batch_execute(&path).await?;
        Ok(Hall { client })
    }

    pub async fn pull_down(&self) -> Result<(), Failure> {
        let client = connect(&self.database).await?;
        let drop = format!(
            "SET client_min_messages = warning; DROP SCHEMA {} CASCADE",
            self.schema
        );
        Ok(client.batch_execute(&drop).await?)
    }
}

async fn connect(database: &str) -> Result<Client, Failure> {
    let (client, connection) = tokio_postgres::connect(database, NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}

/// One connection to the theatre's database.
pub struct Hall {
    client: Client,
}

/// The state of a seat in the database.
pub enum Seat {
    Free,
    Sold,
    /// The database has already seen a higher token for this seat.
    Overtaken,
}

/// The result of a booking.
pub enum Booking {
    Done,
    /// A later buyer has reserved or bought the seat.
    TokenRefused(Stale),
    /// The seat was sold by a writer that used neither the lock nor a token.
    ConstraintRefused,
}

/// The seat's resource name, which is used both for its lock and for its row in the table of fencing tokens.
pub fn name(seat: i32) -> String {
    format!("seat/{seat}")
}

impl Hall {
    /// Records the seat's new token, so that no older token can book it, and returns whether the seat is free. Both
    /// happen in one transaction, so a holder of an older token cannot change the result afterwards.
    pub async fn begin(&mut self, seat: i32, token: FencingToken) -> Result<Seat, Failure> {
        let transaction = self.client.transaction().await?;
        match postgres::check(&transaction, name(seat), token).await {
            Ok(()) => {}
            Err(postgres::Error::Stale(_)) => return Ok(Seat::Overtaken),
            Err(error) => return Err(error.into()),
        }
        let query = "SELECT FROM booking WHERE seat = $1";
        let sold = transaction.query_opt(query, &[&seat]).await?;
        transaction.commit().await?;
        Ok(if sold.is_some() {
            Seat::Sold
        } else {
            Seat::Free
        })
    }

    /// Checks the token and books the seat in one transaction.
    pub async fn book(
        &mut self,
        seat: i32,
        buyer: &str,
        token: FencingToken,
    ) -> Result<Booking, Failure> {
        let transaction = self.client.transaction().await?;
        match postgres::check(&transaction, name(seat), token).await {
            Ok(()) => {}
            Err(postgres::Error::Stale(stale)) => return Ok(Booking::TokenRefused(stale)),
            Err(error) => return Err(error.into()),
        }
        let insert = "INSERT INTO booking (seat, buyer) VALUES ($1, $2)";
        match transaction.execute(insert, &[&seat, &buyer]).await {
            Ok(_) => transaction.commit().await?,
            Err(error) if error.code() == Some(&SqlState::UNIQUE_VIOLATION) => {
                return Ok(Booking::ConstraintRefused);
            }
            Err(error) => return Err(error.into()),
        }
        Ok(Booking::Done)
    }

    /// Sells a seat without a lock or token, like legacy code that predates the locks.
    pub async fn sell_by_hand(&self, seat: i32, buyer: &str) -> Result<Booking, Failure> {
        let insert = "INSERT INTO booking (seat, buyer) VALUES ($1, $2)";
        match self.client.execute(insert, &[&seat, &buyer]).await {
            Ok(_) => Ok(Booking::Done),
            Err(error) if error.code() == Some(&SqlState::UNIQUE_VIOLATION) => {
                Ok(Booking::ConstraintRefused)
            }
            Err(error) => Err(error.into()),
        }
    }

    /// The seats that nobody has booked.
    pub async fn free(&self) -> Result<Vec<i32>, Failure> {
        let query = "SELECT id FROM seat WHERE id NOT IN (SELECT seat FROM booking) ORDER BY id";
        let rows = self.client.query(query, &[]).await?;
        Ok(rows.iter().map(|row| row.get(0)).collect())
    }

    /// The sold seats and their buyers.
    pub async fn sold(&self) -> Result<Vec<(i32, String)>, Failure> {
        let query = "SELECT seat, buyer FROM booking ORDER BY seat";
        let rows = self.client.query(query, &[]).await?;
        Ok(rows.iter().map(|row| (row.get(0), row.get(1))).collect())
    }
}
