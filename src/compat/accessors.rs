//! Deprecated getter methods for the public fields of the report types.

use std::time::Duration;

use crate::{
    ClockReading, Fault, Finding, ForcedRelease, KeyState, Listed, Listing, LockState, NodeKey,
    NodeReport, NodeState, OwnerId, Report, Severity, Status,
};

/// Generates the getters. Each row has a method's name, its return type, and its body.
macro_rules! accessors {
    ($($type:ident as $this:ident { $($name:ident -> $result:ty = $body:expr;)* })*) => {$(
        #[doc(hidden)]
        impl $type {$(
            #[deprecated(note = "use the public fields")]
            pub fn $name(&self) -> $result {
                let $this = self;
                $body
            }
        )*}
    )*};
}

accessors! {
    ClockReading as clock {
        offset_ms -> f64 = clock.offset_ms;
        offset_doubt_ms -> f64 = clock.offset_doubt_ms;
    }
    Finding as finding {
        severity -> Severity = finding.severity;
        node -> Option<&str> = finding.node.as_deref();
        measured -> &str = &finding.measured;
        remedy -> &str = &finding.remedy;
    }
    ForcedRelease as release {
        resource -> &[u8] = &release.resource;
        owners -> &[(OwnerId, usize)] = &release.owners;
        was_held -> bool = release.was_held;
        deleted -> usize = release.deleted;
        nodes -> &[NodeKey] = &release.nodes;
        needed -> usize = release.needed;
    }
    Listed as lock {
        resource -> &[u8] = &lock.resource;
        state -> &LockState = &lock.state;
        is_held -> bool = lock.state.is_held();
        owner -> Option<OwnerId> = lock.state.owner();
        label -> Option<&str> = lock.label.as_deref();
        left -> Option<Duration> = lock.state.left();
        copies -> usize = lock.copies;
    }
    Listing as listing {
        prefix -> &[u8] = &listing.prefix;
        locks -> &[Listed] = &listing.locks;
        held -> impl Iterator<Item = &Listed> = listing.locks.iter().filter(|lock| lock.state.is_held());
        is_complete -> bool = listing.complete;
        faults -> impl Iterator<Item = (&str, &Fault)> = listing.faults.iter().map(|(node, fault)| (node.as_str(), fault));
        needed -> usize = listing.needed;
        fingerprint -> &str = &listing.fingerprint;
    }
    NodeKey as key {
        node -> &str = &key.node;
        state -> &KeyState = &key.state;
    }
    NodeReport as node {
        name -> &str = &node.name;
        fault -> Option<&Fault> = node.fault.as_ref();
        state -> &NodeState = &node.state;
        votes -> bool = node.votes;
        votes_in -> Option<Duration> = node.votes_in;
        product -> Option<&str> = node.product.as_deref();
        version -> Option<&str> = node.version.as_deref();
        role -> Option<&str> = node.follows.as_ref().map(|_| "replica").or(node.run_id.as_ref().map(|_| "master"));
        follows -> Option<&str> = node.follows.as_deref();
        run_id -> Option<&str> = node.run_id.as_deref();
        uptime -> Option<Duration> = node.uptime;
        aof -> Option<bool> = node.aof;
        rdb -> Option<bool> = node.rdb;
        max_memory -> Option<u64> = node.max_memory;
        eviction_policy -> Option<&str> = node.eviction_policy.as_deref();
        missing_permissions -> &[String] = &node.missing_permissions;
        round_trips -> usize = node.round_trips;
        p50 -> Option<Duration> = node.p50;
        p99 -> Option<Duration> = node.p99;
        clock -> Option<&ClockReading> = node.clock.as_ref();
    }
    Report as report {
        is_good -> bool = report.good;
        quorum -> usize = report.quorum;
        votes -> usize = report.votes;
        may_fail -> usize = report.may_fail;
        clock_spread -> Option<Duration> = report.clock_spread;
        nodes -> &[NodeReport] = &report.nodes;
        findings -> &[Finding] = &report.findings;
        worst -> Option<Severity> = report.findings.iter().map(|finding| finding.severity).max();
    }
    Status as status {
        resource -> &[u8] = &status.resource;
        state -> &LockState = &status.state;
        is_held -> bool = status.state.is_held();
        is_free -> bool = status.state == LockState::Free;
        owner -> Option<OwnerId> = status.state.owner();
        label -> Option<&str> = status.label.as_deref();
        left -> Option<Duration> = status.state.left();
        nodes -> &[NodeKey] = &status.nodes;
        needed -> usize = status.needed;
        fingerprint -> &str = &status.fingerprint;
    }
}
