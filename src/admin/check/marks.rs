//! The findings of `check` about done marks, the records that jobs store after a run.

use humantime::format_rfc3339_seconds;

use super::report::{Finding, Report};
use crate::admin::marks::Mark;
use crate::admin::scan::SAMPLE;
use crate::api::client::Client;
use crate::error::Printable;

/// From this many marks without an expiry, `check` adds a note. So many marks suggest one job name per user or per
/// order, so that their number keeps growing.
const MANY: usize = 500;

impl Client {
    /// The findings about jobs' done marks. There are none if the user lacks permission to list keys.
    pub(super) async fn check_marks(&self, report: &Report) -> Vec<Finding> {
        if report.votes < report.quorum {
            return Vec::new();
        }
        let found = self.find_marks(b"", SAMPLE).await;
        let findings = [in_future(&found.marks), piling_up(&found.marks)];
        findings.into_iter().flatten().collect()
    }
}

fn in_future(marks: &[Mark]) -> Option<Finding> {
    let mut future = marks.iter().filter(|mark| mark.in_future);
    let first = future.next()?;
    let (name, tick) = (Printable(&first.resource), first.tick?);
    let others = match future.count() {
        0 => String::new(),
        more => format!(", and so are {more} more"),
    };
    let tick = format_rfc3339_seconds(tick);
    let measured = format!(
        "the mark of job {name} is in the future, at {tick}{others}: a job is skipped until its mark has passed"
    );
    let remedy = "correct the clock or the time that it was run for, then `quorumlock forget NAME`";
    Some(Finding::warning(measured, remedy))
}

fn piling_up(marks: &[Mark]) -> Option<Finding> {
    let stays = |mark: &&Mark| mark.expires.is_none() || mark.expired;
    let count = marks.iter().filter(stays).count();
    let measured =
        format!("at least {count} marks of jobs stay in the store until they are deleted");
    let remedy = "list them with `quorumlock marks`; let jobs with many names expire theirs, with \
                 `Job::expire_after` or `run --expire-mark`, and on ZooKeeper also run `quorumlock forget --expired`";
    (count >= MANY).then(|| Finding::note(measured, remedy))
}
