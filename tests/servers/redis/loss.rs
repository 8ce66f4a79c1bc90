//! A lock's loss wakes every pending `lost()` future, even after the same task has dropped or moved other `lost()`
//! futures.

use std::time::{Duration, Instant};

use quorumlock::{Client, Held, Loss, RunError};

use support::helpers::*;
use support::*;

const TTL: Duration = Duration::from_secs(10);

/// Returns two clients: a holder that extends often, and so notices a loss quickly, and a client for the forced
/// release.
fn clients(cluster: &Cluster) -> (Client, Client) {
    let holder = settings(cluster.urls(), TTL).extend_every(300 * MS);
    (open(holder), client(cluster, TTL))
}

/// Polls `lost()` briefly and drops the future, as one iteration of a `select!` loop does.
async fn poll_loss_briefly(held: &Held) {
    tokio::select! {
        biased;
        loss = held.lost() => panic!("lost already: {loss:?}"),
        () = tokio::time::sleep(20 * MS) => {}
    }
}

/// Spawns `work` as a task that only a loss can wake, force-releases its lock, and asserts that the task finishes.
fn freed_by_force<W>(work: impl FnOnce(Held) -> W)
where
    W: Future<Output = Vec<Loss>> + Send + 'static,
{
    let cluster = Cluster::start(3);
    let (holder, admin) = clients(&cluster);
    block_on(async {
        let guard = take(&holder, "job").await;
        let work = tokio::spawn(work(guard.held()));
        tokio::time::sleep(200 * MS).await;
        let freed = admin.force_release("job").await.expect("freed");
        assert_eq!(freed.owners.len(), 1);
        let told = tokio::time::timeout(TTL + SLACK, work).await;
        let losses = told.expect("woken by the loss").expect("no panic");
        assert!(losses.iter().all(|loss| *loss == Loss::Deleted));
    });
}

#[test]
fn run_cancels_work_on_lock_loss_even_if_a_loss_listener_was_dropped() {
    let cluster = Cluster::start(3);
    let (holder, admin) = clients(&cluster);
    block_on(async {
        let began = Instant::now();
        tokio::spawn(async move {
            while !admin.status("job").await.expect("a name").state.is_held() {
                tokio::time::sleep(10 * MS).await;
            }
            tokio::time::sleep(200 * MS).await;
            let freed = admin.force_release("job").await.expect("freed");
            assert_eq!(freed.owners.len(), 1);
        });
        let lock = holder.lock("job");
        let outcome = lock
            .run(async |held| {
                poll_loss_briefly(&held).await;
                tokio::time::sleep(10 * TTL).await;
                Ok::<_, ()>(())
            })
            .await;
        let lost = matches!(outcome, Err(RunError::Lost(_)));
        let took = began.elapsed();
        assert!(lost && took < TTL, "{outcome:?} after {took:?}");
    });
}

#[test]
fn lock_loss_wakes_remaining_listeners_after_one_is_dropped() {
    freed_by_force(async |held: Held| {
        let other = held.clone();
        let waits = held.lost();
        let looks = async {
            tokio::select! {
                biased;
                loss = held.lost() => panic!("lost already: {loss:?}"),
                () = poll_loss_briefly(&other) => {}
            }
        };
        let (loss, ()) = futures::join!(waits, looks);
        vec![loss]
    });
}

#[test]
fn lock_loss_wakes_all_listeners_after_one_moves_to_another_task() {
    freed_by_force(async |held: Held| {
        let (stays, mut moves) = (held.lost(), held.lost());
        let mut other = None;
        let (loss, ()) = futures::join!(stays, async {
            tokio::select! {
                biased;
                loss = &mut moves => panic!("lost already: {loss:?}"),
                () = std::future::ready(()) => {}
            }
            other = Some(tokio::spawn(moves));
        });
        let other = other.expect("it was spawned").await;
        vec![loss, other.expect("no panic")]
    });
}
