//! Notifications on a lock's own channel (P12, P36).

use super::*;

/// The lock was taken again on the first node, so the second node's release is that of a minority.
#[test]
fn release_that_a_refusal_supersedes_does_not_count() {
    let mut scene = Scene::new();
    let _outcome = scene.acquire(Wait::Forever);
    scene.wait_for_the_holder();
    scene.after(ms(1500));
    scene.notify(&[0], Notification::Released);
    assert!(kinds(&scene.serve(held_for(ms(1500)))).starts_with("GGG"));
    let reactions = [1, 0].map(|node| {
        scene.notify(&[node], Notification::Released);
        scene.after(ms(10));
        kinds(&scene.requests())
    });
    assert_eq!(reactions, ["", "GGG"]);
}

#[test]
fn crowd_spreads_its_tries_after_a_release() {
    for (listeners, is_prompt) in [(1, true), (50, false)] {
        let mut scene = Scene::new();
        let _outcome = scene.acquire(Wait::Forever);
        scene.wait_for_the_holder();
        scene.use_longest_delays();
        scene.notify(&[0, 1], Notification::Crowd { listeners });
        scene.notify(&[0, 1], Notification::Released);
        scene.after(ms(5));
        assert_eq!(kinds(&scene.requests()) == "GGG", is_prompt, "{listeners}");
    }
}

/// The news of the winner comes through a watcher's subscription, which may end before the winner releases.
#[test]
fn loser_of_a_split_vote_subscribes_for_the_winners_release() {
    let mut scene = Scene::new();
    let signal = Signal::new(Arc::from(&b"{job}"[..]));
    scene.handle.send(Command::Watch(signal));
    scene.run(ms(0), took);
    scene.crowd();
    scene.use_longest_delays();
    let _outcome = scene.acquire(Wait::Forever);
    scene.after(ms(10));
    assert_eq!(kinds(&scene.serve(split_vote)), "GGGL");
    let (contender, left) = (u32::MAX, ms(700));
    scene.notify(&[0, 1], Notification::Taken { contender, left });
    assert_eq!(kinds(&scene.requests()), "SSS");
}

/// A watcher that counted on subscriptions which have ended would stop polling before the nodes can notify it.
#[test]
fn new_watcher_inherits_no_ended_subscription() {
    let mut scene = Scene::new();
    for _ in 0..2 {
        let signal = Signal::new(Arc::from(&b"{job}"[..]));
        scene.handle.send(Command::Watch(Arc::clone(&signal)));
        scene.step();
        assert_eq!(signal.subscriptions(), 0);
        scene.serve(took);
        assert_eq!(signal.subscriptions(), 3);
        scene.handle.send(Command::Unwatch(signal));
        scene.run(ms(0), took);
    }
}
