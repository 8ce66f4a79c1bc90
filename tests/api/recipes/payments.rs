//! The recipe for seats: in the end, the order that has the seat has paid once, and every other order has paid nothing.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, ensure};
use quorumlock::testing::{Cluster, Node};
use quorumlock::{AcquireError, Client, RenewTicketError};
use tokio::time::{sleep, timeout};

use super::seat::{Order, Shop, pay, reserve, settle};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
const SEAT: &str = "seat/12a";

/// A sale makes four requests to the database and the provider. Each request and each answer travels for a second.
const MESSAGES: u32 = 8;

/// A database and a payment provider, for one seat with a price of 1.
#[derive(Default)]
struct Theatre {
    sale: Cell<Option<u64>>,
    /// The order and the amount of the first request with each idempotency key. A declined charge has the amount 0.
    transfers: RefCell<BTreeMap<String, (u64, i32)>>,
    declines: Cell<bool>,
    /// How much longer the answer to the next charge takes.
    delay: Cell<Duration>,
    /// How many more messages arrive before one is lost.
    loss_after: Cell<Option<u32>>,
}

impl Theatre {
    async fn message(&self) -> Result<()> {
        sleep(SECOND).await;
        let left = self.loss_after.get();
        self.loss_after
            .set(left.and_then(|left| left.checked_sub(1)));
        ensure!(left != Some(0), "the connection broke");
        Ok(())
    }

    async fn request<T>(&self, effect: impl FnOnce() -> T) -> Result<T> {
        self.message().await?;
        let answer = effect();
        self.message().await?;
        Ok(answer)
    }

    /// Moves money only for a new key, and returns the amount of the key's first request.
    fn transfer(&self, order: &Order, key: &str, amount: i32) -> i32 {
        let mut transfers = self.transfers.borrow_mut();
        let first = transfers.entry(key.to_owned());
        first.or_insert((order.id, amount)).1
    }

    /// How often the order was charged, and how often it was refunded.
    fn account(&self, order: &Order) -> (usize, usize) {
        let transfers = self.transfers.borrow();
        let count = |amount| {
            let transfers = transfers.values();
            transfers
                .filter(|&&transfer| transfer == (order.id, amount))
                .count()
        };
        (count(1), count(-1))
    }

    async fn order(&self, client: &Client, id: u64) -> Order {
        let ticket = reserve(client, self, SEAT).await.unwrap();
        Order {
            id,
            seat: SEAT.to_owned(),
            ticket: ticket.expect("the seat is not sold"),
        }
    }

    async fn assert_reserved(&self, cluster: &Cluster) {
        let error = reserve(&cluster.client(), self, SEAT).await.unwrap_err();
        assert!(error.downcast::<AcquireError>().unwrap().is_contended());
    }
}

impl Shop for Theatre {
    async fn sold_to(&self, seat: &str) -> Result<Option<u64>> {
        assert_eq!(seat, SEAT);
        self.request(|| self.sale.get()).await
    }

    async fn record(&self, order: &Order) -> Result<()> {
        let insert = || self.sale.set(self.sale.get().or(Some(order.id)));
        self.request(insert).await
    }

    async fn charge(&self, order: &Order, key: &str) -> Result<()> {
        let charge = || self.transfer(order, key, i32::from(!self.declines.get()));
        let amount = self.request(charge).await?;
        sleep(self.delay.take()).await;
        ensure!(amount == 1, "declined");
        Ok(())
    }

    async fn refund(&self, order: &Order, key: &str) -> Result<()> {
        self.request(|| self.transfer(order, key, -1)).await?;
        Ok(())
    }
}

/// Returns an order with the id 1, which has reserved the seat.
async fn reserved() -> (Cluster, Theatre, Order) {
    let (cluster, shop) = (Cluster::with_tokio_clock(3), Theatre::default());
    let order = shop.order(&cluster.client(), 1).await;
    (cluster, shop, order)
}

fn same_ticket(order: &Order, id: u64) -> Order {
    let (seat, ticket) = (order.seat.clone(), order.ticket.clone());
    Order { id, seat, ticket }
}

#[tokio::test(start_paused = true)]
async fn declined_card_keeps_the_seat() {
    let (cluster, shop, order) = reserved().await;
    let host = cluster.client();
    shop.declines.set(true);
    for _ in 0..3 {
        let declined = pay(&host, &shop, &order).await;
        assert_eq!(declined.unwrap_err().to_string(), "declined");
        // The provider repeats its answer to the order's key, even for a good card.
        shop.declines.set(false);
        sleep(9 * MINUTE).await;
        shop.assert_reserved(&cluster).await;
    }
    let other_card = same_ticket(&order, 2);
    assert!(pay(&host, &shop, &other_card).await.unwrap());
    assert_eq!(shop.account(&order), (0, 0));
    assert_eq!(shop.account(&other_card), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn sold_seat_cannot_be_reserved() {
    let (cluster, shop, order) = reserved().await;
    assert!(pay(&cluster.client(), &shop, &order).await.unwrap());
    for _ in 0..2 {
        assert_eq!(cluster.copies(SEAT), 0);
        assert_eq!(reserve(&cluster.client(), &shop, SEAT).await.unwrap(), None);
        sleep(SECOND).await;
    }
}

#[tokio::test(start_paused = true)]
async fn expired_reservation_is_not_charged() {
    let (cluster, shop, order) = reserved().await;
    sleep(11 * MINUTE).await;
    let error = pay(&cluster.client(), &shop, &order).await.unwrap_err();
    assert!(matches!(error.downcast(), Ok(RenewTicketError::Lost(_))));
    assert_eq!(shop.account(&order), (0, 0));
}

/// The retry begins at each point of the first request, which goes on beside it, and after its end.
#[tokio::test(start_paused = true)]
async fn retry_on_another_host_charges_once() {
    for halves in 0..2 * MESSAGES + 2 {
        let (cluster, shop, order) = reserved().await;
        let (host, other) = (cluster.client(), cluster.client());
        let retry = async {
            sleep(SECOND * halves / 2).await;
            pay(&other, &shop, &order).await
        };
        let (first, retry) = tokio::join!(pay(&host, &shop, &order), retry);
        assert!(first.unwrap() && retry.unwrap(), "{halves}");
        assert_eq!(shop.account(&order), (1, 0), "{halves}");
    }
}

#[tokio::test(start_paused = true)]
async fn retry_completes_a_cancelled_request() {
    for seconds in 0..MESSAGES {
        let (cluster, shop, order) = reserved().await;
        let (host, limit) = (cluster.client(), SECOND * seconds + SECOND / 2);
        assert!(timeout(limit, pay(&host, &shop, &order)).await.is_err());
        shop.assert_reserved(&cluster).await;
        assert!(pay(&cluster.client(), &shop, &order).await.unwrap());
        assert_eq!(shop.account(&order), (1, 0), "{seconds}");
    }
}

/// The request ends at each of its messages, and the buyer never tries again. The provider's notice comes after the
/// reservation has expired, and after a second buyer may have taken the seat. Its first delivery fails at each message too.
#[tokio::test(start_paused = true)]
async fn notice_settles_an_abandoned_charge() {
    let mut outcomes = Vec::new();
    for (in_pay, has_rival) in (0..MESSAGES).flat_map(|lost| [(lost, false), (lost, true)]) {
        // With its refund, `settle` makes three requests.
        for in_notice in 0..6 {
            let (cluster, shop, order) = reserved().await;
            let host = cluster.client();
            shop.loss_after.set(Some(in_pay));
            assert!(pay(&host, &shop, &order).await.is_err());
            sleep(11 * MINUTE).await;
            if has_rival && shop.sale.get().is_none() {
                let rival = shop.order(&host, 2).await;
                assert!(pay(&host, &shop, &rival).await.unwrap());
            }
            if shop.account(&order) != (0, 0) {
                shop.loss_after.set(Some(in_notice));
                let _ = settle(&host, &shop, &order).await;
                shop.loss_after.set(None);
                let has_seat = settle(&host, &shop, &order).await.unwrap();
                assert_eq!(has_seat, shop.sale.get() == Some(order.id));
            }
            outcomes.push((shop.sale.get(), shop.account(&order)));
        }
    }
    outcomes.sort_unstable();
    outcomes.dedup();
    let (unpaid, paid, refunded) = ((0, 0), (1, 0), (1, 1));
    assert_eq!(
        outcomes,
        [
            (None, unpaid),
            (Some(1), paid),
            (Some(2), unpaid),
            (Some(2), refunded)
        ]
    );
}

/// The provider answers after 15 minutes. A second buyer reserves after 11, and pays before or after that answer.
#[tokio::test(start_paused = true)]
async fn sale_that_outlasts_the_reservation_sells_once() {
    for (hesitation, winner, accounts) in [
        (MINUTE, 2, [(1, 1), (1, 0)]),
        (5 * MINUTE, 1, [(1, 0), (0, 0)]),
    ] {
        let (cluster, shop, order) = reserved().await;
        let (host, other) = (cluster.client(), cluster.client());
        shop.delay.set(15 * MINUTE);
        let second_buyer = async {
            sleep(11 * MINUTE).await;
            let rival = shop.order(&other, 2).await;
            sleep(hesitation).await;
            (pay(&other, &shop, &rival).await, rival)
        };
        let (first, (second, rival)) = tokio::join!(pay(&host, &shop, &order), second_buyer);
        assert_eq!(shop.sale.get(), Some(winner));
        assert_eq!(first.unwrap(), winner == order.id);
        assert_eq!(second.unwrap(), winner == rival.id);
        assert_eq!([shop.account(&order), shop.account(&rival)], accounts);
    }
}

/// A buyer with two browser tabs pays for two orders at once.
#[tokio::test(start_paused = true)]
async fn second_order_on_one_ticket_is_refunded() {
    let (cluster, shop, order) = reserved().await;
    let (host, twin) = (cluster.client(), same_ticket(&order, 2));
    let later = async {
        sleep(SECOND / 2).await;
        pay(&host, &shop, &twin).await
    };
    let (first, second) = tokio::join!(pay(&host, &shop, &order), later);
    assert_eq!((first.unwrap(), second.unwrap()), (true, false));
    assert_eq!(shop.account(&order), (1, 0));
    assert_eq!(shop.account(&twin), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn outage_neither_undoes_nor_repeats_a_sale() {
    let (cluster, shop, order) = reserved().await;
    let host = cluster.client();
    let outage = async {
        sleep(SECOND).await;
        cluster.nodes().iter().for_each(Node::kill);
    };
    let (first, ()) = tokio::join!(pay(&host, &shop, &order), outage);
    assert!(first.unwrap());
    assert!(pay(&cluster.client(), &shop, &order).await.unwrap());
    assert_eq!(shop.account(&order), (1, 0));
}

/// Restarted nodes grant no new lock for a minute, but a payment needs none.
#[tokio::test(start_paused = true)]
async fn restart_of_the_nodes_delays_no_payment() {
    let (cluster, shop, order) = reserved().await;
    sleep(2 * MINUTE).await;
    cluster.nodes().iter().for_each(Node::restart_with_data);
    let paid = timeout(MINUTE / 4, pay(&cluster.client(), &shop, &order)).await;
    assert!(paid.unwrap().unwrap());
}
