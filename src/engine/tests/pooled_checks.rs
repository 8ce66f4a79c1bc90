//! A client that waits long for a pool on Redis skips the checks of its places, until there is a reason for one (P32).

use super::queue::{behind, first_rank, free, held, with_queue};
use super::*;
use crate::proto::Owner;
use crate::proto::queue::Peek;
use crate::proto::shared_settings::SharedSettings;

/// Adds the replies to peeks at a lock that expires after `left`.
fn peeked(left: Duration, node: impl Fn(usize, &Op) -> Reply) -> impl Fn(usize, &Op) -> Reply {
    move |index, op| match op.peek() {
        Some(Peek::Expiry) => Reply::Expires(left),
        Some(Peek::Presence) => Reply::PRESENT,
        None => node(index, op),
    }
}

/// Serves the engine for `seconds`, while the lock is held. Returns the seconds, from 1, at which a round was sent.
fn rounds_within(scene: &mut Scene, seconds: u32) -> Vec<u32> {
    let has_round = |_: &u32| {
        scene.after(ms(1000));
        first_rank(&scene.serve(peeked(ms(60_000), held))).is_some()
    };
    (1..=seconds).filter(has_round).collect()
}

/// A client that has been first in the queue of one of eight locks for 3 s. Its round at 4 s is the last for minutes,
/// and the checks that it skips are due at 8 s and each minute from then on.
fn pooled() -> (Scene, Outcome) {
    let mut scene = with_queue();
    scene.use_longest_delays();
    // Only Redis has shared settings, and the engine recognizes it by them.
    scene.engine.common.config.shared = Some(SharedSettings {
        id: String::new(),
        max_ttl: ms(60_000),
        drift_factor: 0.0,
        safe_delay: ms(5000),
        restart_delay: ms(5000),
        restart_guard: String::new(),
        fencing: true,
        plain_keys: false,
        nodes: Vec::new(),
    });
    let kind = AcquireKind::Any(Arc::new(Demand::new(1, 8, scene.now())));
    let spec = Spec::new("", b"job", false, Arc::new(terms()));
    let (_, outcome) = scene.enter_as(kind, spec, Wait::Forever);
    scene.run(ms(0), held);
    assert_eq!(rounds_within(&mut scene, 3), [2]);
    (scene, outcome)
}

fn reconnect(scene: &mut Scene, node: usize) {
    scene.event(node, Event::Disconnected(refused()));
    scene.event(node, Event::Ready(identity(node).into()));
}

#[test]
fn checks_are_skipped_while_all_nodes_have_the_place() {
    let (mut scene, _outcome) = pooled();
    assert_eq!(rounds_within(&mut scene, 90), [1]);
}

#[test]
fn place_is_checked_if_a_node_missed_the_round() {
    let (mut scene, _outcome) = pooled();
    scene.event(2, Event::Silent);
    assert_eq!(rounds_within(&mut scene, 1), [1]);
    scene.event(2, Event::Responsive);
    assert_eq!(rounds_within(&mut scene, 10), [4]);
}

/// An immediate check would make every waiter send a round for each of its locks whenever a node reconnects.
#[test]
fn place_is_checked_on_schedule_after_a_reconnect() {
    for (reconnect_at, check_at) in [(5, 8), (20, 68)] {
        let (mut scene, _outcome) = pooled();
        rounds_within(&mut scene, reconnect_at - 3);
        reconnect(&mut scene, 2);
        let delay = check_at - reconnect_at;
        assert_eq!(rounds_within(&mut scene, delay), [delay]);
    }
}

#[test]
fn first_client_takes_the_lock_at_its_expiry() {
    let (mut scene, mut outcome) = pooled();
    for left in [3500, 2500, 1500, 500].map(ms) {
        scene.after(ms(1000));
        scene.serve(peeked(left, behind(Owner::Holder(9), left)));
    }
    scene.after(ms(501));
    scene.serve(free);
    assert!(outcome.try_recv().unwrap().is_ok());
}

/// The first peek would come a second after the round.
#[test]
fn key_that_expires_before_the_first_peek_is_not_slept_through() {
    for (owner, clients_ahead) in [(Owner::Holder(9), 0), (Owner::Reservation, 1)] {
        let (mut scene, mut outcome) = pooled();
        scene.after(ms(1000));
        scene.serve(|node, op| {
            let mut reply = behind(owner, ms(100))(node, op);
            if let Reply::Queued { ahead, .. } = &mut reply {
                *ahead = clients_ahead;
            }
            reply
        });
        scene.after(ms(110));
        scene.serve(free);
        assert!(outcome.try_recv().unwrap().is_ok(), "{owner:?}");
    }
}
