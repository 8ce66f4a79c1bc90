//! A held lock becomes a part of a set (P16, P17).

use super::*;
use crate::quorum::BLOCK;

/// Joins a set whose token is so much larger than the lock's own.
fn join(scene: &mut Scene, won: Acquired, more: u64) -> oneshot::Receiver<Claim> {
    let token = FencingToken::from_u64(u64::from(won.claim.token) + more);
    let spec = won.claim.hold.spec().clone();
    let joined = won.claim.join(spec, token);
    scene.turn();
    joined
}

#[test]
fn a_larger_token_is_shown_when_a_quorum_of_registers_has_it() {
    let mut scene = Scene::new();
    let won = scene.held();
    let last = u64::from(won.claim.token) + BLOCK - 1;
    let mut joined = join(&mut scene, won, BLOCK + 3);
    let raises = scene.requests();
    assert_eq!(kinds(&raises), "RRR");
    for (_, raise) in &raises {
        let to = last + BLOCK;
        assert!(matches!(raise.op, Op::Raise { to: it, past: false, .. } if it == to));
    }
    scene.answer(&raises[..1], took);
    // There the key is somebody else's, and so is what is done to the register.
    scene.answer(&raises[1..2], |_, _| Reply::Raised(None));
    assert!(joined.try_recv().is_err(), "one is none");
    scene.answer(&raises[2..], took);
    let claim = joined.try_recv().expect("a claim");
    assert_eq!(u64::from(claim.token), last + 4);
    // Who has it next in this client goes on from there.
    let mut next = scene.acquire(Wait::Forever);
    drop(claim);
    scene.turn();
    let next = next.try_recv().unwrap().unwrap();
    assert_eq!(u64::from(next.claim.token), last + 5);
    assert_eq!(kinds(&scene.requests()), "");
}

#[test]
fn a_token_of_its_own_block_needs_no_request() {
    let mut scene = Scene::new();
    let won = scene.held();
    let token = u64::from(won.claim.token);
    let claim = join(&mut scene, won, 5).try_recv().expect("a claim");
    assert_eq!(u64::from(claim.token), token + 5);
    assert_eq!(kinds(&scene.requests()), "");
}

#[test]
fn without_a_quorum_for_the_token_the_lock_is_released() {
    let mut scene = Scene::new();
    let won = scene.held();
    let mut joined = join(&mut scene, won, BLOCK);
    let raises = scene.requests();
    scene.answer(&raises[1..], |_, _| Reply::Raised(None));
    assert_eq!(
        joined.try_recv().err(),
        Some(oneshot::error::TryRecvError::Closed)
    );
    assert_eq!(kinds(&scene.requests()), "LLL");
}

#[test]
fn a_caller_who_is_gone_by_then_leaves_nothing() {
    let mut scene = Scene::new();
    let won = scene.held();
    drop(join(&mut scene, won, BLOCK));
    let raises = scene.requests();
    scene.answer(&raises, took);
    scene.turn();
    assert_eq!(kinds(&scene.requests()), "LLL");
}

#[test]
fn a_lock_that_runs_out_meanwhile_joins_nothing() {
    let mut scene = Scene::new();
    let won = scene.held();
    let mut joined = join(&mut scene, won, BLOCK);
    scene.requests();
    scene.after(ms(1_000));
    assert_eq!(
        joined.try_recv().err(),
        Some(oneshot::error::TryRecvError::Closed)
    );
}

/// A register so far ahead would not outlive a loss of the node's data (P9).
#[test]
fn a_token_far_ahead_of_the_nodes_time_is_not_taken() {
    let mut scene = Scene::new();
    let won = scene.held();
    let mut joined = join(&mut scene, won, 31 * crate::quorum::SECOND);
    assert_eq!(
        joined.try_recv().err(),
        Some(oneshot::error::TryRecvError::Closed)
    );
    assert_eq!(kinds(&scene.requests()), "LLL");
}
