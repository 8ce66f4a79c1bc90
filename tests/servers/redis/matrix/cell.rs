//! One cell of the matrix: injects one fault in one phase of a lock, and checks the outcome.

use std::ops::Range;
use std::time::{Duration, Instant};

use quorumlock::{
    AcquireError, Attempt, Client, ExtendError, FaultKind, Guard, ReleaseError, RestartGuard,
};
use tokio::time::{sleep, timeout};

use super::expected::{Bound, Expected, Outcome, expected};
use super::fault::{Fault, Phase};
use super::site::{LONG, NODE_TIMEOUT, NODES, SHORT, SLACK, Site, stored};
use support::eventually_async;

/// How long an acquire waits when there is no quorum.
const WAIT: Duration = Duration::from_secs(1);

/// The deadline for a pending release to be delivered. The client abandons a silent connection after five node
/// timeouts.
const SWEPT: Duration = Duration::from_secs(12);

#[derive(Clone, Copy, Debug)]
pub struct Cell {
    pub fault: Fault,
    pub bad: usize,
    pub phase: Phase,
}

/// How a cell's result differs from the expected one.
#[derive(Debug)]
pub enum Failure {
    /// The operation was late or timed out, which a busy machine can cause.
    Slow(String),
    Wrong(String),
}

/// The observed outcome of a cell, and its duration.
struct Seen {
    outcome: Result<Outcome, String>,
    taken: Duration,
}

impl Cell {
    fn name(&self) -> String {
        format!("{:?}-{}-{:?}", self.fault, self.bad, self.phase)
    }

    fn ttl(&self) -> Duration {
        match self.phase {
            Phase::Hold => SHORT,
            _ if self.fault.is_guarded() => SHORT,
            _ => LONG,
        }
    }

    /// Runs the cell on `site`.
    pub async fn run(self, site: &mut Site) -> Result<(), Failure> {
        let guard = match self.fault.is_guarded() {
            true => RestartGuard::Auto,
            false => RestartGuard::Off,
        };
        if self.fault.is_guarded() {
            site.come_of_age().await;
        }
        let config = site.config(self.ttl(), guard);
        let by_itself = self.phase == Phase::Hold;
        let config = config.auto_extend(by_itself).wait(WAIT);
        let client = Client::with_config(config).expect("usable settings");
        site.meets_all(&client, &format!("warm-{}", self.name()))
            .await;
        let seen = match self.phase {
            Phase::Acquire => self.acquire(site, &client).await,
            Phase::Hold => self.hold(site, &client).await,
            Phase::Extend => self.extend(site, &client).await,
            Phase::Release => self.release(site, &client).await,
        };
        site.heal(self.fault, self.bad);
        let expected = expected(self.fault, self.bad, self.phase);
        let left = self.sweep(site).await;
        drop(client);
        self.compare(&seen, &expected)?;
        left.map_err(|text| Failure::Wrong(format!("{}: {text}", self.name())))
    }

    async fn acquire(&self, site: &Site, client: &Client) -> Seen {
        let lock = client.lock(self.name());
        site.inflict(self.fault, self.bad, false);
        let mut begin = Instant::now();
        if self.bad * 2 < NODES {
            // Try twice. The first try discovers the fault, and the second runs when the client already knows of it.
            match lock.try_acquire().await {
                Ok(guard) => drop(guard.release().await),
                refused => return Seen::new(begin, self.acquired(refused).await),
            }
            if begin.elapsed() >= NODE_TIMEOUT {
                return Seen::new(begin, Ok(Outcome::Granted));
            }
            begin = Instant::now();
            let guard = lock.try_acquire().await;
            return Seen::new(begin, self.acquired(guard).await);
        }
        let guard = lock.acquire().await;
        let seen = Seen::new(begin, Ok(Outcome::Granted));
        let outcome = self.acquired(guard).await;
        Seen { outcome, ..seen }
    }

    async fn acquired(&self, outcome: Result<Guard, AcquireError>) -> Result<Outcome, String> {
        let told = |attempt: &Attempt| {
            let faults = attempt.votes()[..self.bad].iter();
            let faults: Vec<Option<FaultKind>> = faults.map(|vote| vote.vote.fault()).collect();
            match faults[..] {
                [Some(kind), ..] if faults.iter().all(|fault| *fault == Some(kind)) => Ok(kind),
                _ => Err(attempt.to_string()),
            }
        };
        match outcome {
            Ok(guard) => {
                drop(guard.release().await);
                Ok(Outcome::Granted)
            }
            Err(AcquireError::Unavailable(attempt)) => {
                let timed_out = |nodes: Range<usize>| {
                    let mut votes = attempt.votes()[nodes].iter();
                    votes.any(|vote| vote.vote.fault() == Some(FaultKind::Timeout))
                };
                let has_quorum = self.bad * 2 < NODES;
                match told(&attempt) {
                    Ok(_) if has_quorum && timed_out(self.bad..NODES) => Ok(Outcome::TimedOut),
                    Err(_) if timed_out(0..NODES) => Ok(Outcome::TimedOut),
                    kind => kind.map(Outcome::Unavailable),
                }
            }
            Err(AcquireError::Rejected(attempt)) => told(&attempt).map(Outcome::Rejected),
            Err(error) => Err(error.to_string()),
        }
    }

    /// Returns a guard whose key is on all five nodes, after the client has sampled every node's clock.
    async fn held(&self, site: &Site, client: &Client) -> Guard {
        let lock = client.lock(self.name()).wait(NODE_TIMEOUT + SLACK);
        let guard = lock.acquire().await.expect("five good nodes");
        let probe = site.probe();
        let everywhere = || stored(&probe, &self.name()).len() == NODES;
        assert!(eventually_async(SLACK, everywhere).await);
        guard.extend().await.expect("five good nodes");
        // Wait until the last replies have arrived, and until the client is ready to sample the nodes' clocks again.
        sleep(Duration::from_millis(150)).await;
        guard
    }

    async fn hold(&self, site: &Site, client: &Client) -> Seen {
        let guard = self.held(site, client).await;
        let until = |guard: &Guard| Instant::now() + guard.remaining();
        let before = until(&guard);
        let begin = Instant::now();
        site.inflict(self.fault, self.bad, false);
        // Only an extension that began after the fault can move the deadline past this instant.
        let later = Instant::now() + SHORT - Duration::from_millis(200);
        let renewed = async {
            while until(&guard) < later.max(before + Duration::from_millis(100)) {
                sleep(Duration::from_millis(10)).await;
            }
        };
        let outcome = tokio::select! {
            loss = guard.lost() => Ok(Outcome::Lost(loss)),
            () = renewed => Ok(Outcome::Held),
            () = sleep(SHORT + SLACK) => Err("neither held nor lost".to_owned()),
        };
        Seen::new(begin, outcome)
    }

    async fn extend(&self, site: &Site, client: &Client) -> Seen {
        let guard = self.held(site, client).await;
        site.inflict(self.fault, self.bad, true);
        let begin = Instant::now();
        let first = guard.extend().await;
        let taken = begin.elapsed();
        let outcome = match first {
            Ok(()) => Ok(Outcome::Extended),
            Err(ExtendError::Lost(loss)) => Ok(Outcome::Lost(loss)),
            Err(ExtendError::Unconfirmed) if !guard.is_held() => {
                Err("unconfirmed, and not held".to_owned())
            }
            Err(ExtendError::Unconfirmed) => match self.once_more(&guard).await {
                true => Ok(Outcome::ExtendedLater),
                false => Ok(Outcome::Unextended),
            },
            Err(error) => Err(error.to_string()),
        };
        Seen { outcome, taken }
    }

    async fn once_more(&self, guard: &Guard) -> bool {
        let tries = async {
            while guard.extend().await.is_err() {
                sleep(Duration::from_millis(50)).await;
            }
        };
        timeout(NODE_TIMEOUT + WAIT, tries).await.is_ok()
    }

    async fn release(&self, site: &Site, client: &Client) -> Seen {
        let guard = self.held(site, client).await;
        site.inflict(self.fault, self.bad, true);
        let begin = Instant::now();
        let outcome = match guard.release().await {
            Ok(()) => Ok(Outcome::Released),
            Err(ReleaseError::Lost(loss)) => Ok(Outcome::FoundGone(loss)),
            Err(ReleaseError::Unconfirmed { .. }) => Ok(Outcome::Unreleased),
            other => Err(format!("{other:?}")),
        };
        Seen::new(begin, outcome)
    }

    /// Runs after the fault is healed. Checks that the lock's keys are gone.
    async fn sweep(&self, site: &Site) -> Result<(), String> {
        let probe = site.probe();
        let keys = || stored(&probe, &self.name());
        let within = match self.ttl() == LONG {
            true => SWEPT,
            false => SHORT + SLACK,
        };
        match eventually_async(within, || keys().is_empty()).await {
            true => Ok(()),
            false => Err(format!("keys on {:?}", keys())),
        }
    }

    fn compare(&self, seen: &Seen, expected: &Expected) -> Result<(), Failure> {
        let (name, taken) = (self.name(), seen.taken);
        let limit = match expected.bound {
            Bound::Prompt => NODE_TIMEOUT,
            Bound::Budget if self.phase == Phase::Acquire => WAIT + NODE_TIMEOUT + SLACK,
            Bound::Budget => NODE_TIMEOUT + SLACK,
            Bound::Validity => SHORT + SLACK,
        };
        let (outcome, expected) = (&seen.outcome, expected.outcome);
        let text = format!("{name}: {outcome:?} in {taken:?} instead of {expected:?} in {limit:?}");
        match *outcome {
            Ok(outcome) if outcome == expected && taken < limit => Ok(()),
            Ok(outcome) if outcome == expected => Err(Failure::Slow(text)),
            Ok(outcome) if outcome.is_timeout_of(expected) && taken >= NODE_TIMEOUT => {
                Err(Failure::Slow(text))
            }
            _ => Err(Failure::Wrong(text)),
        }
    }
}

impl Seen {
    fn new(begin: Instant, outcome: Result<Outcome, String>) -> Seen {
        Seen {
            outcome,
            taken: begin.elapsed(),
        }
    }
}
