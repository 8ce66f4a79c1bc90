//! `--once-per`, `--once-for` and `--schedule`: determines the tick (scheduled time) that a run belongs to.

use std::os::unix::ffi::OsStrExt;
use std::time::{Duration, SystemTime};

use quorumlock::{Client, Job, Lock};

use super::super::args::Run;
use super::super::exit::{self, Failure};
use super::super::out::Out;
use super::schedule::{DEFAULT_EARLY, Schedule};
use super::timer::{Invocation, Timer};

/// One invocation of a scheduled job.
pub(super) struct Call {
    pub(super) job: Job,
    pub(super) schedule: Option<Schedule>,
    /// How long after its scheduled time the command started, if a punctual timer cannot have started it.
    pub(super) late_by: Option<Duration>,
}

impl Call {
    /// Returns `None` if the arguments do not describe a scheduled job. `locks` are all that the run needs.
    ///
    /// # Errors
    /// An argument cannot be used.
    pub(super) fn of(
        client: &Client,
        locks: &Lock,
        args: &Run,
        out: Out,
    ) -> Result<Option<Self>, Failure> {
        let usage = |text: String| Failure::new(exit::USAGE, text);
        // The mark belongs to the resource, and not to the names of `--also`, which other jobs may share.
        let lock = client.lock(args.resource.as_bytes());
        let (mut schedule, mut late_by) = (None, None);
        let mut job = if let Some(period) = args.once_per {
            lock.once_per(period)
        } else if let Some(time) = &args.once_for {
            lock.once_for(parse_time(time).map_err(usage)?)
        } else if let Some(expression) = &args.schedule {
            let parsed = Schedule::new(expression, args.time_zone.as_deref()).map_err(usage)?;
            let (now, early) = (SystemTime::now(), args.early.unwrap_or(DEFAULT_EARLY));
            let never = || usage(format!("--schedule = {expression:?}: matches no date"));
            let tick = parsed.tick(now, early).ok_or_else(never)?;
            let invocation = Invocation {
                expression,
                schedule: &parsed,
                has_zone: args.time_zone.is_some(),
                now,
                early,
            };
            if let Some(text) = Timer::from_env().disagreement(&invocation) {
                out.report("warning", text);
            }
            (schedule, late_by) = (Some(parsed.clone()), tick.late_by);
            lock.once_for(tick.time)
                .on_calendar(now, move |time| parsed.after(time))
        } else {
            return Ok(None);
        };
        if args.mark_first {
            job = job.mark_first();
        }
        if let Some(lifetime) = args.expire_mark {
            job = job.expire_after(lifetime);
        }
        Ok(Some(Call {
            job: job.acquiring(locks),
            schedule,
            late_by,
        }))
    }
}

fn parse_time(text: &str) -> Result<SystemTime, String> {
    let time = text
        .parse::<jiff::Timestamp>()
        .and_then(SystemTime::try_from);
    time.map_err(|_| {
        format!(
            "--once-for = {text:?}: is not a time with an offset; write it as 2027-01-31T03:00:00Z"
        )
    })
}
