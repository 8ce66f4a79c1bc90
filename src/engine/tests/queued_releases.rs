//! A read lets the releases that wait for capacity go first (P2).

use super::*;

/// Releases `count` tickets and then surveys a lock, all in one step. Returns the first node's requests.
fn survey_after_releases(count: usize) -> String {
    let mut scene = Scene::new();
    let key = |number: usize| Arc::from(format!("{{{number}}}").as_bytes());
    for number in 0..count {
        scene.handle.send(Command::ReleaseTicket {
            key: key(number),
            owner: OwnerToken::new([77; 20]),
            ttl: ms(1000),
            reply: oneshot::channel().0,
        });
    }
    let (reply, _taken) = oneshot::channel();
    let keys = vec![key(count - 1)];
    scene.handle.send(Command::Survey(Survey { keys, reply }));
    scene.step();
    let mut requests = scene.requests();
    requests.retain(|(node, _)| *node == 0);
    kinds(&requests)
}

/// These are more releases than the window admits. A survey that passed them would find the client's own permits taken.
#[test]
fn survey_follows_the_queued_releases() {
    assert_eq!(survey_after_releases(200), "L".repeat(200) + "K");
}

/// An unlimited burst would delay the extensions behind it. The largest window for nearby nodes has 1,024 jobs.
#[test]
fn survey_flushes_at_most_the_largest_window() {
    assert_eq!(survey_after_releases(1500), "L".repeat(1024) + "K");
}
