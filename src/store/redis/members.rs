//! Reads a cluster member's reply to `CLUSTER NODES`.

/// One line of the reply.
struct Member<'a> {
    id: &'a str,
    flags: &'a str,
    /// The id of the member's primary, or `-`.
    primary: &'a str,
    is_connected: bool,
    has_slots: bool,
}

impl<'a> Member<'a> {
    fn read(line: &'a str) -> Option<Self> {
        let fields: Vec<_> = line.split_whitespace().take(9).collect();
        let [
            id,
            _address,
            flags,
            primary,
            _ping,
            _pong,
            _epoch,
            link,
            ref slots @ ..,
        ] = fields[..]
        else {
            return None;
        };
        Some(Member {
            id,
            flags,
            primary,
            is_connected: link == "connected",
            has_slots: !slots.is_empty(),
        })
    }

    fn has_flag(&self, wanted: &str) -> bool {
        self.flags.split(',').any(|flag| flag == wanted)
    }

    /// Gossip tells a member's role, but not its primary. That is unknown until the member itself has sent a message.
    fn may_be_replica_of(&self, id: &str) -> bool {
        self.primary == id || self.has_flag("slave") && self.primary == "-"
    }

    /// Whether this may be a primary that was replaced in a failover. It becomes a replica only when it is back, and
    /// until then the reply does not show whose.
    fn may_be_replaced_primary(&self) -> bool {
        let is_away = !self.is_connected || self.has_flag("fail") || self.has_flag("fail?");
        self.has_flag("master") && !self.has_slots && is_away
    }
}

/// Whether the member that gave the reply knows of no replica of its own, not even one that is down.
///
/// It may not know of a replica that failed just after it was added or moved, before the cluster heard of that.
pub(super) fn has_no_replica(reply: &str) -> bool {
    let Some(members) = reply.lines().map(Member::read).collect::<Option<Vec<_>>>() else {
        return false;
    };
    let Some(myself) = members.iter().find(|member| member.has_flag("myself")) else {
        return false;
    };
    let may_follow = |member: &Member<'_>| {
        member.may_be_replica_of(myself.id) || member.may_be_replaced_primary()
    };
    !members.iter().any(may_follow)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_member_that_may_follow_counts_as_a_replica() {
        for (other, may_follow) in [
            ("master - 0 1 2 connected 100-16383", false),
            ("master,fail - 0 1 2 disconnected 100-16383", false),
            ("master - 0 1 2 connected", false),
            ("slave,fail c 0 1 2 disconnected", false),
            ("slave a 0 1 2 connected", true),
            ("slave,fail a 0 1 2 disconnected", true),
            ("slave - 0 1 0 disconnected", true),
            ("master - 0 1 2 disconnected", true),
            ("master,fail - 0 1 2 connected", true),
            ("master,fail? - 0 1 2 connected", true),
            ("unreadable", true),
        ] {
            let reply = format!("a h:1@2 myself,master - 0 0 1 connected 0-99\nb h:3@4 {other}\n");
            assert_eq!(has_no_replica(&reply), !may_follow, "{other}");
        }
        assert!(!has_no_replica(""));
    }
}
