//! A ticket's renewal is answered in time, whatever the nodes and their clocks do (P40).

use super::*;

fn renew(scene: &mut Scene) -> oneshot::Receiver<Result<Instant, AcquireError>> {
    let (reply, renewed) = oneshot::channel();
    scene.handle.send(Command::Renew(Box::new(Renew {
        spec: Spec::new("", b"job", false, Arc::new(terms())),
        secret: secret(77).unwrap(),
        reply,
    })));
    scene.step();
    renewed
}

/// The first node renews its key, and the second one's clock then shows `gain`. Returns the unanswered requests.
fn gain_after_one_reply(scene: &mut Scene, gain: Duration) -> Vec<(usize, Request)> {
    let mut round = scene.requests();
    let unanswered = round.split_off(1);
    scene.answer(&round, took);
    let (sent, time) = (scene.now(), Duration::from_secs(1_000) + gain);
    scene.event(1, Event::Time { sent, time });
    unanswered
}

#[test]
fn renewal_fails_at_once_if_all_nodes_are_down() {
    let mut scene = Scene::new();
    (0..3).for_each(|node| scene.event(node, Event::Down(refused())));
    let error = renew(&mut scene).try_recv().unwrap().unwrap_err();
    assert!(matches!(error, AcquireError::Unavailable(_)), "{error}");
}

#[test]
fn renewal_still_times_out_after_a_small_clock_gain() {
    let mut scene = Scene::new();
    let mut renewed = renew(&mut scene);
    gain_after_one_reply(&mut scene, ms(30));
    scene.after(ms(49));
    assert!(renewed.try_recv().is_err(), "no answer yet");
    scene.after(ms(1));
    let error = renewed.try_recv().unwrap().unwrap_err();
    assert!(matches!(error, AcquireError::Unavailable(_)), "{error}");
}

/// The gain may be a pause of this process, which has aged the key that the first node renewed (P5).
#[test]
fn large_clock_gain_repeats_a_renewal() {
    let mut scene = Scene::new();
    let mut renewed = renew(&mut scene);
    let stale = gain_after_one_reply(&mut scene, ms(600));
    scene.answer(&stale, took);
    assert!(renewed.try_recv().is_err(), "stale replies do not count");
    assert_eq!(kinds(&scene.serve(took)), "EEE");
    let deadline = renewed.try_recv().unwrap().unwrap();
    assert_eq!(deadline.since(scene.now()), ms(1000));
}
