//! Every future that waits for a loss hears of it, whatever became of others of the same task.
//! Tier: all of it every day.

use std::time::{Duration, Instant};

use quorumlock::{Client, Held, Loss, RunError};

use support::helpers::*;
use support::*;

const TTL: Duration = Duration::from_secs(10);

/// The first one soon hears of what becomes of its locks.
fn clients(cluster: &Cluster) -> (Client, Client) {
    let holder = settings(cluster.urls(), TTL).extend_every(300 * MS);
    (open(holder), client(cluster, TTL))
}

/// Waits for a loss for a moment, as a loop with steps does.
async fn look(held: &Held) {
    tokio::select! {
        biased;
        loss = held.lost() => panic!("lost already: {loss:?}"),
        () = tokio::time::sleep(20 * MS) => {}
    }
}

/// Runs `work` in a task of its own, which nothing but a loss wakes, and frees its lock by force.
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
fn run_stops_work_that_has_already_looked_for_a_loss() {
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
                look(&held).await;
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
fn a_dropped_future_leaves_the_others_of_its_task() {
    freed_by_force(async |held: Held| {
        let other = held.clone();
        let waits = held.lost();
        let looks = async {
            tokio::select! {
                biased;
                loss = held.lost() => panic!("lost already: {loss:?}"),
                () = look(&other) => {}
            }
        };
        let (loss, ()) = tokio::join!(biased; waits, looks);
        vec![loss]
    });
}

#[test]
fn a_future_that_moves_to_another_task_leaves_those_of_the_first() {
    freed_by_force(async |held: Held| {
        let (stays, mut moves) = (held.lost(), held.lost());
        let mut other = None;
        let (loss, ()) = tokio::join!(biased; stays, async {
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
