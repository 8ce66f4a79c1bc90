//! Each test sets a scene, feeds events by hand, and looks at the requests that follow.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};

use super::*;
use crate::clock::ManualClock;
use crate::error::{AcquireError, Loss, ReleaseError};
use crate::proto::{AdminOp, AdminReply, Fault, FaultKind, NodeIdentity, Notification};
use crate::quorum::{Cohort, Drift, Jitter, RestartGuard, Retry, Timing, Wait};

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Three nodes, a TTL of a second and no drift. Time passes as the test says.
struct Scene {
    engine: Engine,
    clock: ManualClock,
    handle: Handle,
    commands: mpsc::UnboundedReceiver<Command>,
}

mod chance;
mod join;
mod narrow;
mod shared;

type Outcome = oneshot::Receiver<Result<Box<Acquired>, AcquireError>>;

fn terms() -> Terms {
    let drift = Drift::new(0.0, ms(0)).expect("no drift");
    Terms {
        timing: Timing::new(ms(1000), drift, ms(50), ms(0)).expect("a second"),
        retry: Retry {
            delay: ms(20),
            max_delay: ms(20),
            jitter: Jitter::None,
            attempts: None,
        },
        extend_every: Some(ms(300)),
        max_hold: None,
        cohort: Cohort {
            max_handoffs: 4,
            max_time: ms(200),
        },
    }
}

impl Scene {
    /// Nodes that are connected and have their votes.
    fn new() -> Self {
        let mut scene = Scene::unconnected();
        (0..3).for_each(|node| scene.connect(node));
        scene
    }

    fn unconnected() -> Self {
        let clock = ManualClock::new(Instant::from_nanos(1_000_000_000));
        let rules = EngineConfig {
            names: ["a", "b", "c"].map(Arc::from).into(),
            guard: RestartGuard::Off,
            restart_delay: ms(5000),
            drift: Drift::new(0.0, ms(0)).expect("no drift"),
            fencing: true,
            max_ttl: ms(60_000),
            node_timeout: ms(50),
            patience: ms(2000),
        };
        let mut last = 0;
        let random = Random {
            owner: Box::new(move || {
                last += 1;
                Some(OwnerToken::new([last; 20]))
            }),
            jitter: Box::new(|| 0),
        };
        let (sender, commands) = mpsc::unbounded_channel();
        Scene {
            engine: Engine::new(rules, Clock::Manual(clock.clone()), random),
            clock,
            handle: Handle::new(sender, None),
            commands,
        }
    }

    fn now(&self) -> Instant {
        self.clock.now()
    }

    fn connect(&mut self, node: usize) {
        let identity = NodeIdentity {
            run_id: Some(format!("server {node}").into()),
            since: ms(1),
            data_age: ms(1_000_000),
            founded: ms(1_000_000),
            ..NodeIdentity::default()
        };
        let sent = self.now();
        let time = Duration::from_secs(1_000);
        self.event(node, Event::Time { sent, time });
        self.event(node, Event::Ready(identity));
    }

    fn event(&mut self, node: usize, event: Event) {
        let now = self.now();
        self.engine.event(node, event, now);
        self.engine.begin(now);
    }

    fn after(&mut self, span: Duration) {
        self.clock.set(self.now().after(span));
        self.turn();
    }

    /// What callers have sent meanwhile, and what is due.
    fn turn(&mut self) {
        let now = self.now();
        while let Ok(command) = self.commands.try_recv() {
            self.engine.command(command, now);
        }
        self.engine.handle_timeout(now);
        self.engine.begin(now);
    }

    fn acquire(&mut self, wait: Wait) -> Outcome {
        self.acquire_on(terms(), wait).1
    }

    fn acquire_on(&mut self, terms: Terms, wait: Wait) -> (WaiterId, Outcome) {
        let caller = self.enter(terms, wait, None);
        self.turn();
        caller
    }

    /// A caller has put a command into the queue, where it waits for the next turn.
    fn enter(&mut self, terms: Terms, wait: Wait, adopts: Option<Secret>) -> (WaiterId, Outcome) {
        self.enter_for("job", false, terms, wait, adopts)
    }

    fn enter_for(
        &mut self,
        name: &str,
        shared: bool,
        terms: Terms,
        wait: Wait,
        adopts: Option<Secret>,
    ) -> (WaiterId, Outcome) {
        let (reply, outcome) = oneshot::channel();
        let id = self.handle.new_waiter();
        let acquire = Acquire {
            id,
            spec: Spec::new("", name.as_bytes(), shared, Arc::new(terms)),
            wait,
            kind: adopts.map_or(AcquireKind::Single, |secret| {
                AcquireKind::Adopt(secret.into())
            }),
            handle: self.handle.downgrade(),
            reply,
        };
        assert!(self.handle.send(Command::Acquire(acquire)));
        (id, outcome)
    }

    /// The requests since the last look.
    fn requests(&mut self) -> Vec<(usize, Request)> {
        std::iter::from_fn(|| self.engine.poll_request()).collect()
    }

    /// Answers these requests, each by what `reply` says.
    fn answer(&mut self, requests: &[(usize, Request)], reply: impl Fn(usize, &Op) -> Reply) {
        for (node, Request { id, op }) in requests {
            let (id, reply) = (*id, reply(*node, op));
            self.event(*node, Event::Reply { id, reply });
        }
    }

    /// A lock that all nodes have granted.
    fn held(&mut self) -> Acquired {
        let mut outcome = self.acquire(Wait::Forever);
        let requests = self.requests();
        assert_eq!(requests.len(), 3);
        self.answer(&requests, took);
        *outcome.try_recv().expect("an answer").expect("the lock")
    }
}

/// The node sets the key and takes the proposal.
fn took(_: usize, op: &Op) -> Reply {
    match op {
        Op::Grant { proposal, .. } => Reply::Granted { stored: *proposal },
        Op::Extend { .. } => Reply::Renewed,
        Op::Release { .. } => Reply::Released {
            deleted: true,
            listeners: 0,
        },
        Op::Raise { to, .. } => Reply::Raised(Some(*to)),
        _ => Reply::Done,
    }
}

/// Somebody has the key for so long, and every node says so at once, also to plain commands.
fn held_for(left: Duration) -> impl Fn(usize, &Op) -> Reply {
    move |node, op| match op {
        Op::Grant { .. } => Reply::Held {
            contender: Some(9),
            left: Some(left),
        },
        other => took(node, other),
    }
}

fn held_by_another(_: usize, op: &Op) -> Reply {
    match op {
        Op::Grant { wanted: true, .. } => Reply::Held {
            contender: Some(9),
            left: Some(ms(700)),
        },
        Op::Grant { .. } => Reply::Held {
            contender: None,
            left: None,
        },
        other => took(0, other),
    }
}

fn kinds(requests: &[(usize, Request)]) -> String {
    let kind = |op: &Op| match op {
        Op::Grant { .. } => 'G',
        Op::Raise { .. } => 'R',
        Op::Extend { .. } => 'E',
        Op::Release { .. } => 'L',
        Op::Subscribe { .. } => 'S',
        Op::Unsubscribe { .. } => 'U',
        Op::Admin(_) => 'Q',
        Op::SetWriterIntent { .. } => 'W',
        Op::ClearWriterIntent { .. } => 'V',
        Op::RecordFounders { .. } => 'F',
    };
    requests.iter().map(|(_, it)| kind(&it.op)).collect()
}

#[test]
fn two_of_three_grants_are_the_lock_and_its_token_is_the_proposal() {
    let mut scene = Scene::new();
    let mut outcome = scene.acquire(Wait::Forever);
    let requests = scene.requests();
    assert_eq!(kinds(&requests), "GGG");
    scene.answer(&requests[..1], took);
    assert!(outcome.try_recv().is_err(), "one is none");
    scene.answer(&requests[2..], took);
    let won = outcome.try_recv().unwrap().unwrap();
    assert!(won.claim.hold.valid_until().is_some());
    assert_eq!((won.rounds, won.votes), (1, 2));
    let Op::Grant {
        proposal: Some(proposal),
        ..
    } = requests[0].1.op
    else {
        panic!("{requests:?}");
    };
    assert_eq!(
        u64::from(won.claim.token),
        proposal - 127,
        "the first of its block"
    );
}

#[test]
fn a_node_that_grants_nothing_is_down_although_it_answers_an_operator() {
    let mut scene = Scene::new();
    let _outcome = scene.acquire(Wait::For(ms(0)));
    let grants = scene.requests();
    let full = |_: usize, _: &Op| Reply::Failed(FaultKind::OutOfMemory.into());
    scene.answer(&grants[..1], full);
    let (reply, mut values) = oneshot::channel();
    let admin_op = AdminOp::Time;
    scene.handle.send(Command::Query {
        node: 0,
        admin_op,
        reply,
    });
    scene.turn();
    let query = scene.requests();
    let time = || Reply::Admin(Box::new(Ok(AdminReply::Time(None))));
    scene.answer(&query, |_, _| time());
    assert_eq!(values.try_recv(), Ok(time()));
    let (reply, mut nodes) = oneshot::channel();
    scene.handle.send(Command::Nodes(reply));
    scene.turn();
    let nodes = nodes.try_recv().expect("an answer");
    let why = nodes[0].state().why().map(Fault::kind);
    assert_eq!(why, Some(FaultKind::OutOfMemory), "{nodes:?}");
}

/// P2: who has let go of a lock is not told that it is held.
#[test]
fn a_question_about_locks_follows_the_releases_before_it() {
    let mut scene = Scene::new();
    drop(scene.held());
    let (reply, _answer) = oneshot::channel();
    let admin_op = AdminOp::Read(vec![b"job".to_vec()]);
    scene.handle.send(Command::Query {
        node: 0,
        admin_op,
        reply,
    });
    scene.turn();
    assert_eq!(kinds(&scene.requests()), "LLLQ");
}

#[test]
fn a_dropped_claim_releases_the_lock_everywhere_and_nothing_is_left() {
    let mut scene = Scene::new();
    drop(scene.held());
    scene.turn();
    let releases = scene.requests();
    assert_eq!(kinds(&releases), "LLL");
    scene.answer(&releases, took);
    assert_eq!(scene.engine.locks.len(), 0);
    assert_eq!(scene.engine.releasing, 0);
    scene.after(ms(10_000));
    assert_eq!(scene.engine.next_timeout(), None);
}

#[test]
fn a_single_try_hears_who_is_in_the_way_and_takes_back_what_it_set() {
    let mut scene = Scene::new();
    let mut outcome = scene.acquire(Wait::For(ms(0)));
    let requests = scene.requests();
    scene.answer(&requests[..1], took);
    scene.answer(&requests[1..], held_by_another);
    // By plain commands nobody says who has it: the two are asked by a script.
    let again = scene.requests();
    assert_eq!(kinds(&again), "GG");
    scene.answer(&again, held_by_another);
    let error = outcome.try_recv().unwrap().err().unwrap();
    assert!(matches!(&error, AcquireError::Contended(_)), "{error}");
    let rollback = scene.requests();
    assert_eq!(kinds(&rollback), "L");
    assert_eq!(rollback[0].0, 0);
    scene.answer(&rollback, took);
    assert_eq!(scene.engine.locks.len(), 0);
}

#[test]
fn whoever_waits_listens_and_asks_when_the_lock_is_free() {
    let mut scene = Scene::new();
    let mut outcome = scene.acquire(Wait::Forever);
    let refuse = |scene: &mut Scene| {
        let requests = scene.requests();
        scene.answer(&requests, held_by_another);
        kinds(&requests)
    };
    assert_eq!(refuse(&mut scene), "GGG");
    assert_eq!(refuse(&mut scene), "GGG", "who is it?");
    // One has not said yet whether it set the key. All are to tell of the lock from now on, and are
    // asked once more in case it was freed meanwhile.
    assert_eq!(refuse(&mut scene), "LSSSGGG");
    let key: Arc<[u8]> = Arc::from(&b"{job}"[..]);
    (0..3).for_each(|node| scene.event(node, Event::Subscribed(Arc::clone(&key))));
    scene.after(ms(21));
    refuse(&mut scene);
    // What one has not answered is taken back; beyond that nothing is asked meanwhile.
    assert_eq!(kinds(&scene.requests()), "L");
    for node in 0..2 {
        let (key, notification) = (Arc::clone(&key), Notification::Released);
        scene.event(node, Event::Notification { key, notification });
    }
    scene.after(ms(0));
    let requests = scene.requests();
    assert_eq!(kinds(&requests), "GGG");
    scene.answer(&requests, took);
    assert!(outcome.try_recv().unwrap().is_ok());
}

#[test]
fn callers_whose_time_is_up_are_answered_without_asking_anybody() {
    let mut scene = Scene::new();
    let won = scene.held();
    let mut waiting: Vec<Outcome> = (0..1000)
        .map(|_| scene.acquire(Wait::For(ms(100))))
        .collect();
    scene.after(ms(100));
    for outcome in &mut waiting {
        let error = outcome.try_recv().unwrap().err().unwrap();
        assert!(
            matches!(&error, AcquireError::Contended(it) if it.is_held_here()),
            "{error}"
        );
    }
    assert_eq!(kinds(&scene.requests()), "");
    assert!(won.claim.hold.valid_until().is_some());
}

#[test]
fn the_next_caller_gets_the_lock_without_a_round_trip_and_a_larger_token() {
    let mut scene = Scene::new();
    let first = scene.held();
    let mut next = scene.acquire(Wait::Forever);
    let token = first.claim.token;
    drop(first);
    scene.turn();
    assert_eq!(kinds(&scene.requests()), "");
    let second = next.try_recv().unwrap().unwrap();
    assert!(second.claim.token > token);
    assert_eq!((second.rounds, second.votes), (0, 0));
}

#[test]
fn a_lease_is_extended_and_lost_at_its_end_when_no_quorum_answers() {
    let mut scene = Scene::new();
    let won = scene.held();
    scene.after(ms(300));
    let extensions = scene.requests();
    assert_eq!(kinds(&extensions), "EEE");
    scene.answer(&extensions, took);
    assert_eq!(won.claim.hold.remaining(), ms(999));
    scene.after(ms(300));
    let fault = || Reply::Failed(Fault::from(FaultKind::ConnectionLost));
    let extensions = scene.requests();
    scene.answer(&extensions, |_, _| fault());
    assert_eq!(
        won.claim.hold.remaining(),
        ms(699),
        "the old deadline stands"
    );
    // Tried again until then.
    scene.after(ms(20));
    assert_eq!(kinds(&scene.requests()), "EEE");
    scene.after(ms(679));
    assert_eq!(won.claim.hold.loss(), Some(Loss::Expired));
    assert_eq!(kinds(&scene.requests()), "LLL");
}

#[test]
fn a_lock_that_was_deleted_on_a_quorum_is_lost_at_the_next_extension() {
    let mut scene = Scene::new();
    let won = scene.held();
    scene.after(ms(300));
    let extensions = scene.requests();
    scene.answer(&extensions, |_, _| Reply::Absent);
    assert_eq!(won.claim.hold.loss(), Some(Loss::Deleted));
}

#[test]
fn a_cold_client_waits_for_its_connections_and_a_round_begins_after_them() {
    let mut scene = Scene::unconnected();
    let mut outcome = scene.acquire(Wait::For(ms(0)));
    scene.after(ms(900));
    assert_eq!(kinds(&scene.requests()), "");
    assert!(outcome.try_recv().is_err());
    scene.connect(0);
    scene.connect(2);
    // The third has as long again as a quorum took.
    scene.after(ms(899));
    assert_eq!(kinds(&scene.requests()), "");
    scene.after(ms(1));
    let requests = scene.requests();
    assert_eq!(kinds(&requests), "GG");
    scene.answer(&requests, took);
    let won = outcome.try_recv().unwrap().unwrap();
    assert_eq!(won.claim.hold.remaining(), ms(999));
}

#[test]
fn without_a_quorum_a_single_try_hears_so_at_once_and_a_patient_caller_waits() {
    let mut scene = Scene::new();
    let mut patient = scene.acquire(Wait::For(ms(5000)));
    let requests = scene.requests();
    scene.answer(&requests, |_, _| {
        Reply::Failed(FaultKind::ConnectionLost.into())
    });
    let refused = || Fault::from(FaultKind::ConnectionRefused);
    (0..2).for_each(|node| scene.event(node, Event::Down(refused())));
    scene.requests();
    let mut hasty = scene.acquire(Wait::For(ms(0)));
    scene.after(ms(500));
    let error = hasty.try_recv().unwrap().err().unwrap();
    assert!(matches!(error, AcquireError::Unavailable(_)), "{error}");
    assert_eq!(kinds(&scene.requests()), "", "nobody is asked in vain");
    scene.connect(1);
    let requests = scene.requests();
    assert_eq!(kinds(&requests), "GG");
    scene.answer(&requests, took);
    assert!(patient.try_recv().unwrap().is_ok());
}

#[test]
fn a_caller_who_goes_away_takes_back_what_was_asked_for_it() {
    let mut scene = Scene::new();
    let (id, outcome) = scene.acquire_on(terms(), Wait::Forever);
    assert_eq!(kinds(&scene.requests()), "GGG");
    drop(outcome);
    scene.handle.send(Command::Cancel(id));
    scene.turn();
    let rollback = scene.requests();
    assert_eq!(kinds(&rollback), "LLL");
    scene.answer(&rollback, took);
    assert_eq!(scene.engine.locks.len(), 0);
}

#[test]
fn closing_refuses_callers_releases_holders_and_waits_for_the_nodes() {
    let mut scene = Scene::new();
    let won = scene.held();
    let mut waiting = scene.acquire(Wait::Forever);
    let (reply, mut first) = oneshot::channel();
    let (again, mut second) = oneshot::channel();
    scene.handle.send(Command::Close(reply));
    scene.handle.send(Command::Close(again));
    scene.turn();
    assert!(matches!(
        waiting.try_recv().unwrap(),
        Err(AcquireError::Closed)
    ));
    assert_eq!(won.claim.hold.loss(), Some(Loss::Closed));
    assert!(!scene.engine.is_over());
    let releases = scene.requests();
    assert_eq!(kinds(&releases), "LLL");
    scene.answer(&releases, took);
    assert!(scene.engine.is_over());
    let mut late = scene.acquire(Wait::Forever);
    assert!(matches!(
        late.try_recv().unwrap(),
        Err(AcquireError::Closed)
    ));
    drop(scene);
    assert_eq!((first.try_recv(), second.try_recv()), (Ok(0), Ok(0)));
}

#[test]
fn a_release_tells_when_a_quorum_has_confirmed_it_and_when_none_can() {
    for (lost, expected) in [(1, true), (2, false)] {
        let mut scene = Scene::new();
        let claim = scene.held().claim;
        let (reply, mut outcome) = oneshot::channel();
        let (hold, reply) = (claim.id, Some(reply));
        assert!(claim.end(Command::Release { hold, reply }));
        scene.turn();
        let releases = scene.requests();
        scene.answer(&releases, |node, op| match node < lost {
            true => Reply::Failed(FaultKind::Busy.into()),
            false => took(node, op),
        });
        let outcome = outcome.try_recv().unwrap();
        match expected {
            true => assert_eq!(outcome, Ok(())),
            false => assert!(matches!(outcome, Err(ReleaseError::Unconfirmed { .. }))),
        }
    }
}

#[test]
fn a_standstill_of_ours_ends_all_leases_from_before_it() {
    let mut scene = Scene::new();
    let won = scene.held();
    // By our clock 100 ms have passed, and by the nodes' clocks five seconds.
    scene.after(ms(100));
    let (sent, time) = (scene.now(), Duration::from_secs(1_005));
    scene.event(0, Event::Time { sent, time });
    assert_eq!(won.claim.hold.loss(), None);
    scene.event(1, Event::Time { sent, time });
    assert_eq!(won.claim.hold.loss(), Some(Loss::Frozen));
}

#[test]
fn a_thread_that_comes_late_to_the_answers_condemns_no_lease() {
    let mut scene = Scene::new();
    let won = scene.held();
    // The turn began, the thread had to wait, and only then it reads what the nodes have said meanwhile.
    let began = scene.now();
    scene.clock.set(began.after(ms(100)));
    let (sent, time) = (began, Duration::from_millis(1_000_100));
    for node in 0..3 {
        scene.engine.event(node, Event::Time { sent, time }, began);
    }
    assert_eq!(won.claim.hold.loss(), None);
}

#[test]
fn however_many_watch_a_lease_each_is_told_in_time_and_none_costs_much() {
    let mut scene = Scene::new();
    let won = scene.held();
    let watch = |before| {
        let (reply, told) = oneshot::channel();
        let hold = won.claim.id;
        scene.handle.send(Command::Warn {
            hold,
            before,
            reply,
        });
        told
    };
    let (mut late, mut early) = (watch(ms(850)), watch(ms(950)));
    let began = std::time::Instant::now();
    let _others: Vec<_> = (0..25_000).map(|_| watch(ms(100))).collect();
    scene.turn();
    // Where each one looks at all the others it takes several times as long.
    assert!(began.elapsed() < Duration::from_secs(5));
    assert!(late.try_recv().is_err() && early.try_recv().is_err());
    scene.after(ms(60));
    assert!(late.try_recv().is_err() && early.try_recv().is_ok());
    scene.after(ms(100));
    assert!(late.try_recv().is_ok());
}
