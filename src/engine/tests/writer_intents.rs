//! A writer that leaves stops blocking other clients' readers (P20).

use super::*;

fn shared(node: usize, op: &Op) -> Reply {
    queue::behind(crate::proto::Owner::Readers, ms(700))(node, op)
}

#[test]
fn intent_ends_even_if_the_next_readers_round_must_wait() {
    let mut scene = Scene::new();
    let (writer, _outcome) = scene.acquire_on(terms(), Wait::Forever);
    assert!(kinds(&scene.run(ms(100), shared)).contains("WWW"));
    let _reader = scene.enter_for("job", true, terms(), Wait::Forever, None);
    scene.hold_rounds_back();
    scene.handle.send(Command::Cancel(writer));
    scene.step();
    assert_eq!(kinds(&scene.requests()), "VVV");
}

/// After a split vote the writer neither subscribes nor queues, so only its intent needs the waiting state.
#[test]
fn intent_from_a_split_vote_ends_with_its_writer() {
    let mut scene = Scene::new();
    scene.use_longest_delays();
    let (writer, _outcome) = scene.acquire_on(terms(), Wait::Forever);
    let requests = scene.serve(|node, op| match node {
        0 => shared(node, op),
        _ => split_vote(node, op),
    });
    assert!(kinds(&requests).ends_with("WWW"), "{}", kinds(&requests));
    scene.handle.send(Command::Cancel(writer));
    scene.step();
    assert_eq!(kinds(&scene.requests()), "VVV");
}
