//! Scripted scenes, one for each thing that can go wrong. Each scene has its own seats.

use std::time::{Duration, Instant};

use futures::future::ready;
use quorumlock::{Client, Guard};

use crate::Failure;
use crate::database::{Booking, Theatre};
use crate::shop::{LEASE, Outcome, Reserved, Shop};
use crate::tally::Tally;

/// The number of seats that the scenes use.
pub const SEATS: i32 = 8;

/// The lease in scenes where it must not expire, however slow the machine is.
const PLENTY: Duration = Duration::from_secs(20);

pub async fn play(theatre: &Theatre, client: &Client, tally: &mut Tally) -> Result<(), Failure> {
    let locks = client.clone();
    let mut shop = Shop {
        locks,
        hall: theatre.hall().await?,
        lease: PLENTY,
    };
    while_somebody_pays(&mut shop, tally).await?;
    the_box_office(&mut shop, tally).await?;
    shop.lease = LEASE;
    the_late_payment(&mut shop, tally).await?;
    the_abandoned_seat(&mut shop, tally).await?;
    shop.lease = PLENTY;
    the_repeated_requests(&mut shop, tally).await?;
    the_returned_seat(&mut shop, tally).await?;
    the_wrong_seat(&mut shop, tally).await
}

async fn while_somebody_pays(shop: &mut Shop, tally: &mut Tally) -> Result<(), Failure> {
    println!("Seat 1: Ada is about to pay. Bob wants the seat too.");
    let ada = reserved(shop.reserve(1).await?)?;
    let bob = shop.buy(1, "bob", ready(())).await?;
    tally.note(1, "bob", &bob);
    let Outcome::Busy = bob else {
        return Err("bob was let in while ada paid".into());
    };
    println!("  Bob is told so before he pays: the lock refuses him.");
    sell(shop, 1, "ada", ada, tally).await
}

async fn the_box_office(shop: &mut Shop, tally: &mut Tally) -> Result<(), Failure> {
    println!("Seat 2: Ada is about to pay. The box office has never heard of locks.");
    let ada = reserved(shop.reserve(2).await?)?;
    let token = ada.fencing_token();
    let Booking::Done = shop.hall.sell_by_hand(2, "cyd").await? else {
        return Err("the box office could not sell a free seat".into());
    };
    tally.note(2, "cyd", &Outcome::Booked);
    let second = shop.paid(2, "ada", token).await?;
    tally.note(2, "ada", &second);
    let Outcome::Refund(Booking::ConstraintRefused) = second else {
        return Err("seat 2 was sold twice".into());
    };
    println!("  Lock and token were hers, and the constraint knows better. Money back.");
    Ok(())
}

async fn the_late_payment(shop: &mut Shop, tally: &mut Tally) -> Result<(), Failure> {
    println!("Seat 3: Ada pays, and the bank takes its time.");
    let ada = reserved(shop.reserve(3).await?)?;
    let token = ada.fencing_token();
    ada.lost().await;
    println!("  Her time is up. Bob is about to pay when her money comes.");
    let bob = reserved(shop.wait_for(3).await?)?;
    let late = shop.paid(3, "ada", token).await?;
    tally.note(3, "ada", &late);
    let Outcome::Refund(Booking::TokenRefused(stale)) = late else {
        return Err("ada's late payment was taken".into());
    };
    println!("  Money back: {stale}.");
    sell(shop, 3, "bob", bob, tally).await
}

async fn the_abandoned_seat(shop: &mut Shop, tally: &mut Tally) -> Result<(), Failure> {
    println!("Seat 4: Ada closes her browser. Bob waits.");
    let begun = Instant::now();
    // The guard is never released, so the lease has to expire.
    std::mem::forget(reserved(shop.reserve(4).await?)?);
    let bob = reserved(shop.wait_for(4).await?)?;
    let waited = begun.elapsed();
    println!("  After {waited:.0?} the seat is his; it was kept for {LEASE:.0?} at most.");
    tally.abandoned += 1;
    sell(shop, 4, "bob", bob, tally).await
}

async fn the_repeated_requests(shop: &mut Shop, tally: &mut Tally) -> Result<(), Failure> {
    println!("Seat 5: Ada has paid. The bank repeats its notice, and her browser its request.");
    // The lock stays taken throughout, so only the database can give the right answers.
    let ada = reserved(shop.reserve(5).await?)?;
    let token = ada.fencing_token();
    tally.note(5, "ada", &shop.paid(5, "ada", token).await?);
    let Outcome::Booked = shop.paid(5, "ada", token).await? else {
        return Err("ada has both seat 5 and a refund".into());
    };
    let Outcome::Booked = shop.buy(5, "ada", ready(())).await? else {
        return Err("ada was not told that she has seat 5".into());
    };
    let Outcome::Sold = shop.buy(5, "bob", ready(())).await? else {
        return Err("bob was not told that seat 5 is sold".into());
    };
    println!("  She keeps the seat, and Bob is told that it is sold.");
    Ok(())
}

async fn the_returned_seat(shop: &mut Shop, tally: &mut Tally) -> Result<(), Failure> {
    println!("Seat 6: Ada is refunded. The seat is returned, and the bank repeats its notice.");
    let ada = reserved(shop.reserve(6).await?)?;
    let token = ada.fencing_token();
    shop.hall.sell_by_hand(6, "cyd").await?;
    tally.note(6, "ada", &shop.paid(6, "ada", token).await?);
    shop.hall.take_back(6).await?;
    let Outcome::Refund(_) = shop.paid(6, "ada", token).await? else {
        return Err("ada has both a refund and seat 6".into());
    };
    println!("  The first outcome stands, and the seat is on sale again.");
    drop(ada);
    let bob = reserved(shop.wait_for(6).await?)?;
    sell(shop, 6, "bob", bob, tally).await
}

async fn the_wrong_seat(shop: &mut Shop, tally: &mut Tally) -> Result<(), Failure> {
    println!("Seats 7 and 8: a notice for Bob's seat carries the newer token of Ada's.");
    let bob = reserved(shop.reserve(7).await?)?;
    let ada = reserved(shop.reserve(8).await?)?;
    let Outcome::Refund(_) = shop.paid(7, "ada", ada.fencing_token()).await? else {
        return Err("the token of seat 8 bought seat 7".into());
    };
    println!("  It is refused, because that token has not reserved this seat.");
    sell(shop, 7, "bob", bob, tally).await?;
    sell(shop, 8, "ada", ada, tally).await
}

/// The buyer pays at once, while the seat is still reserved.
async fn sell(
    shop: &mut Shop,
    seat: i32,
    buyer: &str,
    guard: Guard,
    tally: &mut Tally,
) -> Result<(), Failure> {
    let outcome = shop.paid(seat, buyer, guard.fencing_token()).await?;
    let _ = guard.release().await;
    tally.note(seat, buyer, &outcome);
    match outcome {
        Outcome::Booked => Ok(()),
        _ => Err(format!("{buyer} did not get seat {seat}").into()),
    }
}

fn reserved(outcome: Reserved) -> Result<Guard, Failure> {
    match outcome {
        Reserved::Yes(guard) => Ok(guard),
        Reserved::Busy => Err("somebody else holds a free seat".into()),
        Reserved::Sold => Err("a free seat is sold".into()),
        Reserved::Later(error) => Err(error.into()),
    }
}
