//! Tests of how a round's refusals are classified.

use super::*;
use crate::quorum::tests::ms;

const ME: ContenderId = 50;

fn set(nodes: &[usize]) -> NodeSet {
    let mut set = NodeSet::EMPTY;
    nodes.iter().for_each(|&node| set.insert(node));
    set
}

/// The result for contender `ME` on five nodes, with its keys on `ours` and rivals' keys on `others`.
fn standing(ours: &[usize], others: &[(usize, ContenderId)]) -> Contested {
    let mut contest = Contest::new(Quorum::of(5), ME, false);
    for &(node, contender) in others {
        contest.refused(node, contender, Some(ms(100 * node as u64)));
    }
    contest.standing(set(ours))
}

#[test]
fn held_lock_is_free_once_a_quorum_of_keys_expires() {
    let all = [(0, 7), (1, 7), (2, 7), (3, 7), (4, 7)];
    assert_eq!(
        standing(&[], &all),
        Contested::Held {
            free: Some(ms(200))
        }
    );
    // Two nodes are ours already, so the first rival key that expires completes a quorum.
    let free = Some(ms(200));
    assert_eq!(standing(&[0, 1], &all[2..]), Contested::Held { free });
    // Two nodes have not replied, so they cannot be assumed to be free.
    let free = Some(ms(300));
    assert_eq!(standing(&[], &all[1..4]), Contested::Held { free });
}

#[test]
fn held_lock_has_no_expiry_if_a_needed_key_ttl_is_unknown() {
    let mut contest = Contest::new(Quorum::of(3), ME, false);
    contest.refused(0, 7, None);
    contest.refused(1, 7, Some(ms(5)));
    assert_eq!(
        contest.standing(NodeSet::EMPTY),
        Contested::Held { free: None }
    );
}

#[test]
fn client_with_most_grants_leads_a_split_vote_and_larger_id_breaks_ties() {
    let split = |rivals, first| Contested::Split { rivals, first };
    assert_eq!(standing(&[0, 1], &[(2, 7), (3, 8), (4, 9)]), split(3, true));
    assert_eq!(standing(&[0, 1], &[(2, 7), (3, 7), (4, 9)]), split(2, true));
    assert_eq!(
        standing(&[0, 1], &[(2, 70), (3, 70), (4, 9)]),
        split(2, false)
    );
    assert_eq!(standing(&[0], &[(2, 7), (3, 7), (4, 9)]), split(2, false));
    assert_eq!(standing(&[], &[(2, 7), (3, 8)]), split(2, false));
    // If two contenders tie and have the same id, neither counts as first, so that they do not both keep their
    // grants.
    assert_eq!(standing(&[0, 1], &[(2, ME), (3, ME)]), split(1, false));
}

#[test]
fn every_split_vote_has_exactly_one_leading_contender() {
    // Enumerate every way to divide five nodes among three contenders, and skip those in which a contender has a
    // quorum.
    for code in 0..3u32.pow(5) {
        let owner = |node: u32| code / 3u32.pow(node) % 3;
        let nodes = |of: u32| (0..5).filter(|&node| owner(node) == of).count();
        if (0..3).any(|of| nodes(of) >= 3) {
            continue;
        }
        let first = (0..3).filter(|&me| {
            let mut contest = Contest::new(Quorum::of(5), me, false);
            let mut ours = NodeSet::EMPTY;
            for node in 0..5 {
                match owner(node) {
                    of if of == me => ours.insert(node as usize),
                    of => contest.refused(node as usize, of, None),
                }
            }
            matches!(contest.standing(ours), Contested::Split { first: true, .. })
        });
        assert_eq!(first.count(), 1, "{code}");
    }
}

#[test]
fn later_grant_overrides_earlier_refusal() {
    let split = Contested::Split {
        rivals: 1,
        first: true,
    };
    assert_eq!(standing(&[0, 1], &[(0, 7), (1, 7), (2, 7)]), split);
}
