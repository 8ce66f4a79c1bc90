//! Runs one cell of the event matrix: one event is injected into one set-up while its clients run.

use std::fmt;
use std::thread::sleep;
use std::time::{Duration, Instant};

use quorumlock::Loss;
use support::eventually;
use support::helpers::{EVENTS_LIMIT, MS, open};

use super::clients::{
    GrantLog, IdleClient, Recorder, TTL, VOTE_DELAY, operator_sees_holder, settings,
};
use super::event::Event;
use super::setup::{Deployment, Setup};

/// How long the clients run before the event. After this time the servers no longer count as a newly started set, which
/// the restart guard would exempt from its wait.
const LEAD: Duration = Duration::from_secs(4);

/// How long clients may take to notice a change and reconnect, on a busy machine.
pub(super) const REACTION: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct Outcome {
    pub(super) had_two_holders: bool,
    /// Why the holder no longer had its lock, more than a TTL after the event.
    pub(super) loss: Option<Loss>,
    /// How long new locks were unavailable, or `None` if they never became available again.
    pub(super) stop: Option<Stop>,
    /// Why the idle client's one try failed, after the event's wait was over.
    pub(super) idle_error: Option<String>,
    /// Descriptions of any other failures that the clients saw.
    pub(super) complaints: Vec<String>,
}

/// The longest time in which no new lock was granted, either to the client that ran throughout or to the client that
/// started after the event.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stop {
    pub(super) total: Duration,
    /// Like `total`, but counting only the time after the event had ended.
    pub(super) after_event: Duration,
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(["one holder, ", "TWO HOLDERS, "][usize::from(self.had_two_holders)])?;
        match self.loss {
            Some(loss) => write!(f, "lock lost ({loss:?}), ")?,
            None => f.write_str("lock kept, ")?,
        }
        match self.stop {
            Some(stop) => write!(f, "no new lock for {:.1} s", stop.total.as_secs_f64())?,
            None => f.write_str("no new lock any more")?,
        }
        match &self.idle_error {
            Some(error) => write!(f, ", idle client refused ({error})")?,
            None => f.write_str(", idle client served")?,
        }
        (self.complaints.iter()).try_for_each(|complaint| write!(f, "; {complaint}"))
    }
}

pub(super) fn run(setup: Setup, event: Event) -> Outcome {
    let mut deployment = Deployment::start(setup, &event.server());
    event.arrange(&mut deployment);
    let client = |urls: &[String]| open(settings(urls, event.guard()));
    let operator_urls = deployment.urls();
    let with_login = |url: &String| url.replace("://", &format!("://{}", event.login()));
    let urls: Vec<_> = operator_urls.iter().map(with_login).collect();
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    let runtime = runtime
        .worker_threads(1)
        .enable_all()
        .build()
        .expect("a runtime");

    runtime.block_on(async {
        let first = client(&urls);
        drop(first.lock("first").acquire().await.expect("a first lock"));
    });
    // Give the replicas time to copy the restart guard's marker key, which the first lock has written.
    sleep(500 * MS);
    event.prepare(&deployment);

    let recorder = Recorder::default();
    let started = Instant::now();
    runtime.spawn(recorder.clone().take_job(client(&urls)));
    let is_held = || !recorder.record().guards.is_empty();
    assert!(eventually(EVENTS_LIMIT, is_held), "the holder got no lock");
    let first_wait = started.elapsed();
    let idle_client = || open(settings(&urls, event.guard()).prefix(event.idle_prefix()));
    let mut idle = runtime.block_on(IdleClient::start(idle_client()));
    if event == Event::PromotedTurnoverExit {
        idle.replace_with(idle_client());
    }
    runtime.spawn(recorder.clone().take_job(client(&urls)));
    runtime.spawn(recorder.clone().try_free_locks(client(&urls)));
    sleep(LEAD);

    let struck = Instant::now();
    recorder.record().failed_tries = 0;
    event.strike(&deployment);
    let later = client(event.later_urls(&deployment).as_ref().unwrap_or(&urls));
    runtime.spawn(recorder.clone().take_job(later.clone()));
    runtime.spawn(recorder.clone().wait_for_free_lock(later));
    event.follow_later_client(&deployment);
    let mut complaints = Vec::new();
    let is_seen = runtime.block_on(operator_sees_holder(client(&operator_urls)));
    if !is_seen && matches!(event, Event::WritesRefused | Event::OperatorWithInfo) {
        complaints.push("the operator did not see the holder".to_owned());
    }
    event.finish(&deployment);
    let ended = Instant::now();
    runtime.block_on(client(&operator_urls).check());

    // Wait for more than a TTL, so that the lock has expired if the event stopped its extensions.
    sleep((ended + TTL + 1_000 * MS).saturating_duration_since(Instant::now()));
    let limit = (ended + VOTE_DELAY + REACTION).saturating_duration_since(Instant::now());
    let have_resumed = eventually(limit, || {
        sleep(50 * MS);
        let record = recorder.record();
        let is_recent = |grant: &Instant| grant.elapsed() < 1_000 * MS;
        record.later_grant.is_some() && record.grants.last().is_some_and(is_recent)
    });
    let mut stop = have_resumed.then(|| longest_stop(&recorder.record(), struck, ended));
    if let (Event::OldFailover, Some(stop)) = (event, &mut stop) {
        // This event happened before any client started, so the holder's wait for its first lock counts as an outage
        // too.
        (stop.total, stop.after_event) =
            (stop.total.max(first_wait), stop.after_event.max(first_wait));
    }
    match &recorder.record().later_grant {
        Some(Err(error)) => complaints.push(format!("the later process gave up: {error}")),
        Some(Ok(_)) if !have_resumed => complaints.push("only the later process got a lock".into()),
        _ => {}
    }

    // The other clients have had their locks, but a minority of the nodes may still be waiting for its votes.
    sleep((ended + VOTE_DELAY).saturating_duration_since(Instant::now()));
    let idle_error = match runtime.block_on(idle.try_once()) {
        Ok(Some(())) => None,
        Err(error) if error.is_retryable() => Some(error.to_string()),
        other => {
            complaints.push(format!("the idle client's try returned {other:?}"));
            None
        }
    };

    let failed_tries = recorder.record().failed_tries;
    if event.costs_no_try() && failed_tries > 0 {
        complaints.push(format!("{failed_tries} tries failed"));
    }

    let holder = recorder.record().guards.remove(0);
    let loss = holder.loss();
    drop(holder);
    if have_resumed && !eventually(TTL + REACTION, is_held) {
        complaints.push("no waiter got the lock after its release".to_owned());
    }
    let had_two_holders = recorder.record().had_two_holders;
    Outcome {
        had_two_holders,
        loss,
        stop,
        idle_error,
        complaints,
    }
}

/// The longest gap between grants, for an event that began at `struck` and was over at `ended`.
fn longest_stop(record: &GrantLog, struck: Instant, ended: Instant) -> Stop {
    let running: Vec<_> = [struck]
        .into_iter()
        .chain(record.grants.iter().copied())
        .collect();
    let mut gaps: Vec<_> = running.windows(2).map(|pair| (pair[0], pair[1])).collect();
    if let Some(Ok(granted)) = record.later_grant {
        gaps.push((ended, granted));
    }
    let longest_from = |start: Instant| {
        let length =
            |(from, to): &(Instant, Instant)| to.saturating_duration_since(start.max(*from));
        gaps.iter().map(length).max().unwrap_or_default()
    };
    Stop {
        total: longest_from(struck),
        after_event: longest_from(ended),
    }
}
