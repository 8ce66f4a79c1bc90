//! Decides whether a cluster member's replication backlog comes from an atomic slot migration, and not from a replica.
//!
//! Two sources must agree, because each can miss a replica. `CLUSTER NODES` knows only what the other members have
//! announced, which leaves out a replica that failed just after a move, and an old primary that is not back yet. The counters
//! of `INFO` start anew with `CONFIG RESETSTAT`.

use super::identity::Info;

/// Whether the member has atomic migrations, and neither its `INFO` nor its reply to `CLUSTER NODES` shows a replica.
pub(super) fn is_backlog_of_migration(info: &Info<'_>, members: &str) -> bool {
    has_atomic_migrations(info) && never_had_replica(info, members)
}

/// They came with Redis 8.4. Valkey reports 7.2 in this field, and its own migrations leave no backlog.
fn has_atomic_migrations(info: &Info<'_>) -> bool {
    let version = info.get("redis_version").unwrap_or_default();
    let mut numbers = version.split('.').map(|number| number.parse::<u32>().ok());
    (numbers.next().flatten(), numbers.next().flatten()) >= (Some(8), Some(4))
}

fn never_had_replica(info: &Info<'_>, members: &str) -> bool {
    let has_served_none = ["connected_slaves", "sync_full", "sync_partial_ok"]
        .iter()
        .all(|name| info.number(name) == Some(0));
    // A promotion sets this offset, and the old primary is then the missing replica. A start from an RDB file sets it too.
    let was_never_promoted = info.get("second_repl_offset") == Some("-1");
    has_served_none && was_never_promoted && lists_no_replica(members)
}

/// One line of the reply to `CLUSTER NODES`.
struct Member<'a> {
    id: &'a str,
    flags: &'a str,
    /// The id of the member's primary, or `-`.
    primary: &'a str,
}

impl<'a> Member<'a> {
    fn read(line: &'a str) -> Option<Self> {
        let fields: Vec<_> = line.split_whitespace().take(4).collect();
        let [id, _address, flags, primary] = fields[..] else {
            return None;
        };
        Some(Member { id, flags, primary })
    }

    fn has_flag(&self, wanted: &str) -> bool {
        self.flags.split(',').any(|flag| flag == wanted)
    }

    /// Gossip tells a member's role, but not its primary. That is unknown until the member itself has sent a message.
    fn may_be_replica_of(&self, id: &str) -> bool {
        self.primary == id || self.has_flag("slave") && self.primary == "-"
    }
}

/// Whether the member that gave the reply knows of no replica of its own, not even one that is down.
fn lists_no_replica(reply: &str) -> bool {
    let Some(members) = reply.lines().map(Member::read).collect::<Option<Vec<_>>>() else {
        return false;
    };
    let Some(myself) = members.iter().find(|member| member.has_flag("myself")) else {
        return false;
    };
    !(members.iter()).any(|member| member.may_be_replica_of(myself.id))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MYSELF: &str = "a h:1@2 myself,master - 0 0 1 connected 0-99\n";
    const NO_TRACE: &str =
        "sync_full:0\r\nsync_partial_ok:0\r\nconnected_slaves:0\r\nsecond_repl_offset:-1\r\n";

    #[test]
    fn only_a_member_that_may_follow_counts_as_a_replica() {
        for (other, may_follow) in [
            ("master - 0 1 2 connected 100-16383", false),
            ("master,fail - 0 1 2 disconnected 100-16383", false),
            ("master - 0 1 2 connected", false),
            ("master,fail - 0 1 2 disconnected", false),
            ("slave,fail c 0 1 2 disconnected", false),
            ("slave a 0 1 2 connected", true),
            ("slave,fail a 0 1 2 disconnected", true),
            ("slave - 0 1 0 disconnected", true),
            ("unreadable", true),
        ] {
            let members = format!("{MYSELF}b h:3@4 {other}\n");
            let has_none = never_had_replica(&Info(NO_TRACE), &members);
            assert_eq!(has_none, !may_follow, "{other}");
        }
        assert!(!never_had_replica(&Info(NO_TRACE), ""));
    }

    #[test]
    fn only_a_server_with_atomic_migrations_has_their_backlog() {
        for (version, has_them) in [
            ("7.4.1", false),
            ("8.2.9", false),
            ("8.4.0", true),
            ("8.10.0", true),
            ("10.0.0", true),
            ("unknown", false),
        ] {
            let info = format!("redis_version:{version}\r\n{NO_TRACE}");
            assert_eq!(
                is_backlog_of_migration(&Info(&info), MYSELF),
                has_them,
                "{version}"
            );
        }
    }

    #[test]
    fn each_changed_or_missing_field_of_info_counts_as_a_replica() {
        for line in NO_TRACE.lines() {
            let (name, _) = line.split_once(':').unwrap();
            for other in [format!("{name}:1"), String::new()] {
                let info = NO_TRACE.replace(line, &other);
                assert!(!never_had_replica(&Info(&info), MYSELF), "{info}");
            }
        }
    }
}
