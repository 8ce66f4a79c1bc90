//! `--once-per`, `--once-for` and `--schedule`: determines the tick (scheduled time) that a run belongs to, and reports
//! skipped runs.

use std::time::SystemTime;

use humantime::format_rfc3339_seconds as rfc3339;
use quorumlock::{Job, Lock, Skip, SkipReason};
use serde_json::json;

use super::super::args::Run;
use super::super::exit::{self, Failure};
use super::super::out::Out;
use super::acquire::report_holder;
use super::plan::Plan;
use super::schedule::{DEFAULT_EARLY, Schedule};

/// One invocation of a scheduled job.
pub(super) struct Call {
    pub(super) job: Job,
    schedule: Option<Schedule>,
    /// Whether the command started so long after its scheduled time that a punctual timer cannot have started it.
    is_late: bool,
}

impl Call {
    /// Returns `None` if the arguments do not describe a scheduled job.
    ///
    /// # Errors
    /// An argument cannot be used.
    pub(super) fn of(lock: &Lock, args: &Run) -> Result<Option<Self>, Failure> {
        let usage = |text: String| Failure::new(exit::USAGE, text);
        let (mut schedule, mut is_late) = (None, false);
        let mut job = if let Some(period) = args.once_per {
            lock.once_per(period)
        } else if let Some(time) = &args.once_for {
            lock.once_for(parse_time(time).map_err(usage)?)
        } else if let Some(expression) = &args.schedule {
            let parsed = Schedule::new(expression, args.time_zone.as_deref()).map_err(usage)?;
            let tick = parsed.tick(SystemTime::now(), args.early.unwrap_or(DEFAULT_EARLY));
            let never = || usage(format!("--schedule = {expression:?}: matches no date"));
            let tick = tick.ok_or_else(never)?;
            (schedule, is_late) = (Some(parsed), tick.is_late);
            lock.once_for(tick.time)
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
            job,
            schedule,
            is_late,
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

/// Reports why a scheduled job was skipped. A routine skip, where hosts start on time and another host has already run
/// the job, is reported only with `--verbose`.
pub(super) fn report_skip(plan: &Plan<'_>, mut skip: Skip, out: Out) {
    let call = plan.call.as_ref();
    let is_expected = skip.is_expected() && !call.is_some_and(|it| it.is_late);
    let is_fault = skip.reason == SkipReason::FutureMark;
    let is_silent = (is_expected || plan.args.quiet) && !is_fault;
    if is_silent && !plan.args.verbose {
        return;
    }
    if let Some(schedule) = call.and_then(|it| it.schedule.as_ref()) {
        skip.next_due = schedule.after(skip.tick);
    }
    let reason = match skip.reason {
        SkipReason::SameTick => "same_tick",
        SkipReason::TooSoon => "too_soon",
        SkipReason::Superseded => "superseded",
        SkipReason::FutureMark => "future_mark",
        _ => "other",
    };
    let fields = json!({
        "reason": reason,
        "tick": rfc3339(skip.tick).to_string(),
        "next_due": skip.next_due.map(|due| rfc3339(due).to_string()),
        "last_run": skip.last_run,
    });
    let remedy = match is_fault {
        true => "; `quorumlock forget` deletes the mark",
        false => "",
    };
    let text = format!("skipped {}: {skip}{remedy}", plan.name());
    out.report_with("skipped", text, fields);
}

/// Reports that a scheduled job was skipped because the lock stayed held for the whole wait. If another host has
/// started the run for the same scheduled time, the skip is routine and is reported only with `--verbose`. Otherwise
/// that run may be missed altogether.
pub(super) async fn report_held(plan: &Plan<'_>, out: Out) {
    let Some(call) = plan.call.as_ref().filter(|_| !plan.args.quiet) else {
        return;
    };
    let state = match call.job.has_started().await {
        Ok(true) if !plan.args.verbose => return,
        Ok(true) => "another host has started this tick",
        _ => "no run has started for this tick",
    };
    let text = |holder: &str| format!("skipped {}: {state}; the lock is {holder}", plan.name());
    report_holder(plan, out, "skipped", text).await;
}
