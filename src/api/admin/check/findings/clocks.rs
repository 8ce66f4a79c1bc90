//! Findings about the offsets between the nodes' clocks.
//!
//! Fencing tokens follow the median clock, and a node stores none that is more than `max_ttl` / 2 ahead of its own (P9).

use std::time::Duration;

use super::{Case, Measurement, NodeReport, Quorum, Settings, seconds, short, show};
use crate::quorum::node_clocks::reference_clock;

/// The offset of the clock that fencing tokens follow, among the `sorted` offsets and their uncertainties in seconds.
pub(super) fn reference(
    settings: &Settings,
    measurements: &[Measurement],
    sorted: &[(f64, f64)],
) -> f64 {
    let nanos = |seconds: f64| (seconds * 1e9) as i64;
    let sorted: Vec<_> = sorted.iter().map(|(offset, _)| nanos(*offset)).collect();
    let own = || {
        measurements
            .first()
            .map_or(0, |first| nanos(first.own_offset))
    };
    let quorum = Quorum::of(measurements.len());
    reference_clock(&sorted, quorum, settings.max_ttl / 2, own).unwrap_or(0) as f64 / 1e9
}

/// How far the node's clock is off, if that is too far for fencing.
fn excessive_offset(settings: &Settings, node: &NodeReport) -> Option<Duration> {
    let clock = node.clock.filter(|_| settings.fencing)?;
    let apart = seconds((clock.offset_ms.abs() - clock.offset_doubt_ms) / 1e3);
    (apart > settings.max_ttl / 2).then_some(apart)
}

/// Whether the node cannot store the other nodes' fencing tokens, so that its grants do not count.
pub(super) fn is_behind(settings: &Settings, node: &NodeReport) -> bool {
    excessive_offset(settings, node).is_some()
        && node.clock.is_some_and(|clock| clock.offset_ms < 0.0)
}

impl Case<'_> {
    /// Reports each node whose clock is too far off for fencing.
    pub(super) fn clocks_apart(&mut self) {
        let severity = self.severity(|node| node.votes);
        let limit = show(self.settings.max_ttl / 2);
        for node in self.nodes {
            let Some(apart) = excessive_offset(self.settings, node).map(short) else {
                continue;
            };
            let (way, effect) = if is_behind(self.settings, node) {
                (
                    "behind",
                    "it cannot store their fencing tokens, so its grants do not count",
                )
            } else {
                (
                    "ahead of",
                    "the nodes may agree on no fencing token while others are down",
                )
            };
            let measured = format!(
                "its clock is {apart} {way} the others'. Beyond max_ttl / 2 ({limit}) {effect}"
            );
            let remedy =
                "synchronise the clocks of the nodes (NTP), or raise max_ttl on every client";
            self.find(severity, node, measured, remedy);
        }
    }
}
