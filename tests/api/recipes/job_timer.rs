//! Runs the recipe `hourly` on three replicas, which start 20 minutes apart and whose clocks differ by 5 s.

use std::cell::RefCell;
use std::future::pending;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Result, ensure};
use futures::future::join_all;
use quorumlock::testing::{Cluster, Node};
use tokio::join;
use tokio::time::{Instant, sleep, timeout};

use super::on_timer::{hourly, on_timer};
use super::serve::serve;
use super::stderr::LINES;

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_mins(1);
const HOUR: Duration = Duration::from_hours(1);

/// A wall clock that follows tokio's paused clock, and shows `ahead` past a full hour when it is created.
fn wall_clock(ahead: Duration) -> impl Fn() -> SystemTime {
    let created = Instant::now();
    move || UNIX_EPOCH + 500_000 * HOUR + ahead + created.elapsed()
}

/// Runs the replicas until shortly before the fifth full hour. `work` gets the number of the nearest full hour. Returns
/// that number for each run that has succeeded, and the lines that the replicas have printed.
async fn four_hours(
    cluster: &Cluster,
    work: impl AsyncFn(u64) -> Result<()>,
) -> (Vec<u64>, Vec<String>) {
    let (begin, runs) = (Instant::now(), RefCell::new(Vec::new()));
    let report = async |_held| {
        let hour = (begin.elapsed() + HOUR / 2).as_secs() / HOUR.as_secs();
        work(hour).await?;
        runs.borrow_mut().push(hour);
        Ok(())
    };
    // Even with a paused clock, each extension and each retry costs real time, so these settings keep them rare.
    let config = cluster.config().ttl(MINUTE).retry_delay(20 * SECOND);
    let replicas = (0..3).map(async |index| {
        let now = wall_clock(index * 5 * SECOND);
        sleep(index * 20 * MINUTE).await;
        let client = cluster.client_with(config.clone()).unwrap();
        hourly(&client, now, &report).await;
    });
    let ended = timeout(5 * HOUR - MINUTE, join_all(replicas)).await;
    assert!(ended.is_err(), "the timers have stopped");
    (runs.into_inner(), LINES.take())
}

#[tokio::test(start_paused = true)]
async fn staggered_replicas_run_once_an_hour_in_silence() {
    for length in [Duration::ZERO, 7 * SECOND, 2 * MINUTE] {
        let work = async |_hour| {
            sleep(length).await;
            Ok(())
        };
        let (runs, lines) = four_hours(&Cluster::with_tokio_clock(3), work).await;
        assert_eq!((runs, lines), (vec![1, 2, 3, 4], vec![]), "{length:?}");
    }
}

/// This is the reason for the alignment: with intervals that begin at each replica's start, most calls are reported.
#[tokio::test(start_paused = true)]
async fn unaligned_timers_report_skips() {
    let cluster = Cluster::with_tokio_clock(3);
    let replicas = [(); 3].map(|()| cluster.client());
    for client in replicas.iter().cycle().take(12) {
        on_timer(client, async |_held| Ok(())).await.unwrap();
        sleep(20 * MINUTE).await;
    }
    assert_eq!(LINES.take().len(), 8);
}

#[tokio::test(start_paused = true)]
async fn run_that_fails_everywhere_stops_no_later_one() {
    let work = async |hour| {
        ensure!(hour != 2, "disk full");
        Ok(())
    };
    let (runs, lines) = four_hours(&Cluster::with_tokio_clock(3), work).await;
    assert_eq!(runs, [1, 3, 4]);
    assert_eq!(lines, ["no report: disk full"; 3]);
}

#[tokio::test(start_paused = true)]
async fn run_that_hangs_everywhere_stops_no_later_one() {
    let work = async |hour| if hour == 2 { pending().await } else { Ok(()) };
    let (runs, lines) = four_hours(&Cluster::with_tokio_clock(3), work).await;
    assert_eq!((runs, lines.len()), (vec![1, 3, 4], 3), "{lines:#?}");
}

/// The outage begins before the second hour's run or during it. It costs that run only if it outlasts the wait.
#[tokio::test(start_paused = true)]
async fn outage_stops_no_later_run() {
    let (before, during) = (2 * HOUR - MINUTE, 2 * HOUR + 10 * SECOND);
    for (fault, begin, length, expected) in [
        (Node::kill as fn(&Node), before, 5, &[1, 2, 3, 4][..]),
        (Node::hang, during, 5, &[1, 2, 3, 4]),
        (Node::hang, before, 35, &[1, 3, 4]),
        (Node::kill, during, 35, &[1, 3, 4]),
    ] {
        let cluster = Cluster::with_tokio_clock(1);
        let outage = async {
            sleep(begin).await;
            fault(&cluster.node(0));
            sleep(length * MINUTE).await;
            cluster.node(0).heal();
        };
        let work = async |_hour| {
            sleep(2 * MINUTE).await;
            Ok(())
        };
        let ((runs, lines), ()) = join!(four_hours(&cluster, work), outage);
        assert_eq!(runs, expected, "{length} min from {begin:?}: {lines:#?}");
    }
}

/// The timer ends at SIGTERM, as a branch of the `select!` in `serve` does. A waiting replica repeats the cancelled run.
#[tokio::test(start_paused = true)]
async fn run_that_sigterm_cancels_is_taken_over() {
    let cluster = Cluster::with_tokio_clock(3);
    let (begin, runs) = (Instant::now(), RefCell::new(Vec::new()));
    let replica = async |ahead, lifetime| {
        let client = cluster.client();
        let report = async |_held| {
            sleep(2 * MINUTE).await;
            runs.borrow_mut().push(begin.elapsed().as_secs() / 60);
            Ok(())
        };
        let sigterm = async {
            _ = timeout(lifetime, hourly(&client, wall_clock(ahead), report)).await;
        };
        serve(&client, tokio::spawn(async {}), sigterm)
            .await
            .unwrap();
        assert_eq!(begin.elapsed().as_secs(), lifetime.as_secs());
    };
    join!(
        replica(5 * SECOND, HOUR + MINUTE),
        replica(Duration::ZERO, HOUR + 10 * MINUTE)
    );
    assert_eq!((runs.take(), LINES.take()), (vec![63], vec![]));
}
