//! Jobs, elections and cache fills: the call patterns that must compile, and the inputs that must be refused.
#![deny(unfulfilled_lint_expectations)]

use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

use quorumlock::{AcquireError, Client, JobError, Leadership, Lock, RunError, blocking};

const HOUR: Duration = Duration::from_secs(3600);

#[tokio::test]
async fn job_futures_can_be_spawned_without_borrowing_the_lock() -> anyhow::Result<()> {
    let client = Client::in_memory(3);
    let run = tokio::spawn(client.lock("run").run_owned(async |_held| 1));
    let job = client.lock("job").once_per(HOUR);
    let job = tokio::spawn(job.run(async |_held| anyhow::Ok(2)));
    let name = String::from("ada");
    let lead = tokio::spawn(client.lock("lead").lead("me", async move |_| name.len()));
    let look = || async { anyhow::Ok(None) };
    let fill = tokio::spawn(client.lock("fill").fill_once(look, async |_held| Ok(4)));
    let borrowing = tokio::spawn(async move {
        let name = String::from("grace");
        let lock = client.lock("borrow");
        let campaign = lock.lead("me", async |leader| {
            leader.publish(&name).await.map(|()| name.len())
        });
        let length = campaign.await??;
        lock.wait_until_free().await?;
        client.watch("borrow")?.next().await;
        anyhow::Ok(length)
    });
    assert_eq!((run.await??, job.await???), (1, Some(2)));
    assert_eq!((lead.await??, fill.await???, borrowing.await??), (3, 4, 5));
    Ok(())
}

#[tokio::test]
async fn awaiting_a_lock_acquires_it() {
    let client = Client::in_memory(3);
    let _guard = client.lock("a").await.unwrap();
    let busy = client.lock("a").wait(Duration::ZERO);
    assert!(busy.run(async |_held| ()).await.unwrap_err().is_contended());
    let job = busy.once_per(HOUR).run(async |_held| Ok::<_, ()>(()));
    assert!(job.await.unwrap_err().is_contended());
    assert!(!RunError::Acquire(AcquireError::Closed).is_contended());
}

/// Never called. Each statement must warn, because an unfulfilled `#[expect]` is a compile error here.
#[allow(dead_code)]
async fn ignoring_warns(client: &Client) {
    #[expect(unused_must_use)]
    client.lock("a").await;
    #[expect(unused_must_use)]
    client.lock("a").label("me");
    #[expect(unused_must_use)]
    client.lock("a").once_per(HOUR);
    #[expect(unused_must_use)]
    client.lock("a").run(async |_held| ());
    #[expect(unused_must_use)]
    client.watch("a").unwrap();
}

#[test]
fn client_opens_from_any_list_of_urls_or_from_a_single_url() {
    fn generic<U: Into<String>>(urls: impl IntoIterator<Item = U>) -> Client {
        Client::open(urls).unwrap()
    }
    let url = String::from("redis://a");
    let clients = [
        Client::open_url("redis://a").unwrap(),
        Client::open_url(&url).unwrap(),
        Client::open([&url]).unwrap(),
        Client::open::<&str>(url.split(',')).unwrap(),
        generic(vec![url.clone()]),
        blocking::Client::open_url(url).unwrap().into(),
    ];
    assert!(
        clients
            .iter()
            .all(|it| format!("{it:?}").contains("a:6379"))
    );
    // rustc suggests `.chars()` when `Client::open("redis://a")` fails to compile. The result compiles, so the error at
    // run time must point to `open_url`.
    let error = Client::open("redis://a".chars()).unwrap_err();
    assert!(error.remedy().contains("open_url"), "{error}");
}

#[tokio::test]
async fn invalid_job_arguments_fail_before_any_request() {
    let client = Client::in_memory(3);
    let lock = || client.lock("a");
    let job = async |job: quorumlock::Job| match job.is_done().await {
        Err(JobError::Acquire(error)) => error,
        other => panic!("{other:?}"),
    };
    let lead = async |lock: Lock, value: &str| lock.lead(value, async |_| ()).await.unwrap_err();
    let set = client.lock_all(["a", "b"]);
    for (error, names) in [
        (job(lock().once_per(Duration::ZERO)).await, "once_per"),
        (job(lock().once_for(SystemTime::UNIX_EPOCH)).await, "1970"),
        (job(set.once_per(HOUR)).await, "a set"),
        (lead(lock().shared(), "me").await, "a shared lock"),
        (lead(lock(), &"x".repeat(257)).await, "257 bytes"),
        (set.wait_until_free().await.unwrap_err(), "a set"),
        (client.watch("").unwrap_err(), "resource"),
        (lock().at_least(HOUR).await.unwrap_err(), "max_ttl"),
        (
            lock().shared().at_least(HOUR / 100).await.unwrap_err(),
            "exclusive",
        ),
        (
            Lock::all([lock().label("me")]).await.unwrap_err(),
            "whole set",
        ),
    ] {
        assert!(matches!(error, AcquireError::Invalid(_)), "{error}");
        assert!(error.to_string().contains(names), "{error}");
    }
    assert!(client.nodes().await.iter().all(|node| !node.votes()));
}

#[tokio::test]
async fn job_accepts_max_period_and_refuses_another_locks_guard() {
    let client = Client::in_memory(3);
    for expected in [Some(()), None] {
        let job = client.lock("once").once_per(Duration::MAX);
        let ran = job.run(async |_held| Ok::<_, ()>(())).await.unwrap();
        assert_eq!(ran, Ok(expected));
    }
    let guard = client.lock("other").await.unwrap();
    let error = client.lock("job").once_per(HOUR).begin(&guard).await;
    assert!(error.unwrap_err().to_string().contains("the job's lock"));
}

#[test]
fn blocking_api_runs_jobs_elections_and_fills() {
    let client = blocking::Client::in_memory(3);
    let (runs, cache) = (AtomicU32::new(0), Arc::new(OnceLock::new()));
    let count = || Ok::<_, ()>(runs.fetch_add(1, SeqCst));
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                let job = client.lock("job").once_per(HOUR);
                job.run(|_held| count()).unwrap().unwrap();
                let fill = |_held| count().map(|_| *cache.get_or_init(|| 42));
                let look = || Ok(cache.get().copied());
                assert_eq!(client.lock("fill").fill_once(look, fill).unwrap(), Ok(42));
            });
        }
    });
    assert_eq!(runs.load(SeqCst), 2);

    let mut watcher = client.watch("primary").unwrap();
    let campaign = client.lock("primary").lead("starting", |leader| {
        leader.publish("ready").unwrap();
        let (term, value) = (leader.term(), "ready".to_owned());
        assert_eq!(watcher.next(), Some(Leadership::Leader { term, value }));
    });
    campaign.unwrap();
    assert_eq!(watcher.next(), Some(Leadership::Nobody));
    assert_eq!(watcher.next_within(Duration::from_millis(5)), None);
    client.lock("primary").wait_until_free().unwrap();
    client.close().unwrap();
    assert_eq!(watcher.next(), None);
}

#[tokio::test]
async fn with_fencing_off_jobs_run_but_leader_election_fails() {
    let cluster = quorumlock::testing::Cluster::new(3);
    let client = cluster
        .client_with(cluster.config().fencing(false))
        .unwrap();
    let job = client.lock("job").label("web-3").once_per(HOUR);
    let label = job.run(async |_held| client.status("job").await.map(|it| it.label));
    assert_eq!(label.await.unwrap().unwrap(), Some(Some("web-3".into())));
    let error = client.lock("primary").lead("me", async |_| ()).await;
    assert!(error.unwrap_err().to_string().contains("fencing"));
}

#[tokio::test]
async fn label_and_minimum_hold_time_apply_to_every_lock_of_a_set() {
    let clients = [Client::in_memory(3), Client::in_memory(5)];
    let set = Lock::all(clients.iter().map(|client| client.lock("ledger")));
    let set = set.label("moving").at_least(Duration::from_secs(50));
    set.run(async |_held| ()).await.unwrap();
    for client in &clients {
        let status = client.status("ledger").await.unwrap();
        assert_eq!(status.label.as_deref(), Some("moving"));
        assert!(status.state.left() > Some(Duration::from_secs(20)));
    }
}

#[tokio::test]
async fn job_under_a_guard_of_two_stores_runs_once() {
    let clients = [Client::in_memory(3), Client::in_memory(5)];
    let both = Lock::all(clients.iter().map(|client| client.lock("report")));
    let guard = both.await.unwrap();
    for client in &clients {
        let job = client.lock("report").once_per(HOUR);
        let run = job.begin(&guard).await.unwrap().expect("it is due");
        run.finish(&guard).await.unwrap();
        assert!(job.begin(&guard).await.unwrap().is_none());
    }
}

#[tokio::test]
async fn tick_that_begin_skips_keeps_no_minimum() {
    let lock = Client::in_memory(3).lock("report");
    let (job, kept) = (lock.once_per(HOUR), lock.clone().at_least(HOUR / 100));
    job.run(async |_held| anyhow::Ok(()))
        .await
        .unwrap()
        .unwrap();
    for is_dropped in [true, false] {
        let guard = kept.try_acquire().await.unwrap();
        assert!(lock.once_per(HOUR).begin(&guard).await.unwrap().is_none());
        if !is_dropped {
            guard.release().await.unwrap();
        }
    }
    drop(lock.try_acquire().await.unwrap());
}

/// One guard may serve several jobs, of which some skip their ticks and some fail to begin.
#[tokio::test]
async fn guard_keeps_its_minimum_if_any_tick_is_due() {
    for order in [["done", "due"], ["due", "done"]] {
        let client = Client::in_memory(3);
        let job = |name| client.lock(name).once_per(HOUR);
        job("done")
            .run(async |_held| anyhow::Ok(()))
            .await
            .unwrap()
            .unwrap();
        let guard = client.lock_all(order).at_least(HOUR / 100).await.unwrap();
        job("another").begin(&guard).await.unwrap_err();
        assert!(!guard.minimum_left().is_zero());
        for name in order {
            let run = job(name).begin(&guard).await.unwrap();
            assert_eq!(run.is_some(), name == "due");
        }
        guard.release().await.unwrap();
        assert!(client.lock("due").try_acquire().await.is_err());
    }
}

#[tokio::test]
async fn skip_takes_no_minimum_from_earlier_work() {
    let client = Client::in_memory(3);
    let job = client.lock("report").at_least(HOUR / 100).once_per(HOUR);
    let quorumlock::JobStart::Due(guard, run) = job.start().await.unwrap() else {
        panic!("the first tick is due");
    };
    run.finish(&guard).await.unwrap();
    assert!(job.begin(&guard).await.unwrap().is_none());
    assert!(!guard.minimum_left().is_zero());
    guard.keep_at_least(HOUR / 200).await.unwrap();
    assert!(job.begin(&guard).await.unwrap().is_none());
    drop(guard);
    assert!(client.lock("report").try_acquire().await.is_err());
}

#[tokio::test]
async fn wait_until_free_reports_its_limit() {
    let wait = Duration::from_millis(20);
    let lock = Client::in_memory(3).lock("job");
    let _guard = lock.acquire().await.unwrap();
    let error = lock.wait(wait).wait_until_free().await.unwrap_err();
    let limit = error.attempt().unwrap().limit();
    assert_eq!(limit, Some(quorumlock::WaitLimit::Time(wait)));
}
