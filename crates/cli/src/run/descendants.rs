//! Finds the child's descendants.
//!
//! `timeout` and shells with job control put their children into separate process groups, which a signal to the child's
//! group does not reach. Those processes still belong to the job. A process that starts a new session is meant to
//! outlive the command, and is left alone.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use nix::unistd::{Pid, getpgid, getpgrp, getpid, getsid};

/// Returns the process groups that do not belong to the job: this process's own group, and the groups of the
/// descendants that exist before the child starts. This process inherits such descendants from a shell that runs it
/// with `exec`. Their process ids are included too, because each descendant may later create a group with its id.
pub(super) fn foreign_groups() -> BTreeSet<Pid> {
    let before = members(children(getpid()), &BTreeSet::new());
    let both = before.into_iter().flat_map(|(pid, group)| [pid, group]);
    both.chain([getpgrp()]).collect()
}

/// Returns the processes in `open` and all their descendants, each with its process group. A process in another session
/// or in one of `foreign_groups` is left out, together with its descendants. Needs `/proc`.
pub(super) fn members(mut open: Vec<Pid>, foreign_groups: &BTreeSet<Pid>) -> BTreeMap<Pid, Pid> {
    let mut members = BTreeMap::new();
    while let Some(pid) = open.pop() {
        let Ok(group) = getpgid(Some(pid)) else {
            continue;
        };
        let ours = getsid(Some(pid)) == getsid(None) && !foreign_groups.contains(&group);
        if ours && members.insert(pid, group).is_none() {
            open.extend(children(pid));
        }
    }
    members
}

/// The parent process. Needs `/proc`.
pub(super) fn parent(of: Pid) -> Option<Pid> {
    let stat = fs::read_to_string(format!("/proc/{of}/stat")).ok()?;
    // The parent's id follows the name and the state. The name is in parentheses, and may contain any character.
    let parent = stat.rsplit(')').next()?.split_whitespace().nth(1)?;
    parent.parse().ok().map(Pid::from_raw)
}

/// The name of a process. Its arguments are not read, since they may contain secrets.
pub(super) fn name(of: Pid) -> String {
    let name = fs::read_to_string(format!("/proc/{of}/comm"));
    name.unwrap_or_default().trim_end().to_owned()
}

pub(super) fn children(of: Pid) -> Vec<Pid> {
    let threads = fs::read_dir(format!("/proc/{of}/task"));
    let threads = threads.into_iter().flatten().flatten();
    let lists =
        threads.filter_map(|thread| fs::read_to_string(thread.path().join("children")).ok());
    let read = |list: String| -> Vec<Pid> {
        let pids = list.split_whitespace().filter_map(|pid| pid.parse().ok());
        pids.map(Pid::from_raw).collect()
    };
    lists.flat_map(read).collect()
}
