//! Findings about the offsets between the nodes' clocks.

use super::{Case, NodeReport, seconds, short, show};

impl Case<'_> {
    /// Reports each node whose clock is more than `max_ttl` / 2 from the median. Fencing tokens are derived from the
    /// nodes' clocks, so nodes that far apart cannot agree on a token (P9).
    pub(super) fn clocks_apart(&mut self) {
        let most = self.settings.max_ttl / 2;
        let off = |node: &NodeReport| {
            let clock = node.clock.filter(|_| self.settings.fencing)?;
            let apart = seconds((clock.offset_ms.abs() - clock.offset_doubt_ms) / 1e3);
            let ahead = clock.offset_ms > 0.0;
            let way = if ahead { "ahead of" } else { "behind" };
            (apart > most).then(|| format!("{} {way} the others'", short(apart)))
        };
        let agrees = |node: &&NodeReport| node.votes && off(node).is_none();
        let severity = self.severity(agrees);
        for node in self.nodes {
            let Some(off) = off(node) else { continue };
            let limit = show(most);
            let measured = format!(
                "its clock is {off}. Beyond max_ttl / 2 ({limit}) nodes agree on no fencing token, \
                 and without a quorum that agrees no lock can be had"
            );
            let remedy =
                "synchronise the clocks of the nodes (NTP), or raise max_ttl on every client";
            self.find(severity, node, measured, remedy);
        }
    }
}
