//! A job's timer, a campaign and a drain.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use support::helpers::{MS, block_on};
use tokio::sync::Semaphore;
use tokio::time::sleep;

use super::fixture::{Fixture, soon};

const PERIOD: Duration = Duration::from_secs(1);
const LIMIT: Duration = Duration::from_secs(20);

/// The first run lasts until its host has begun to drain. The other host then runs a later tick.
pub fn drain_finishes_a_run_and_another_timer_goes_on(fixture: &Fixture) {
    let hosts = [(); 2].map(|()| fixture.steady_client());
    let (runners, may_end) = (
        Arc::new(Mutex::new(Vec::new())),
        Arc::new(Semaphore::new(0)),
    );
    let runs = || runners.lock().unwrap().clone();
    block_on(async {
        let timers = [0, 1].map(|host| {
            let (runners, may_end) = (Arc::clone(&runners), Arc::clone(&may_end));
            let (job, item) = (hosts[host].lock("report"), hosts[host].lock("item"));
            tokio::spawn(job.once_per(PERIOD).run_forever(async move |_held| {
                runners.lock().unwrap().push(host);
                drop(may_end.acquire().await?);
                anyhow::Ok(item.run(async |_held| ()).await?)
            }))
        });
        soon(async || !runs().is_empty()).await;
        let (first, second) = (runs()[0], 1 - runs()[0]);
        let finish = async {
            sleep(100 * MS).await;
            let earlier = hosts[second].status("report").await.unwrap().last_run;
            assert_eq!((runs(), earlier), (vec![first], None));
            may_end.add_permits(1);
        };
        tokio::join!(hosts[first].drain(LIMIT), finish).0.unwrap();
        assert!(
            hosts[second]
                .status("report")
                .await
                .unwrap()
                .last_run
                .is_some()
        );
        soon(async || runs().len() > 1).await;
        hosts[second].drain(LIMIT).await.unwrap();
        for timer in timers {
            timer.await.unwrap().unwrap();
        }
        assert!(
            runs()[1..].iter().all(|host| *host == second),
            "{:?}",
            runs()
        );
    });
}

pub fn campaign_passes_the_lead_after_its_step(fixture: &Fixture) {
    let [old, new] = [(); 2].map(|()| fixture.steady_client());
    block_on(async {
        let leaving = old.lock("leader").campaign("old").unwrap();
        soon(async || leaving.leading().is_some()).await;
        let step = leaving.leading().unwrap();
        let (term, rival) = (step.term(), new.lock("leader").campaign("new").unwrap());
        let finish = async {
            sleep(300 * MS).await;
            assert!(step.is_held() && leaving.leading().is_none() && rival.leading().is_none());
            drop(step);
        };
        tokio::join!(old.drain(LIMIT), finish).0.unwrap();
        soon(async || rival.leading().is_some()).await;
        assert!(rival.leading().unwrap().term() > term);
        assert_eq!(new.status("leader").await.unwrap().label.unwrap(), "new");
        new.drain(LIMIT).await.unwrap();
        let observer = fixture.steady_client();
        assert!(!observer.status("leader").await.unwrap().state.is_held());
    });
}
