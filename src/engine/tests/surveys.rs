//! Which surveys reach the nodes (P22).

use super::*;

fn survey(scene: &Scene) -> oneshot::Receiver<Vec<bool>> {
    let (reply, taken) = oneshot::channel();
    let keys = vec![Arc::from(&b"{job}"[..])];
    scene.handle.send(Command::Survey(Survey { keys, reply }));
    taken
}

#[test]
fn cancelled_survey_reads_nothing() {
    let mut scene = Scene::new();
    drop(survey(&scene));
    scene.step();
    assert_eq!(kinds(&scene.requests()), "");
}

#[test]
fn survey_reads_only_if_a_quorum_can_answer() {
    let mut scene = Scene::new();
    for (down, reads, answer) in [(0, "KK", None), (1, "", Some(vec![false]))] {
        scene.event(down, Event::Down(refused()));
        let mut taken = survey(&scene);
        scene.step();
        assert_eq!(kinds(&scene.requests()), reads);
        assert_eq!(taken.try_recv().ok(), answer);
    }
}
