//! Runs a job once per period across all hosts (P35).
//!
//! ```text
//!   read the mark ─► acquire ─► read it again ─► work ─► write the mark ─► release
//!         └─ done: skip              └─ done: skip   └─ failed: release, and the next host runs
//! ```

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures::StreamExt;
use futures::future::join;

use super::done_mark::{DoneMark, MAX_TIME, Schedule, millis, record_of, since_epoch};
use crate::api::broadcast::{Broadcaster, NodeReply};
use crate::api::guard::{Guard, Held};
use crate::api::lock::{Lock, Resource};
use crate::clock::Instant;
use crate::error::{AcquireError, ConfigError, JobError, Origin};
use crate::proto::record::{Record, RecordWrite, done_key};
use crate::proto::{AdminOp, AdminReply};

/// The pause between two attempts to read or write the mark.
const RETRY_DELAY: Duration = Duration::from_millis(50);

impl Lock {
    /// Describes one tick of a job that should run once per `period` across all hosts. Call it each
    /// time your timer fires, and then [`Job::run`]. It does no I/O and starts no timer.
    ///
    /// Hosts whose timers fire up to a tenth of the period early or late run each tick exactly once,
    /// at any phase. A caller that asks more often gets one run per period on average, and never two
    /// within three quarters of a period. The period is at least 1 ms and is not limited by `max_ttl`.
    /// For irregular schedules, such as working days or months, use [`Lock::once_for`].
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// # futures::executor::block_on(async {
    /// # let client = quorumlock::Client::in_memory(5);
    /// use std::time::Duration;
    ///
    /// for expected in [Some(12), None] {
    ///     let job = client.lock("report").once_per(Duration::from_secs(3600));
    ///     let pages = job.run(async |_held| "12".parse::<u32>()).await??;
    ///     assert_eq!(pages, expected);
    /// }
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// # }
    /// ```
    #[doc(alias("cron", "schedule", "periodic"))]
    pub fn once_per(&self, period: Duration) -> Job {
        let schedule = match millis(period) {
            0 => Err(
                ConfigError::new("must be at least 1ms", "give the job's period").of(
                    "once_per",
                    &format!("{period:?}"),
                    &Origin::Code,
                ),
            ),
            period => Ok(Schedule::Period(period)),
        };
        Job::new(self, "once_per", schedule)
    }

    /// Describes the run of a job that is scheduled for `time`. Every host must pass the same time,
    /// which the scheduler supplies, and not its own current time. No clock affects the outcome.
    ///
    /// The run is skipped if one for this or a later time is done. Times are compared in
    /// milliseconds.
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// # futures::executor::block_on(async {
    /// # let client = quorumlock::Client::in_memory(5);
    /// use std::time::{Duration, SystemTime};
    ///
    /// let midnight = SystemTime::UNIX_EPOCH + Duration::from_secs(1_767_225_600);
    /// let job = client.lock("invoices").once_for(midnight);
    /// let ran = job.run(async |_held| std::io::Result::Ok(())).await??;
    /// assert!(ran.is_some());
    /// assert!(client.lock("invoices").once_for(midnight).is_done().await?);
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// # }
    /// ```
    pub fn once_for(&self, time: SystemTime) -> Job {
        let schedule = match since_epoch(time) {
            0 | MAX_TIME => Err(ConfigError::new(
                "is before 1970 or too far in the future",
                "give the time for which the run is scheduled",
            )
            .of("once_for", &format!("{time:?}"), &Origin::Code)),
            time => Ok(Schedule::Time(time)),
        };
        Job::new(self, "once_for", schedule)
    }
}

/// One tick of a job that should run on one host, from [`Lock::once_per`] or [`Lock::once_for`].
///
/// A successful run leaves a permanent mark beside the lock, which makes the other hosts skip the
/// tick. If the runner fails or dies there is no mark, and a host that waits for the lock takes over.
///
/// # What is not promised
/// - The work is repeated if its runner dies or loses the lock before the mark is stored. Make it
///   idempotent, or use [`Job::mark_first`] and accept that a run can be lost instead.
/// - A failed run is taken over only by hosts that are still waiting ([`Lock::wait`]) or call later.
/// - Ticks at which no host called are not made up for.
/// - If every node that has the mark loses its data or is unreachable, the tick can run again.
/// - A period is measured on the store's clock, but on the hosts' clocks with etcd and ZooKeeper. A
///   run under a clock that is far ahead suppresses the job until that time.
#[must_use = "a job does nothing until it is run"]
pub struct Job {
    lock: Lock,
    tick: Result<Tick, ConfigError>,
    mark_first: bool,
}

#[derive(Clone)]
struct Tick {
    resource: Resource,
    schedule: Schedule,
    /// When the timer fired. The tick is judged by this moment, however long the host then waits.
    fired: Instant,
    /// The same moment on this machine's wall clock, for stores that report no time.
    fired_wall: u64,
}

/// What a quorum of nodes says about a job.
struct Reading {
    latest: Option<Record>,
    /// Whether every node that answered has `latest`.
    is_replicated: bool,
    /// When the timer fired, on the store's clock.
    fired: u64,
}

impl Job {
    fn new(lock: &Lock, call: &str, schedule: Result<Schedule, ConfigError>) -> Self {
        let tick = lock.single(call).and_then(|resource| {
            Ok(Tick {
                schedule: schedule?,
                fired: resource.core.source().clock.now(),
                fired_wall: since_epoch(SystemTime::now()),
                resource,
            })
        });
        Job {
            lock: lock.clone(),
            tick,
            mark_first: false,
        }
    }

    /// Marks the tick as done before the work starts, for jobs that must never repeat. If the runner
    /// then fails or dies, no host takes over.
    #[doc(alias = "at_most_once")]
    pub fn mark_first(mut self) -> Self {
        self.mark_first = true;
        self
    }

    /// Runs `work` under the lock, unless the tick is already done. Returns `Some` with its value if
    /// it ran here, and `None` if it was skipped.
    ///
    /// The call ends in `await??`: the first `?` is for the lock, the second for the work. Work that
    /// returns `Err` is not marked as done. As in [`Lock::run`], it is dropped at its next `await`
    /// when the lock is lost. See [`Lock::once_per`] for an example.
    ///
    /// # Errors
    /// - [`JobError::Acquire`]: the lock was not acquired. [`JobError::is_contended`] means that
    ///   another host was still running the job at the end of [`Lock::wait`].
    /// - [`JobError::Lost`]: the lock was lost before the run was recorded.
    /// - [`JobError::Unavailable`]: the mark could not be checked, and the work did not start.
    /// - [`JobError::Unrecorded`]: the work succeeded, but no quorum stored the mark.
    ///
    /// # Cancel safety
    /// Dropping the future drops the work and releases the lock, like a failure of the work.
    ///
    /// # Round trips
    /// One to skip a tick that is done. Five to run it.
    pub async fn run<T, E, F, W>(self, work: F) -> Result<Result<Option<T>, E>, JobError>
    where
        F: FnOnce(Held) -> W,
        W: Future<Output = Result<T, E>>,
    {
        if self.is_done().await? {
            return Ok(Ok(None));
        }
        let guard = self.lock.acquire().await?;
        let outcome = match self.begin(&guard).await? {
            None => Ok(None),
            Some(run) => match guard.until_lost(work(guard.held())).await {
                Ok(Ok(value)) => run.finish(&guard).await.map(|()| Ok(Some(value)))?,
                Ok(Err(error)) => Err(error),
                Err(loss) => return Err(JobError::Lost(loss)),
            },
        };
        // The outcome is settled. A release that fails only makes other hosts wait longer.
        let _ = guard.release().await;
        Ok(outcome)
    }

    /// Returns `true` if the tick is known to be done, without taking the lock. `false` settles
    /// nothing: only [`Job::begin`] decides that the tick is due.
    ///
    /// # Errors
    /// The job's settings are invalid, or the client is closed.
    ///
    /// # Cancel safety
    /// Dropping the future has no effect.
    pub async fn is_done(&self) -> Result<bool, JobError> {
        let (tick, nodes) = self.start()?;
        let reading = tick.read(&nodes).await;
        // A mark that some node lacks is repaired under the lock first.
        Ok(reading.is_some_and(|it| it.is_replicated && tick.next_mark(&it).is_none()))
    }

    /// The first half of [`Job::run`], for callers that manage the guard themselves. Returns `None`
    /// if the tick is done. Otherwise do the work, and call [`JobRun::finish`] if it succeeds.
    ///
    /// # Errors
    /// As for [`Job::run`]. A guard of another lock is [`AcquireError::Invalid`].
    ///
    /// # Cancel safety
    /// With [`Job::mark_first`] the tick may be marked already. Otherwise a drop has no effect.
    ///
    /// ```
    /// # #[cfg(feature = "test-util")] {
    /// # futures::executor::block_on(async {
    /// # let client = quorumlock::Client::in_memory(5);
    /// let lock = client.lock("report");
    /// let job = lock.once_per(std::time::Duration::from_secs(3600));
    /// let guard = lock.acquire().await?;
    /// if let Some(run) = job.begin(&guard).await? {
    ///     println!("writing the report");
    ///     run.finish(&guard).await?;
    /// }
    /// assert!(client.status("report").await?.last_run.is_some());
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// # }
    /// ```
    pub async fn begin(&self, guard: &Guard) -> Result<Option<JobRun>, JobError> {
        let (tick, nodes) = self.start()?;
        tick.check_guard(guard).await?;
        let retry = Retry::new(tick, &nodes);
        let reading = loop {
            if let Some(reading) = tick.read(&nodes).await {
                break reading;
            }
            retry.pause(guard, JobError::Unavailable).await?;
        };
        let Some(mark) = tick.next_mark(&reading) else {
            if let Some(latest) = reading.latest.filter(|_| !reading.is_replicated) {
                nodes.write(&tick.write_op(guard, latest).await?, 0).await;
            }
            return Ok(None);
        };
        if self.mark_first {
            let failure = JobError::Unavailable;
            tick.store(&nodes, guard, mark, failure).await?;
        }
        // The reading is current only if no other host has had the lock since.
        still_held(guard)?;
        Ok(Some(JobRun {
            started: nodes.now(),
            fired: reading.fired,
            tick: tick.clone(),
            nodes,
            mark,
        }))
    }

    fn start(&self) -> Result<(&Tick, Broadcaster), AcquireError> {
        let tick = self.tick.as_ref().map_err(ConfigError::clone)?;
        Ok((tick, Broadcaster::start(&tick.resource.core)?))
    }
}

/// A tick that is due on this host, from [`Job::begin`]. Dropping it records nothing.
#[must_use = "call `finish` when the work has succeeded"]
pub struct JobRun {
    tick: Tick,
    nodes: Broadcaster,
    mark: DoneMark,
    /// When the timer fired, on the store's clock.
    fired: u64,
    started: Instant,
}

impl JobRun {
    /// Records the run as successful. Call it before releasing `guard`; see [`Job::begin`].
    ///
    /// # Errors
    /// [`JobError::Lost`] if the lock is lost, and [`JobError::Unrecorded`] if no quorum stores the
    /// mark within one TTL. Another host may then repeat the run.
    ///
    /// # Cancel safety
    /// After a drop the run may or may not be recorded.
    pub async fn finish(mut self, guard: &Guard) -> Result<(), JobError> {
        self.tick.check_guard(guard).await?;
        let on_store = |moment: Instant| self.fired + millis(moment.since(self.tick.fired));
        self.mark.success = Some((on_store(self.started), on_store(self.nodes.now()).max(1)));
        let (tick, failure) = (&self.tick, JobError::Unrecorded);
        tick.store(&self.nodes, guard, self.mark, failure).await
    }
}

impl Tick {
    fn next_mark(&self, reading: &Reading) -> Option<DoneMark> {
        let last = reading.latest.as_ref().and_then(DoneMark::from_record);
        DoneMark::next(last, self.schedule, reading.fired)
    }

    async fn check_guard(&self, guard: &Guard) -> Result<(), JobError> {
        let (key, owner) = guard.ownership().await.map_err(JobError::Lost)?;
        if key == self.resource.key && !owner.is_shared() {
            return Ok(());
        }
        let remedy = "acquire the lock that the job was made from";
        let error = ConfigError::new("does not hold the job's lock exclusively", remedy);
        Err(AcquireError::Invalid(error.of("guard", "", &Origin::Code)).into())
    }

    /// Reads the mark and the store's time. Returns `None` without a quorum.
    async fn read(&self, nodes: &Broadcaster) -> Option<Reading> {
        let op = AdminOp::ReadRecord(done_key(&self.resource.key));
        let (replies, fired) = join(nodes.read(&op), self.fired_on_store(nodes)).await;
        // A node that has just restarted may have forgotten the mark, so its absence proves nothing.
        let counts = |(reply, restarted): &(&NodeReply, Option<_>)| {
            record_of(reply).is_some() || (reply.is_ok() && restarted.is_none())
        };
        let votes = replies.iter().zip(nodes.restart_faults().await);
        if votes.filter(counts).count() < nodes.quorum().needed() {
            return None;
        }
        let latest = replies.iter().filter_map(record_of).max();
        let mut answered = replies.iter().filter(|reply| reply.is_ok());
        Some(Reading {
            is_replicated: answered.all(|reply| record_of(reply) == latest),
            latest: latest.cloned(),
            fired: fired?,
        })
    }

    /// When the timer fired, by the median clock of the first quorum of nodes that answers.
    async fn fired_on_store(&self, nodes: &Broadcaster) -> Option<u64> {
        let (mut replies, mut times) = (nodes.broadcast(&AdminOp::Time), Vec::new());
        while times.len() < nodes.quorum().needed() {
            match replies.next().await?.1 {
                Ok(AdminReply::Time(Some(time))) => {
                    times.push(millis(time.saturating_sub(nodes.now().since(self.fired))));
                }
                Ok(_) => times.push(self.fired_wall),
                Err(_) => {}
            }
        }
        times.sort_unstable();
        Some(times[times.len() / 2])
    }

    async fn write_op(&self, guard: &Guard, record: Record) -> Result<AdminOp, JobError> {
        let (lock, owner) = guard.ownership().await.map_err(JobError::Lost)?;
        Ok(AdminOp::WriteRecord(Arc::new(RecordWrite {
            key: done_key(&lock),
            lock,
            owner,
            record,
            lasts: None,
        })))
    }

    /// Stores `mark` on a quorum while the lock is held, so that every later holder reads it.
    async fn store(
        &self,
        nodes: &Broadcaster,
        guard: &Guard,
        mark: DoneMark,
        failure: JobError,
    ) -> Result<(), JobError> {
        let op = self.write_op(guard, mark.to_record()).await?;
        let (needed, retry) = (nodes.quorum().needed(), Retry::new(self, nodes));
        while nodes.write(&op, needed).await < needed {
            retry.pause(guard, failure.clone()).await?;
            // Only nodes that have the lock's key accept the mark, and an extension restores it.
            let _ = guard.extend().await;
        }
        still_held(guard)
    }
}

fn still_held(guard: &Guard) -> Result<(), JobError> {
    guard.loss().map(JobError::Lost).map_or(Ok(()), Err)
}

/// Paces the attempts to read or write the mark, for one TTL at most.
struct Retry<'a> {
    nodes: &'a Broadcaster,
    until: Instant,
}

impl<'a> Retry<'a> {
    fn new(tick: &Tick, nodes: &'a Broadcaster) -> Self {
        let until = nodes.now().after(tick.resource.core.settings().ttl);
        Retry { nodes, until }
    }

    async fn pause(&self, guard: &Guard, failure: JobError) -> Result<(), JobError> {
        let slept = self.nodes.sleep(RETRY_DELAY).await;
        still_held(guard)?;
        match slept.is_ok() && self.nodes.now() < self.until {
            true => Ok(()),
            false => Err(failure),
        }
    }
}

impl fmt::Debug for Job {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Job")
            .field("lock", &self.lock)
            .field("mark_first", &self.mark_first)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for JobRun {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JobRun").finish_non_exhaustive()
    }
}
