//! Groups the nodes that have failed alike, so that a message describes each cause once.

use std::mem::discriminant;

#[cfg(feature = "_command")]
use super::NodeStatus;
use super::{Cause, Fault, FaultKind, NoVote, Reason, Source};

/// Groups nodes by their faults, in the order of each fault's first appearance. No group is empty.
pub(crate) fn group_alike<'a, T>(
    faults: impl IntoIterator<Item = (T, &'a Fault)>,
) -> Vec<Vec<(T, &'a Fault)>> {
    let mut groups: Vec<Vec<(T, &Fault)>> = Vec::new();
    for (node, fault) in faults {
        match groups.iter_mut().find(|group| are_alike(group[0].1, fault)) {
            Some(group) => group.push((node, fault)),
            None => groups.push(vec![(node, fault)]),
        }
    }
    groups
}

/// Whether one fault can stand for the other. Details often differ only in a duration or an address, so they matter
/// only where the kind says nothing.
fn are_alike(one: &Fault, other: &Fault) -> bool {
    let class = |fault: &Fault| {
        let why = match fault.known_cause() {
            Some(Cause::NoVote { why, .. }) => Some(*why),
            _ => None,
        };
        let reason = match why {
            // Both nodes were found without data, and only their uptimes differ.
            Some(NoVote::MayHaveMissed(Reason::Emptied)) => Some(Reason::NoData),
            Some(NoVote::MayHaveMissed(reason)) => Some(reason),
            _ => None,
        };
        let cause = fault.known_cause().map(discriminant);
        (fault.kind(), cause, why.as_ref().map(discriminant), reason)
    };
    class(one) == class(other)
        && (one.kind() != FaultKind::ServerError || one.detail() == other.detail())
}

/// Appends the names of the other nodes that have `fault` to the description of the first.
fn with_others(first: String, fault: &Fault, others: &[String]) -> String {
    if others.is_empty() {
        return first;
    }
    let link = match fault.kind() {
        FaultKind::Restarting => "also not counted yet:",
        _ => "likewise",
    };
    format!("{first}; {link} {}", others.join(", "))
}

impl Fault {
    /// Where an operator must look: the address of the server, if Sentinel or Cluster has named one, or else `node`.
    pub(crate) fn place(&self, node: &str) -> String {
        match self.server().and_then(Source::address) {
            Some(address) => address.to_string(),
            None => node.to_owned(),
        }
    }

    /// Describes each distinct fault of these nodes once, as in "a: connection refused; likewise b, c".
    pub(crate) fn describe_alike<'a>(
        faults: impl IntoIterator<Item = (&'a str, &'a Fault)>,
    ) -> Vec<String> {
        let describe = |group: Vec<(&str, &Fault)>| {
            let (first, fault) = group[0];
            let others: Vec<_> = group[1..]
                .iter()
                .map(|(node, fault)| fault.place(node))
                .collect();
            with_others(format!("{first}: {fault}"), fault, &others)
        };
        group_alike(faults).into_iter().map(describe).collect()
    }

    /// For the command: describes each distinct fault of these nodes once.
    #[cfg(feature = "_command")]
    #[doc(hidden)]
    pub fn describe_all<'a>(faults: impl IntoIterator<Item = (&'a str, &'a Fault)>) -> Vec<String> {
        Fault::describe_alike(faults)
    }
}

#[cfg(feature = "_command")]
impl NodeStatus {
    /// Like [`Fault::describe_all`], for the states of nodes that cannot grant locks.
    #[doc(hidden)]
    pub fn describe_all(nodes: &[&NodeStatus]) -> Vec<String> {
        let faults: Vec<_> = nodes
            .iter()
            .filter_map(|node| Some((*node, node.obstacle()?)))
            .collect();
        let describe = |group: Vec<(&NodeStatus, &Fault)>| {
            let (first, fault) = group[0];
            let others: Vec<_> = group[1..]
                .iter()
                .map(|(node, fault)| fault.place(node.name()))
                .collect();
            with_others(first.to_string(), fault, &others)
        };
        let groups = group_alike(faults.iter().map(|(node, fault)| (*node, fault)));
        groups.into_iter().map(describe).collect()
    }
}
