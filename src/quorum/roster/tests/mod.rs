use super::*;

mod model;
mod new_majority;

const DELAY: Duration = Duration::from_secs(62);

fn at(seconds: u64) -> Instant {
    Instant::from_nanos(seconds * 1_000_000_000)
}

/// A reading of data that is `age` seconds old, in a set of the same age. Data younger than an hour gets a different
/// `since` from older data, so that the roster sees the data as replaced.
fn reading(run_id: &str, age: u64) -> NodeIdentity {
    restarted(run_id, age, age)
}

/// A reading of a set that was founded `founded` seconds ago, from a process that has had its data for `age` seconds.
fn restarted(run_id: &str, age: u64, founded: u64) -> NodeIdentity {
    NodeIdentity {
        run_id: Some(run_id.into()),
        since: Duration::from_secs(u64::from(age < 3600)),
        data_age: Duration::from_secs(age),
        founded: Duration::from_secs(founded),
        marker: run_id.into(),
        ..NodeIdentity::default()
    }
}

fn roster(mode: RestartGuard) -> Roster {
    Roster::new(Quorum::of(3), mode, DELAY)
}

fn counted(roster: &mut Roster, now: Instant) -> Vec<usize> {
    roster.counted(now).iter().collect()
}

/// A set that has been in use for an hour.
fn settled(mode: RestartGuard) -> Roster {
    let mut roster = roster(mode);
    for (node, id) in ["a", "b", "c"].into_iter().enumerate() {
        roster.read(node, reading(id, 3600), at(0));
    }
    roster
}

#[test]
fn unidentified_node_has_no_vote() {
    let mut roster = roster(RestartGuard::Off);
    assert_eq!(counted(&mut roster, at(0)), [0usize; 0]);
    assert_eq!(roster.standing(0, at(0)), Standing::Unread);
}

/// The engine's step began a moment before the readings were received.
#[test]
fn new_set_that_has_run_for_a_second_has_no_wait_left() {
    for (age, must_wait) in [(0, true), (3, false)] {
        let mut roster = roster(RestartGuard::Auto);
        for (node, id) in ["a", "b", "c"].into_iter().enumerate() {
            let identity = NodeIdentity {
                lossless_uptime: Some(Duration::from_secs(age)),
                ..reading(id, age)
            };
            roster.read(node, identity, at(100));
        }
        assert_eq!(counted(&mut roster, at(100)), [0, 1, 2]);
        assert_eq!(at(99) < roster.settles_at(), must_wait);
    }
}

#[test]
fn long_running_nodes_vote_at_once() {
    for mode in [RestartGuard::Auto, RestartGuard::Strict, RestartGuard::Off] {
        assert_eq!(counted(&mut settled(mode), at(0)), [0, 1, 2]);
    }
}

#[test]
fn restarted_node_waits_for_the_restart_delay() {
    let mut roster = settled(RestartGuard::Auto);
    roster.read(2, reading("d", 0), at(100));
    assert_eq!(counted(&mut roster, at(100)), [0, 1]);
    assert_eq!(counted(&mut roster, at(161)), [0, 1]);
    let until = at(162);
    assert_eq!(roster.standing(2, at(161)), Standing::Young { until });
    assert_eq!(counted(&mut roster, at(162)), [0, 1, 2]);
}

/// With a restart delay of 62 s, a node whose data is 62 s old votes at once, and a node whose data is 61 s old votes
/// one second later. The age is rounded down, so 61 s may mean exactly 61.0 s.
#[test]
fn vote_begins_exactly_at_the_restart_delay() {
    let mut roster = roster(RestartGuard::Strict);
    roster.read(0, restarted("a", 61, 3600), at(0));
    roster.read(1, restarted("b", 62, 3600), at(0));
    assert_eq!(counted(&mut roster, at(0)), [1]);
    assert_eq!(counted(&mut roster, at(1)), [0, 1]);
}

#[test]
fn promoted_replica_waits_despite_its_uptime() {
    let mut roster = settled(RestartGuard::Auto);
    roster.read(1, reading("replica", 3600), at(10));
    assert_eq!(counted(&mut roster, at(10)), [0, 2]);
    assert_eq!(counted(&mut roster, at(72)), [0, 1, 2]);
}

#[test]
fn flushed_node_waits_despite_its_uptime() {
    let mut roster = settled(RestartGuard::Auto);
    roster.read(0, reading("a", 3600), at(1));
    roster.suspend(0, at(5));
    assert_eq!(counted(&mut roster, at(5)), [1, 2]);
    assert_eq!(counted(&mut roster, at(67)), [0, 1, 2]);
}

#[test]
fn node_that_lost_data_between_connections_loses_its_vote() {
    let mut roster = settled(RestartGuard::Auto);
    roster.read(0, reading("a", 0), at(5));
    assert_eq!(counted(&mut roster, at(5)), [1, 2]);
    assert_eq!(counted(&mut roster, at(67)), [0, 1, 2]);
}

#[test]
fn suspended_node_waits_for_the_restart_delay() {
    let mut roster = settled(RestartGuard::Auto);
    roster.suspend(1, at(5));
    assert_eq!(counted(&mut roster, at(5)), [0, 2]);
    assert_eq!(counted(&mut roster, at(67)), [0, 1, 2]);
}

/// Four of five nodes are enough to accept a new set, so the fifth reply must be able to undo that.
#[test]
fn witnessed_loss_disproves_a_new_set_in_any_order() {
    for witness in 0..5 {
        let mut roster = Roster::new(Quorum::of(5), RestartGuard::Auto, DELAY);
        for node in 0..5 {
            let mut found = reading(&node.to_string(), 20);
            found.reason = if node == witness {
                Reason::LostData
            } else {
                Reason::NoData
            };
            roster.read(node, found, at(100));
        }
        assert_eq!(counted(&mut roster, at(100)), [0usize; 0], "{witness}");
        assert!(roster.take_record().is_none(), "{witness}");
    }
}

#[test]
fn new_client_gives_no_vote_to_an_emptied_node() {
    let mut roster = roster(RestartGuard::Auto);
    roster.read(0, reading("a", 3600), at(0));
    roster.read(1, reading("b", 3600), at(0));
    roster.read(2, reading("c", 0), at(0));
    assert_eq!(counted(&mut roster, at(0)), [0, 1]);
}

#[test]
fn new_deployment_skips_restart_delay_once_all_nodes_have_answered() {
    let mut roster = roster(RestartGuard::Auto);
    roster.read(0, reading("a", 0), at(0));
    roster.read(1, reading("b", 0), at(0));
    assert_eq!(
        counted(&mut roster, at(0)),
        [0usize; 0],
        "the third is missing"
    );
    roster.read(2, reading("c", 0), at(1));
    assert_eq!(counted(&mut roster, at(1)), [0, 1, 2]);
    roster.read(1, reading("b", 5), at(6));
    assert_eq!(counted(&mut roster, at(6)), [0, 1, 2], "a mere reconnect");
}

/// A new client reads a young set in which some nodes have restarted empty. Two such nodes of three would form a
/// majority that has forgotten its grants, and the client cannot know that they were in use before. So only the nodes
/// that are about as old as the oldest node may vote.
#[test]
fn new_client_gives_no_vote_to_a_wiped_node_of_a_recent_deployment() {
    for (ages, votes) in [
        ([30, 0, 0], &[0][..]),
        ([30, 30, 0], &[0, 1]),
        ([30, 19, 20], &[0, 2]),
        ([10, 5, 0], &[0, 1, 2]),
    ] {
        let mut roster = roster(RestartGuard::Auto);
        for (node, id) in ["a", "b", "c"].into_iter().enumerate() {
            roster.read(node, reading(id, ages[node]), at(100));
        }
        assert_eq!(counted(&mut roster, at(100)), votes, "{ages:?}");
    }
}

#[test]
fn strict_restart_guard_delays_votes_even_in_a_new_deployment() {
    let mut roster = roster(RestartGuard::Strict);
    for (node, id) in ["a", "b", "c"].into_iter().enumerate() {
        roster.read(node, reading(id, 0), at(0));
    }
    assert_eq!(counted(&mut roster, at(61)), [0usize; 0]);
    assert_eq!(counted(&mut roster, at(62)), [0, 1, 2]);
}

#[test]
fn nodes_restarted_with_their_data_are_not_taken_for_a_new_deployment() {
    let mut roster = roster(RestartGuard::Auto);
    for (node, id) in ["a", "b", "c"].into_iter().enumerate() {
        roster.read(node, restarted(id, 1, 3600), at(0));
    }
    assert_eq!(counted(&mut roster, at(0)), [0usize; 0]);
}

#[test]
fn rolling_restart_is_not_mistaken_for_a_new_deployment() {
    let mut roster = settled(RestartGuard::Auto);
    for (node, id) in ["d", "e", "f"].into_iter().enumerate() {
        roster.read(node, reading(id, 0), at(10 + node as u64));
    }
    assert_eq!(counted(&mut roster, at(12)), [0usize; 0]);
    assert_eq!(counted(&mut roster, at(72)), [0]);
}

#[test]
fn data_loss_on_all_nodes_is_not_mistaken_for_a_new_deployment() {
    let mut roster = settled(RestartGuard::Auto);
    for (node, id) in ["a", "b", "c"].into_iter().enumerate() {
        roster.read(node, reading(id, 0), at(10));
    }
    assert_eq!(counted(&mut roster, at(71)), [0usize; 0]);
    // Reconnecting does not make the set look new either.
    for (node, id) in ["a", "b", "c"].into_iter().enumerate() {
        roster.read(node, reading(id, 5), at(15));
    }
    assert_eq!(counted(&mut roster, at(71)), [0usize; 0]);
    assert_eq!(counted(&mut roster, at(72)), [0, 1, 2]);
}

#[test]
fn node_that_restarts_in_a_new_deployment_loses_its_vote() {
    let mut roster = roster(RestartGuard::Auto);
    for (node, id) in ["a", "b", "c"].into_iter().enumerate() {
        roster.read(node, reading(id, 0), at(0));
    }
    roster.read(0, reading("z", 0), at(1));
    assert_eq!(counted(&mut roster, at(1)), [1, 2]);
}

#[test]
fn restarted_node_votes_at_once_if_the_restart_guard_is_off() {
    let mut roster = settled(RestartGuard::Off);
    roster.read(2, reading("d", 0), at(1));
    assert_eq!(counted(&mut roster, at(1)), [0, 1, 2]);
}

#[test]
fn one_server_under_two_addresses_has_one_vote() {
    for mode in [RestartGuard::Auto, RestartGuard::Strict, RestartGuard::Off] {
        let mut roster = roster(mode);
        roster.read(0, reading("a", 3600), at(0));
        roster.read(1, reading("a", 3600), at(0));
        roster.read(2, reading("c", 3600), at(0));
        assert_eq!(counted(&mut roster, at(0)), [0, 2]);
        assert_eq!(roster.standing(1, at(0)), Standing::Twin { of: 0 });
    }
}

#[test]
fn data_age_decides_the_vote_when_info_is_forbidden() {
    let silent = |age| NodeIdentity {
        run_id: None,
        ..reading("", age)
    };
    let mut roster = roster(RestartGuard::Auto);
    roster.read(0, silent(3600), at(0));
    roster.read(1, silent(3600), at(0));
    roster.read(2, silent(0), at(0));
    assert_eq!(counted(&mut roster, at(0)), [0, 1], "no id, no twins");
}

#[test]
fn node_that_lost_data_does_not_regain_its_vote_by_a_reconnect() {
    let mut roster = settled(RestartGuard::Auto);
    roster.suspend(1, at(5));
    // The client reconnects, for example after an idle timeout, and finds the same server with the same data.
    roster.read(1, reading("b", 3606), at(6));
    assert_eq!(counted(&mut roster, at(6)), [0, 2]);
}

#[test]
fn node_with_replaced_data_waits_despite_its_age() {
    let mut roster = settled(RestartGuard::Auto);
    let foreign = NodeIdentity {
        since: Duration::from_secs(77),
        ..reading("c", 3606)
    };
    roster.read(2, foreign, at(6));
    assert_eq!(counted(&mut roster, at(6)), [0, 1]);
}

#[test]
fn one_unresponsive_node_of_five_does_not_delay_a_new_deployment() {
    let mut roster = Roster::new(Quorum::of(5), RestartGuard::Auto, DELAY);
    for (node, id) in ["a", "b", "c"].into_iter().enumerate() {
        roster.read(node, reading(id, 0), at(0));
    }
    assert_eq!(counted(&mut roster, at(0)), [0usize; 0]);
    roster.read(3, reading("d", 0), at(0));
    assert_eq!(counted(&mut roster, at(0)), [0, 1, 2, 3]);
}

#[test]
fn restarted_single_node_waits_unless_guard_is_off() {
    for (mode, votes) in [
        (RestartGuard::Off, 1),
        (RestartGuard::Auto, 0),
        (RestartGuard::Strict, 0),
    ] {
        let mut roster = Roster::new(Quorum::of(1), mode, DELAY);
        roster.read(0, reading("a", 3600), at(0));
        roster.read(0, reading("b", 0), at(1));
        assert_eq!(roster.counted(at(1)).len(), votes);
    }
}

/// A client writes a marker key to each node before it uses the node, so only nodes with a marker can have granted a
/// lease. A node without a marker is `Unused` if its server's history shows that it never had one, and `Unmarked` if it
/// may have lost one.
///
/// The third node has restarted. It votes at once only if it has no marker and the other two nodes, a quorum, are
/// `Unused`: then no lease has ever existed that it could have forgotten. The readings must be less than a second
/// (`SPARE`) apart, because they go stale. In a longer gap, another client could have got a lease from one of those two
/// nodes and the third, which then lost it in the restart.
#[test]
fn node_restarted_before_first_use_votes_only_if_a_quorum_is_seen_unused() {
    use FirstSight::{Marked, Unmarked, Unused};
    let votes = |sights: [FirstSight; 3], third_at| {
        let mut roster = roster(RestartGuard::Auto);
        let readings = [reading("a", 0), reading("b", 0), restarted("c", 1, 2)];
        for (node, (reading, first_sight)) in readings.into_iter().zip(sights).enumerate() {
            let now = at(if node == 2 { third_at } else { 0 });
            roster.read(
                node,
                NodeIdentity {
                    first_sight,
                    ..reading
                },
                now,
            );
        }
        counted(&mut roster, at(third_at)).contains(&2)
    };
    assert!(votes([Unused, Unused, Unmarked], 0));
    assert!(!votes([Unused, Unused, Unmarked], 1));
    assert!(!votes([Unused, Unmarked, Unmarked], 0));
    assert!(!votes([Unused, Unused, Marked], 0));
}

/// The client last had a lease from the old server at 1000 s, and meets the new one `absence` seconds later.
#[test]
fn overlap_with_a_replaced_server_is_deducted() {
    for (absence, age, wait) in [(50, 50, 12), (50, 61, 22), (0, 10, 62), (100, 200, 62)] {
        let mut roster = settled(RestartGuard::Auto);
        roster.heard(2, at(1000));
        roster.used(2);
        let now = 1000 + absence;
        roster.heard(2, at(now));
        roster.read(2, reading("d", age), at(now));
        assert_eq!(roster.counts_from(2), Some(at(now + wait)), "{age}");
    }
}

/// Two nodes lose their data, and a client that never knew them records them as a new set. This client saw one of them
/// before, and so knows that leases may be missing on both.
#[test]
fn founding_record_of_a_used_set_gives_no_votes() {
    let mut roster = roster(RestartGuard::Auto);
    roster.read(0, reading("a", 3600), at(0));
    for (node, id) in ["x", "y"].into_iter().enumerate() {
        let founders = vec!["x".into(), "y".into()];
        roster.read(
            node,
            NodeIdentity {
                founders,
                ..reading(id, 0)
            },
            at(10),
        );
    }
    assert_eq!(counted(&mut roster, at(10)), [0usize; 0]);
    assert_eq!(counted(&mut roster, at(72)), [0, 1]);
}

/// Without a marker, the next reading could not show that the node has lost data in between.
#[test]
fn unmarked_node_loses_its_vote_with_its_connection() {
    let mut roster = roster(RestartGuard::Auto);
    for (node, id) in ["a", "b", "c"].into_iter().enumerate() {
        roster.read(
            node,
            NodeIdentity {
                is_provisional: node == 0,
                ..reading(id, 0)
            },
            at(0),
        );
    }
    assert_eq!(counted(&mut roster, at(0)), [0, 1, 2]);
    let forgotten = [0, 1].map(|node| roster.forget_provisional(node, at(1)));
    assert_eq!(forgotten, [true, false]);
    assert_eq!(counted(&mut roster, at(1)), [1, 2]);
}

#[test]
fn founding_record_is_written_once() {
    let mut roster = roster(RestartGuard::Auto);
    for (node, id) in ["a", "b", "c"].into_iter().enumerate() {
        roster.read(node, reading(id, 0), at(0));
    }
    assert!(roster.take_record().unwrap().complete);
    assert_eq!(roster.take_record(), None);
}
