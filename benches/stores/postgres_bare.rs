//! The limit of handovers on PostgreSQL: bare connections that pass a row around a fixed ring.
//!
//! A handover is one update that waits for the disk, as a grant must, and one that does not, with a `NOTIFY` to the next
//! client. There is no queue to keep. The server still signals every backend that listens in the database, whatever the
//! channel, so the cost of a handover grows with the number of waiting clients.

use std::future::poll_fn;
use std::time::{Duration, Instant};

use futures::future::join_all;
use harness::turns::WORK;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::time::timeout_at;
use tokio_postgres::{AsyncMessage, Client, NoTls};

pub const TABLE: &str = "CREATE TABLE ring (holder int); INSERT INTO ring VALUES (NULL)";

/// The handovers a second among `count` clients, over `time`.
pub fn handovers(url: &str, count: usize, time: Duration) -> f64 {
    harness::runtime().block_on(async {
        let members = join_all((0..count).map(|number| listen(url, number))).await;
        let first = members[0].0.batch_execute("NOTIFY ring_0").await;
        first.expect("the first turn");
        let end = Instant::now() + time;
        let turns = members.into_iter().enumerate().map(|(number, member)| {
            tokio::spawn(take_turns(member, number, (number + 1) % count, end))
        });
        let turns = join_all(turns).await.into_iter();
        f64::from(turns.map(|it| it.expect("no panic")).sum::<u32>()) / time.as_secs_f64()
    })
}

/// A connection that listens on its own channel, and the notifications that it receives.
async fn listen(url: &str, number: usize) -> (Client, UnboundedReceiver<()>) {
    let (client, mut connection) = tokio_postgres::connect(url, NoTls).await.expect("a login");
    let (sender, turns) = unbounded_channel();
    tokio::spawn(async move {
        while let Some(Ok(message)) = poll_fn(|context| connection.poll_message(context)).await {
            if matches!(message, AsyncMessage::Notification(_)) && sender.send(()).is_err() {
                return;
            }
        }
    });
    let listen = format!("LISTEN ring_{number}");
    client.batch_execute(&listen).await.expect("a channel");
    (client, turns)
}

/// Takes each turn that comes before `end`, and returns their number.
async fn take_turns(
    (client, mut turns): (Client, UnboundedReceiver<()>),
    number: usize,
    next: usize,
    end: Instant,
) -> u32 {
    let grant = format!("UPDATE ring SET holder = {number}");
    let release = format!(
        "SET LOCAL synchronous_commit = off; UPDATE ring SET holder = NULL; NOTIFY ring_{next}"
    );
    let mut taken = 0;
    while let Ok(Some(())) = timeout_at(end.into(), turns.recv()).await {
        client.batch_execute(&grant).await.expect("a grant");
        // Tokio's timer would round the work up to its next millisecond.
        std::thread::sleep(WORK);
        client.batch_execute(&release).await.expect("a release");
        taken += 1;
    }
    taken
}
