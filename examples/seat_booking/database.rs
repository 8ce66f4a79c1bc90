//! The database: seats, reservations, bookings, and the highest fencing token seen for each seat.

use quorumlock::FencingToken;
use quorumlock::fence::{Stale, postgres};
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, NoTls, Transaction};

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
             CREATE TABLE reservation (
                 seat int REFERENCES seat,
                 token bigint,
                 booked boolean, -- null until its payment has been handled
                 PRIMARY KEY (seat, token)
             );
             INSERT INTO seat SELECT generate_series(1, {seats});"
        );
        client.batch_execute(&tables).await?;
        client.batch_execute(postgres::CREATE_TABLE).await?;
        Ok(theatre)
    }

    /// The total number of seats: those of the scripted scenes, plus the seats for the concurrent buyers.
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
    /// An earlier notice of the same payment was refused.
    RefusedBefore,
    /// The token has not reserved this seat.
    NotReserved,
}

/// The seat's resource name, which is used both for its lock and for its row in the table of fencing tokens.
pub fn name(seat: i32) -> String {
    format!("seat/{seat}")
}

impl Hall {
    /// Records the seat's new token, so that no older token can book it, and reserves the seat if it is free. Both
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
        if sold.is_some() {
            return Ok(Seat::Sold);
        }
        let insert = "INSERT INTO reservation (seat, token) VALUES ($1, $2)";
        let token = i64::try_from(token)?;
        transaction.execute(insert, &[&seat, &token]).await?;
        transaction.commit().await?;
        Ok(Seat::Free)
    }

    /// Books the seat for a reservation, and stores the outcome in the same transaction. A repeated call gets that
    /// outcome again, even if the seat has been returned since.
    pub async fn book(
        &mut self,
        seat: i32,
        buyer: &str,
        token: FencingToken,
    ) -> Result<Booking, Failure> {
        let number = i64::try_from(token)?;
        let transaction = self.client.transaction().await?;
        // The token check alone would accept a newer token of another seat. The row lock orders simultaneous calls.
        let query = "SELECT booked FROM reservation WHERE seat = $1 AND token = $2 FOR UPDATE";
        let reservation = transaction.query_opt(query, &[&seat, &number]).await?;
        match reservation.map(|row| row.get(0)) {
            None => return Ok(Booking::NotReserved),
            Some(Some(true)) => return Ok(Booking::Done),
            Some(Some(false)) => return Ok(Booking::RefusedBefore),
            Some(None) => {}
        }
        let booking = insert_booking(&transaction, seat, buyer, token).await?;
        let booked = matches!(booking, Booking::Done);
        let update = "UPDATE reservation SET booked = $3 WHERE seat = $1 AND token = $2";
        transaction
            .execute(update, &[&seat, &number, &booked])
            .await?;
        transaction.commit().await?;
        Ok(booking)
    }

    /// The buyer of the seat, if it is sold.
    pub async fn buyer(&self, seat: i32) -> Result<Option<String>, Failure> {
        let query = "SELECT buyer FROM booking WHERE seat = $1";
        let row = self.client.query_opt(query, &[&seat]).await?;
        Ok(row.map(|row| row.get(0)))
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

    /// Cancels the booking of a seat that its buyer returns.
    pub async fn take_back(&self, seat: i32) -> Result<(), Failure> {
        let delete = "DELETE FROM booking WHERE seat = $1";
        self.client.execute(delete, &[&seat]).await?;
        Ok(())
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

/// Checks the token and inserts the booking. A refusal leaves the transaction usable.
async fn insert_booking(
    transaction: &Transaction<'_>,
    seat: i32,
    buyer: &str,
    token: FencingToken,
) -> Result<Booking, Failure> {
    match postgres::check(transaction, name(seat), token).await {
        Ok(()) => {}
        Err(postgres::Error::Stale(stale)) => return Ok(Booking::TokenRefused(stale)),
        Err(error) => return Err(error.into()),
    }
    let insert = "INSERT INTO booking (seat, buyer) VALUES ($1, $2) ON CONFLICT (seat) DO NOTHING";
    if transaction.execute(insert, &[&seat, &buyer]).await? == 0 {
        return Ok(Booking::ConstraintRefused);
    }
    Ok(Booking::Done)
}
