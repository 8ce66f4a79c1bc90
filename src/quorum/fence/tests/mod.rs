use super::*;

mod model;

const REACH: u64 = 30 * SECOND;

/// A fence over three nodes that have given these replies to the proposal 1280.
fn fence(answers: &[Option<u64>]) -> Fence {
    let mut fence = Fence::new(Quorum::of(3), 1280, REACH);
    for (node, answer) in answers.iter().enumerate() {
        fence.granted(node, *answer);
    }
    fence
}

fn set(nodes: &[usize]) -> NodeSet {
    let mut set = NodeSet::EMPTY;
    nodes.iter().for_each(|&node| set.insert(node));
    set
}

fn decide(fence: &mut Fence, awaited: &[usize]) -> Agreement {
    fence.decide(set(&[0, 1, 2]), set(awaited))
}

#[test]
fn proposed_fencing_token_is_accepted_once_a_quorum_stores_it() {
    let mut fence = fence(&[Some(1280), Some(1280)]);
    assert_eq!(decide(&mut fence, &[2]), Agreement::Token(1280));
}

#[test]
fn fencing_counter_above_the_proposed_token_forces_a_higher_token() {
    let mut fence = fence(&[Some(1280), None]);
    let raise = Agreement::Raise {
        to: 1280,
        past: true,
        nodes: set(&[1]),
    };
    assert_eq!(decide(&mut fence, &[2]), raise);
    assert_eq!(decide(&mut fence, &[2]), Agreement::Open, "asked once");
    assert_eq!(fence.raising(), set(&[1]));
    fence.raised(1, Some(2560));
    // The value of node 1 becomes the token once node 0 stores it too.
    let raise = Agreement::Raise {
        to: 2560,
        past: false,
        nodes: set(&[0]),
    };
    assert_eq!(decide(&mut fence, &[2]), raise);
    fence.raised(0, Some(2560));
    assert_eq!(decide(&mut fence, &[2]), Agreement::Token(2560));
}

#[test]
fn late_grant_decides_the_token_while_a_fencing_counter_update_is_pending() {
    let mut fence = fence(&[Some(1280), None]);
    decide(&mut fence, &[2]);
    fence.granted(2, Some(1280));
    assert_eq!(decide(&mut fence, &[]), Agreement::Token(1280));
}

#[test]
fn node_that_lost_the_lock_key_cannot_confirm_the_fencing_token() {
    let mut fence = fence(&[Some(1280), None, None]);
    decide(&mut fence, &[]);
    fence.raised(1, None);
    assert_eq!(decide(&mut fence, &[]), Agreement::Open);
    fence.raised(2, None);
    assert_eq!(decide(&mut fence, &[]), Agreement::Impossible);
}

#[test]
fn grant_from_a_non_voting_node_cannot_confirm_the_fencing_token() {
    let mut fence = fence(&[Some(1280), Some(1280)]);
    assert_eq!(fence.decide(set(&[0, 2]), set(&[1, 2])), Agreement::Open);
    assert_eq!(fence.decide(set(&[0, 2]), set(&[])), Agreement::Impossible);
}

#[test]
fn fencing_counter_far_ahead_on_one_node_is_not_copied_to_the_others() {
    let far = 1280 + 2 * REACH;
    let mut fence = fence(&[Some(1280), Some(far)]);
    assert_eq!(decide(&mut fence, &[2]), Agreement::Open);
    fence.granted(2, Some(1280));
    assert_eq!(decide(&mut fence, &[]), Agreement::Token(1280));
}

#[test]
fn unanswered_fencing_counter_update_on_one_node_does_not_fail_acquire() {
    let mut fence = fence(&[Some(1280), None, Some(1280)]);
    decide(&mut fence, &[]);
    fence.unraised(1);
    assert_eq!(decide(&mut fence, &[]), Agreement::Token(1280));
}
