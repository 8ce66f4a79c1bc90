//! "Hold a lock over several requests" in docs/recipes.md.

use anyhow::Result;
use quorumlock::Client;

const TIME_TO_PAY: std::time::Duration = std::time::Duration::from_secs(600);

pub struct Order {
    pub id: u64,
    pub seat: String,
    pub ticket: String,
}

/// Your primary database and your payment provider.
pub trait Shop {
    /// Returns the order that has bought the seat.
    async fn sold_to(&self, seat: &str) -> Result<Option<u64>>;
    /// Commits `INSERT INTO sale … ON CONFLICT DO NOTHING`, under `UNIQUE (seat)`.
    async fn record(&self, order: &Order) -> Result<()>;
    async fn charge(&self, order: &Order, idempotency_key: &str) -> Result<()>;
    async fn refund(&self, order: &Order, idempotency_key: &str) -> Result<()>;
}

/// Returns the ticket, or `None` if the seat is sold.
pub async fn reserve(client: &Client, shop: &impl Shop, seat: &str) -> Result<Option<String>> {
    let lock = client.lock(seat).ttl(TIME_TO_PAY).long_leases(true);
    let guard = lock.try_acquire().await?;
    match shop.sold_to(seat).await? {
        Some(_) => Ok(None),
        None => Ok(Some(guard.detach().await?.reveal())),
    }
}

/// Returns whether the order has the seat.
pub async fn pay(client: &Client, shop: &impl Shop, order: &Order) -> Result<bool> {
    let renewal = client.renew_ticket(&order.ticket.parse()?).await;
    if let Some(buyer) = shop.sold_to(&order.seat).await? {
        return Ok(buyer == order.id); // A retry after the sale needs no reservation.
    }
    renewal?;
    shop.charge(order, &format!("charge-{}", order.id)).await?;
    settle(client, shop, order).await
}

/// Gives a charged order its seat, or refunds it.
pub async fn settle(client: &Client, shop: &impl Shop, order: &Order) -> Result<bool> {
    shop.record(order).await?;
    let has_seat = shop.sold_to(&order.seat).await? == Some(order.id);
    if !has_seat {
        shop.refund(order, &format!("refund-{}", order.id)).await?;
    }
    let _ = client.release_ticket(&order.ticket.parse()?).await; // It expires otherwise.
    Ok(has_seat)
}
