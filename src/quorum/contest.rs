//! What the refusals of a round reveal about the other contenders (P12).
//!
//! ```text
//!   refused(node, rival, left)* ─► standing(granted) ─► Held   a rival has a quorum: wait
//!                                                    └► Split  nobody has: the plurality keeps its
//!                                                              grants and asks again, the rest yield
//! ```

use std::time::Duration;

use smallvec::SmallVec;

use super::nodes::{NodeSet, Quorum};

/// Identifies a contender by the first four bytes of its owner token.
pub(crate) type ContenderId = u32;

/// How many times the contender with the most grants repeats its request to the nodes that refused it.
pub(crate) const MAX_RETRIES: u32 = 4;

/// How many times a single try repeats its request to the nodes that refused it. The round's time limit usually ends
/// the try first. This limit bounds the cost on a fast network when the rivals never roll back their keys, and it ends
/// the try when a test has stopped the clock.
const MAX_TRY_RETRIES: u32 = 512;

/// How the votes of a contended round are spread.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Contested {
    /// Another client has a quorum. Unless it extends its lease, a quorum of keys has expired after `free`.
    Held { free: Option<Duration> },
    /// No contender has a quorum, and `rivals` other contenders were seen. `first` is true if this client has the most
    /// nodes. A tie goes to the contender with the larger id.
    Split { rivals: u32, first: bool },
}

/// The refusals of one round.
#[derive(Clone, Debug)]
#[cfg_attr(test, derive(Hash))]
pub(crate) struct Contest {
    quorum: Quorum,
    me: ContenderId,
    refusals: SmallVec<[Option<Refusal>; 5]>,
}

#[derive(Clone, Copy, Debug)]
#[cfg_attr(test, derive(Hash))]
struct Refusal {
    contender: ContenderId,
    left: Option<Duration>,
}

impl Contest {
    /// A contest without any refusals yet.
    pub(crate) fn new(quorum: Quorum, me: ContenderId) -> Self {
        Contest {
            quorum,
            me,
            refusals: SmallVec::from_elem(None, quorum.nodes()),
        }
    }

    /// Records that `node` holds another contender's key, which expires after `left`.
    pub(crate) fn refused(&mut self, node: usize, contender: ContenderId, left: Option<Duration>) {
        if let Some(refusal) = self.refusals.get_mut(node) {
            *refusal = Some(Refusal { contender, left });
        }
    }

    /// The refusals of the nodes that have not granted the lock since.
    fn refusals_outside(&self, granted: NodeSet) -> SmallVec<[Refusal; 5]> {
        let others = self.quorum.all().minus(granted).iter();
        others.filter_map(|node| self.refusals[node]).collect()
    }

    /// Classifies the round from its refusals, given that the nodes in `granted` have this client's key.
    pub(crate) fn standing(&self, granted: NodeSet) -> Contested {
        let refusals = self.refusals_outside(granted);
        let mut ids: SmallVec<[_; 5]> = refusals.iter().map(|refusal| refusal.contender).collect();
        ids.sort_unstable();
        let by_rival = ids.chunk_by(ContenderId::eq);
        let rivals: SmallVec<[_; 5]> = by_rival.map(|same| (same.len(), same[0])).collect();
        let best = rivals.iter().copied().max().unwrap_or((0, 0));
        if best.0 >= self.quorum.needed() {
            let free = self.free(granted.len(), refusals.iter().map(|refusal| refusal.left));
            return Contested::Held { free };
        }
        Contested::Split {
            rivals: u32::try_from(rivals.len()).unwrap_or(u32::MAX),
            first: !granted.is_empty() && (granted.len(), self.me) > best,
        }
    }

    /// The time until the first of the rivals' keys expires.
    pub(crate) fn earliest_expiry(&self) -> Option<Duration> {
        self.refusals
            .iter()
            .flatten()
            .filter_map(|it| it.left)
            .min()
    }

    /// Whether a round that has failed `retries` times keeps its grants and repeats its request to the nodes that
    /// refused.
    ///
    /// After a split vote, the contender with the most nodes retries a few times (P12). The retries may end without a
    /// winner, which only delays a caller that can wait for another round. A single try has no next round, so it also
    /// retries while its id is larger than that of every rival it sees (P34). Ids never change during a round, so the
    /// try with the largest id yields only to a contender that has its keys on a quorum.
    ///
    /// That contender has not won yet if some of its nodes lack a vote. But its rivals cannot tell it from a holder,
    /// whose keys count there too, and so they all yield. It therefore retries whatever its id.
    pub(crate) fn persists(&self, granted: NodeSet, retries: u32, is_try: bool) -> bool {
        let Contested::Split { first, .. } = self.standing(granted) else {
            return false;
        };
        let rivals_yield = self.outranks_all(granted) || self.quorum.reached_by(granted);
        first && retries < MAX_RETRIES || is_try && rivals_yield && retries < MAX_TRY_RETRIES
    }

    /// Whether a try stops retrying in favour of a rival with a larger id. A rival that cannot reach all nodes may not
    /// see that this try has its keys on a quorum, and then never yields. So the try concedes while that rival still has
    /// time and retries left. `is_late` says that half of the round has passed.
    pub(crate) fn concedes(&self, granted: NodeSet, retries: u32, is_late: bool) -> bool {
        let has_waited = is_late && retries > 1 || retries >= MAX_TRY_RETRIES * 3 / 4;
        has_waited && !self.outranks_all(granted)
    }

    fn outranks_all(&self, granted: NodeSet) -> bool {
        let refusals = self.refusals_outside(granted);
        refusals.iter().all(|refusal| refusal.contender < self.me)
    }

    /// The time until this client could have a quorum, given that it has `ours` nodes already and that the rivals' keys
    /// expire after the times in `left`.
    fn free(&self, ours: usize, left: impl Iterator<Item = Option<Duration>>) -> Option<Duration> {
        let mut left: SmallVec<[Duration; 5]> = left.flatten().collect();
        left.sort_unstable();
        let missing = self.quorum.needed().saturating_sub(ours);
        left.get(missing.checked_sub(1)?).copied()
    }
}

#[cfg(test)]
mod tests {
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
        let mut contest = Contest::new(Quorum::of(5), ME);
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
        let mut contest = Contest::new(Quorum::of(3), ME);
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
                let mut contest = Contest::new(Quorum::of(5), me);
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
}
