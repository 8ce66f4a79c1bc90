//! For how long another client's list of nodes can veto a grant (P42).

use super::*;
use crate::proto::shared_settings::Entry;

/// A record whose only entry was stored `age` ago, for nine seconds.
pub(super) fn record(id: &str, nodes: &str, age: Duration) -> Vec<Entry> {
    let line = format!("{id} 0 0 9000 1 60000 1e-2 5000 5000 off true false {nodes}");
    Entry::decode_all(line.as_bytes(), age)
}

pub(super) fn old_list(age: Duration) -> Vec<Entry> {
    record("old", "a= b= c=", age)
}

/// Tries a lock and releases it. The first three nodes have these `entries`, and the `occupied` one has another key.
fn try_lock(
    scene: &mut Scene,
    entries: &[Entry],
    occupied: Option<usize>,
) -> Result<(), AcquireError> {
    let reply = |node, op: &Op| match op {
        Op::Admin(_) => {
            let entries = if node < 3 { entries } else { &[] };
            Reply::Admin(Box::new(Ok(AdminReply::Settings(entries.to_vec()))))
        }
        _ if occupied == Some(node) => held_for(ms(60_000))(node, op),
        _ => took(node, op),
    };
    let mut outcome = scene.acquire(Wait::For(ms(0)));
    scene.run(ms(200), reply);
    let outcome = outcome.try_recv().expect("an answer").map(drop);
    scene.run(ms(0), reply);
    outcome
}

/// A client of five nodes reads the list of the first three, and loses the first. When that entry has expired, it reads
/// the `later` records. Returns the result of a try that only the second node refuses.
fn try_after_the_expiry(later: &[Entry]) -> Result<(), AcquireError> {
    let ours = record("ours", "a= b= c= d= e=", ms(0));
    let mut scene = Scene::connected_with(|config| {
        config.names = ["a", "b", "c", "d", "e"].map(Arc::from).into();
        config.shared = Some(ours[0].settings().clone());
    });
    try_lock(&mut scene, &old_list(ms(0)), None).unwrap();
    scene.event(0, Event::Down(refused()));
    scene.after(ms(10_000));
    try_lock(&mut scene, later, None).unwrap();
    try_lock(&mut scene, later, Some(1))
}

#[test]
fn expired_list_vetoes_no_grant() {
    try_after_the_expiry(&[]).unwrap();
}

/// The entry on the lost node was younger when it was read, and must not pass for the latest one. A client of the old
/// list may hold the lock on the first two nodes.
#[test]
fn lost_nodes_record_does_not_hide_a_renewed_list() {
    let error = try_after_the_expiry(&old_list(ms(1000))).unwrap_err();
    assert!(matches!(error, AcquireError::Contended(_)), "{error}");
}
