//! The twenty clients of one library. They record what they see, and judge nothing.

use std::cell::RefCell;
use std::sync::{Barrier, OnceLock};
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{sleep, timeout};

use crate::history::{Call, History, Hold, Kind, Outcome, now, time_until};
use crate::library::{Client, Endpoints, TTL};
use crate::rules::Timeline;
use crate::site::Site;

const HOLDERS: usize = 8;
const TRIERS: usize = 4;
const RIVALS: usize = 4;
const WAITERS: usize = 3;
/// The last one challenges the holders.
pub const CLIENTS: usize = HOLDERS + TRIERS + RIVALS + WAITERS + 1;

/// The pause between a client's calls.
const PAUSE: Duration = Duration::from_millis(250);
/// How long a waiter keeps its lock. Two turns are longer than a pause, so every waiter finds the lock held.
const WORK: Duration = Duration::from_millis(150);
/// The seconds for which the other waiters keep the lock before a waiter's turn.
pub const TURNS: f64 = WORK.as_secs_f64() * (WAITERS - 1) as f64;
const POLL: Duration = Duration::from_millis(50);

/// Keeps the libraries and the fault in step.
pub struct Cues {
    pub connected: Barrier,
    /// Set when the fault has been repaired.
    pub timeline: OnceLock<Timeline>,
}

pub fn run<C: Client>(site: &Site, cues: &Cues) -> History {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let workload = Workload {
        cues,
        history: RefCell::default(),
    };
    runtime
        .expect("a runtime")
        .block_on(workload.run::<C>(site));
    workload.history.into_inner()
}

async fn connect<C: Client>(count: usize, endpoints: &[&Endpoints]) -> Vec<C> {
    let mut clients = Vec::new();
    for endpoints in endpoints.iter().cycle().take(count) {
        let client = C::open(endpoints);
        let guard = client.acquire("first").await.expect("healthy nodes");
        C::release(guard).await.expect("healthy nodes");
        clients.push(client);
    }
    clients
}

/// Runs a task for each client, with their starts spread over `period`.
async fn spread<C>(clients: &[C], period: Duration, task: impl AsyncFn(&C, usize)) {
    join_all(clients.iter().enumerate().map(async |(index, client)| {
        sleep(period * index as u32 / clients.len() as u32).await;
        task(client, index).await;
    }))
    .await;
}

fn held_lock(index: usize) -> String {
    format!("held{}", index % HOLDERS)
}

/// A guard, and the index of its entry in the history.
struct Grant<C: Client> {
    guard: C::Guard,
    hold: usize,
}

struct Workload<'a> {
    cues: &'a Cues,
    history: RefCell<History>,
}

impl Workload<'_> {
    async fn run<C: Client>(&self, site: &Site<'_>) {
        let (near, far) = (
            &site.endpoints(C::LIBRARY),
            &site.distant_endpoints(C::LIBRARY),
        );
        let holders = connect::<C>(HOLDERS, &[&site.holders_endpoints(C::LIBRARY)]).await;
        let triers = connect::<C>(TRIERS, &[near]).await;
        let rivals = connect::<C>(RIVALS, &[far, near]).await;
        let waiters = connect::<C>(WAITERS, &[near]).await;
        let challenger = connect::<C>(1, &[near]).await;
        self.cues.connected.wait();

        // A client watches the nodes' clocks most closely while it holds a lock, and may then distrust a node. So where
        // clocks move, one holder also takes other locks, as the leader of a service does.
        let leader = async {
            if !site.clocks.is_empty() {
                self.try_alone(&holders[0], TRIERS).await;
            }
        };
        let callers = async {
            tokio::join!(
                spread(&triers, PAUSE, async |client, index| self
                    .try_alone(client, index)
                    .await),
                spread(&waiters, PAUSE, async |client, _| self
                    .take_turns(client)
                    .await),
                leader,
                self.race(&rivals),
                self.challenge(&challenger[0]),
                self.arrive_late::<C>(near),
                self.measure_lag(),
            )
        };
        let holding = async {
            spread(&holders, TTL / 3, async |client, index| {
                self.hold(client, index).await
            })
            .await;
            sleep(time_until(self.timeline().await.end)).await;
        };
        tokio::select! {
            _ = callers => unreachable!("callers never stop"),
            () = holding => {}
        }
        for call in &mut self.history.borrow_mut().calls {
            call.end = call.end.min(now());
        }
    }

    async fn hold<C: Client>(&self, client: &C, index: usize) {
        let grant = self.acquire(client, Kind::Wait, &held_lock(index)).await;
        let mut grant = grant.expect("healthy nodes");
        while self
            .cues
            .timeline
            .get()
            .is_none_or(|timeline| now() < timeline.end)
        {
            // All holders wake together, which saves CPU.
            sleep(POLL - Duration::from_secs_f64(now() % POLL.as_secs_f64())).await;
            let result = C::maintain(&mut grant.guard).await;
            self.observe(&grant);
            if let Err(loss) = result {
                self.history.borrow_mut().holds[grant.hold].loss = Some(loss);
                return;
            }
        }
        // A release that hangs stays in the history as pending.
        let _ = timeout(TTL, self.release(grant)).await;
    }

    async fn try_alone(&self, client: &impl Client, index: usize) {
        loop {
            self.try_once(client, Kind::Try, &format!("own{index}"))
                .await;
            sleep(PAUSE).await;
        }
    }

    async fn take_turns(&self, client: &impl Client) {
        loop {
            if let Some(grant) = self.acquire(client, Kind::Wait, "queue").await {
                sleep(WORK).await;
                self.release(grant).await;
            }
            sleep(PAUSE).await;
        }
    }

    /// Two or more rivals try at the same moment. The winner keeps the lock until all have their answers.
    async fn race(&self, rivals: &[impl Client]) {
        for (tick, count) in (2..=RIVALS).cycle().enumerate() {
            let lock = format!("tick{tick}");
            let tries = rivals[..count]
                .iter()
                .map(|client| self.acquire(client, Kind::Race, &lock));
            let winners = join_all(tries).await.into_iter().flatten();
            join_all(winners.map(|grant| self.release(grant))).await;
            sleep(PAUSE).await;
        }
    }

    async fn challenge(&self, client: &impl Client) {
        // By then all holders have their locks.
        sleep(TTL / 3).await;
        for index in (0..HOLDERS).cycle() {
            self.try_once(client, Kind::Challenge, &held_lock(index))
                .await;
            sleep(PAUSE).await;
        }
    }

    /// After a failover, only a new client is sure to ask the new primary.
    async fn arrive_late<C: Client>(&self, endpoints: &Endpoints) {
        sleep(time_until(self.timeline().await.due)).await;
        let client = C::open(endpoints);
        for index in 0..HOLDERS {
            self.try_once(&client, Kind::Newcomer, &held_lock(index))
                .await;
        }
    }

    async fn measure_lag(&self) {
        loop {
            let due = now() + POLL.as_secs_f64();
            sleep(POLL).await;
            let lag = &mut self.history.borrow_mut().lag;
            *lag = lag.max(now() - due);
        }
    }

    async fn timeline(&self) -> &Timeline {
        loop {
            match self.cues.timeline.get() {
                Some(timeline) => return timeline,
                None => sleep(PAUSE).await,
            }
        }
    }

    async fn try_once(&self, client: &impl Client, kind: Kind, lock: &str) {
        if let Some(grant) = self.acquire(client, kind, lock).await {
            self.release(grant).await;
        }
    }

    async fn acquire<C: Client>(&self, client: &C, kind: Kind, lock: &str) -> Option<Grant<C>> {
        let guard = if kind == Kind::Wait {
            self.record(kind, lock, client.acquire(lock)).await?
        } else {
            self.record(kind, lock, client.try_acquire(lock)).await?
        };
        let mut hold = Hold::new(lock, now());
        hold.observe(hold.start, C::remaining(&guard));
        let holds = &mut self.history.borrow_mut().holds;
        holds.push(hold);
        Some(Grant {
            guard,
            hold: holds.len() - 1,
        })
    }

    fn observe<C: Client>(&self, grant: &Grant<C>) {
        self.history.borrow_mut().holds[grant.hold].observe(now(), C::remaining(&grant.guard));
    }

    async fn release<C: Client>(&self, grant: Grant<C>) {
        self.observe(&grant);
        let lock = self.history.borrow().holds[grant.hold].lock.clone();
        self.record(Kind::Release, &lock, C::release(grant.guard))
            .await;
    }

    async fn record<T>(
        &self,
        kind: Kind,
        lock: &str,
        call: impl Future<Output = Result<T, Outcome>>,
    ) -> Option<T> {
        let index = self.history.borrow().calls.len();
        self.history.borrow_mut().calls.push(Call {
            kind,
            lock: lock.to_owned(),
            start: now(),
            end: f64::INFINITY,
            outcome: Outcome::Pending,
        });
        let result = call.await;
        let entry = &mut self.history.borrow_mut().calls[index];
        entry.end = now();
        entry.outcome = result.as_ref().err().cloned().unwrap_or(Outcome::Done);
        result.ok()
    }
}
