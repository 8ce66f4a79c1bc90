//! A shop that sells seats, written as in a real service. This file shows how to use the library.

use std::future::Future;
use std::time::Duration;

use futures::future::{Either, select};
use quorumlock::{AcquireError, Client, FencingToken, Guard};

use crate::Failure;
use crate::database::{self, Booking, Hall, Seat};

/// How long a seat is normally reserved. A real shop would give its buyers minutes.
pub const LEASE: Duration = Duration::from_millis(600);

/// The node timeout, long enough for a busy machine.
pub const NODE_TIMEOUT: Duration = Duration::from_millis(300);

/// How long a request waits for a reserved seat. It must leave time for the database within the request's timeout.
const WAIT: Duration = Duration::from_secs(5);

/// One web server's connections to the locks and to the database.
pub struct Shop {
    pub locks: Client,
    pub hall: Hall,
    /// How long a seat stays reserved for a buyer who does not pay.
    pub lease: Duration,
}

/// The outcome of a buyer's request.
pub enum Outcome {
    /// The buyer has the seat.
    Booked,
    /// Another buyer has reserved the seat. This buyer has not paid.
    Busy,
    /// The seat is already sold. This buyer has not paid.
    Sold,
    /// The lock nodes are unavailable, so no purchase can start. This buyer has not paid.
    Later,
    /// The buyer has paid but does not get the seat, and is owed one refund, however often this is returned. Making that
    /// refund is outside this example.
    Refund(Booking),
    /// The reservation expired. The payment may still arrive: see [`Shop::paid`].
    TimeUp(FencingToken),
}

/// The outcome of a reservation.
pub enum Reserved {
    Yes(Guard),
    Busy,
    Sold,
    Later(AcquireError),
}

impl Shop {
    /// Reserves the seat for one buyer until the lease expires.
    pub async fn reserve(&mut self, seat: i32) -> Result<Reserved, Failure> {
        let lock = self.locks.lock(database::name(seat)).ttl(self.lease);
        let guard = match lock.try_acquire().await {
            Ok(guard) => guard,
            Err(AcquireError::Contended(_)) => return Ok(Reserved::Busy),
            Err(error) if error.is_retryable() => return Ok(Reserved::Later(error)),
            Err(error) => return Err(error.into()),
        };
        self.begin(seat, guard).await
    }

    /// Like `reserve`, but waits until the seat's lock is free.
    pub async fn wait_for(&mut self, seat: i32) -> Result<Reserved, Failure> {
        let lock = self.locks.lock(database::name(seat)).ttl(self.lease);
        let guard = lock.wait(WAIT).acquire().await?;
        self.begin(seat, guard).await
    }

    /// Records the token in the database, under the lock and before the buyer pays.
    async fn begin(&mut self, seat: i32, guard: Guard) -> Result<Reserved, Failure> {
        match self.hall.begin(seat, guard.fencing_token()).await? {
            Seat::Free => Ok(Reserved::Yes(guard)),
            Seat::Sold => {
                // The seat is sold, whether or not the nodes confirm the release.
                let _ = guard.release().await;
                Ok(Reserved::Sold)
            }
            // Our lease expired before this check, and a later buyer has reserved the seat.
            Seat::Overtaken => Ok(Reserved::Busy),
        }
    }

    /// The whole purchase: reserves the seat, waits for the payment while the reservation lasts, and books.
    pub async fn buy(
        &mut self,
        seat: i32,
        buyer: &str,
        payment: impl Future<Output = ()> + Unpin,
    ) -> Result<Outcome, Failure> {
        // The database decides, so ask it first. A sold seat's lock can still be taken, and its nodes can be down.
        match self.hall.buyer(seat).await? {
            Some(owner) if owner == buyer => return Ok(Outcome::Booked),
            Some(_) => return Ok(Outcome::Sold),
            None => {}
        }
        let guard = match self.reserve(seat).await? {
            Reserved::Yes(guard) => guard,
            Reserved::Busy => return Ok(Outcome::Busy),
            Reserved::Sold => return Ok(Outcome::Sold),
            Reserved::Later(_) => return Ok(Outcome::Later),
        };
        let token = guard.fencing_token();
        match select(payment, guard.lost()).await {
            Either::Left(((), _)) => {
                let outcome = self.paid(seat, buyer, token).await;
                // The lock is no longer needed, whether or not the booking succeeded. An unconfirmed release is
                // harmless, because the lease expires anyway.
                let _ = guard.release().await;
                outcome
            }
            Either::Right(_) => Ok(Outcome::TimeUp(token)),
        }
    }

    /// Handles the bank's notice of a payment, which carries the seat and the token from the bill. The lock may have
    /// expired long ago, so the token decides whether the booking succeeds. A repeated notice gets the same outcome.
    pub async fn paid(
        &mut self,
        seat: i32,
        buyer: &str,
        token: FencingToken,
    ) -> Result<Outcome, Failure> {
        match self.hall.book(seat, buyer, token).await? {
            Booking::Done => Ok(Outcome::Booked),
            refused => Ok(Outcome::Refund(refused)),
        }
    }
}
