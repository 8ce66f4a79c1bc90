//! Events that meet in an unlucky order: what a hostile scheduler would try.

use super::*;
use crate::error::ExtendError;
use crate::quorum::FencingToken;

fn refused() -> Fault {
    FaultKind::ConnectionRefused.into()
}

fn lost(_: usize, _: &Op) -> Reply {
    Reply::Failed(FaultKind::ConnectionLost.into())
}

impl Scene {
    fn extend(&mut self, won: &Acquired, timing: Option<Timing>) -> oneshot::Receiver<Extended> {
        let (reply, outcome) = oneshot::channel();
        let hold = won.claim.id;
        won.claim.send(Command::Extend {
            hold,
            timing,
            reply,
        });
        self.turn();
        outcome
    }

    /// A caller of ours is refused until it has nothing to do but listen and wait. Takes 100 ms.
    fn wait_for_the_holder(&mut self) {
        for _ in 0..5 {
            let requests = self.requests();
            let nodes = 3 * usize::from(kinds(&requests).contains('S'));
            self.answer(&requests, held_for(ms(1500)));
            for node in 0..nodes {
                self.event(node, Event::Subscribed(Arc::from(&b"{job}"[..])));
            }
            self.after(ms(20));
        }
        assert_eq!(kinds(&self.requests()), "");
    }

    /// Nodes that nobody has met, with the restart guard.
    fn guard(&mut self) {
        let mut rules = self.engine.rules.clone();
        rules.guard = RestartGuard::Auto;
        self.engine.nodes = nodes::Nodes::new(&rules, Quorum::of(3), self.now());
    }

    /// Notes say that another client waits for the lock.
    fn crowd(&mut self) {
        let won = self.held();
        drop(won);
        self.turn();
        let releases = self.requests();
        self.answer(&releases, |_, _| Reply::Released {
            deleted: true,
            listeners: 1,
        });
    }
}

type Extended = Result<(), ExtendError>;

fn timing(ttl: u64) -> Timing {
    let drift = Drift::new(0.0, ms(0)).expect("no drift");
    Timing::new(ms(ttl), drift, ms(50), ms(0)).expect("times that fit")
}

/// What proves a lease to whoever takes it over.
fn secret(byte: u8) -> Option<Secret> {
    Some(Secret {
        owner: OwnerToken::new([byte; 20]),
        token: FencingToken::from_u64(128),
    })
}

fn ttls(requests: &[(usize, Request)]) -> Vec<u64> {
    let ttl = |(_, request): &(usize, Request)| match request.op {
        Op::Extend { ttl_millis, .. } => ttl_millis,
        _ => 0,
    };
    requests.iter().map(ttl).collect()
}

#[test]
fn an_extension_by_hand_is_not_answered_by_the_one_under_way() {
    let mut scene = Scene::new();
    let won = scene.held();
    scene.after(ms(300));
    let automatic = scene.requests();
    assert_eq!(ttls(&automatic), [1000; 3]);
    let mut outcome = scene.extend(&won, Some(timing(9000)));
    scene.answer(&automatic, took);
    assert!(outcome.try_recv().is_err(), "its own has not begun");
    let by_hand = scene.requests();
    assert_eq!(ttls(&by_hand), [9000; 3]);
    scene.answer(&by_hand, took);
    assert!(outcome.try_recv().unwrap().is_ok());
    assert_eq!(won.claim.hold.remaining(), ms(8999));
}

#[test]
fn an_extension_by_hand_that_cannot_begin_any_more_is_answered() {
    let mut scene = Scene::new();
    let won = scene.held();
    let (reply, mut outcome) = oneshot::channel();
    let (hold, timing, now) = (won.claim.id, None, scene.now());
    scene.engine.command(
        Command::Extend {
            hold,
            timing,
            reply,
        },
        now,
    );
    // Both connections end in the same turn.
    for node in 0..2 {
        let ended = Event::Disconnected(refused());
        scene.engine.event(node, ended, now);
    }
    scene.turn();
    let answer = outcome.try_recv().expect("an answer");
    assert!(matches!(answer, Err(ExtendError::Unconfirmed)));
    assert!(won.claim.hold.valid_until().is_some());
}

#[test]
fn the_next_holders_extension_is_not_answered_by_the_former_holders() {
    let mut scene = Scene::new();
    let first = scene.held();
    let mut next = scene.acquire(Wait::Forever);
    let mut former = scene.extend(&first, None);
    let extensions = scene.requests();
    drop(first);
    scene.turn();
    let second = next.try_recv().unwrap().unwrap();
    assert!(matches!(
        former.try_recv(),
        Ok(Err(ExtendError::Lost(Loss::Released)))
    ));
    let mut outcome = scene.extend(&second, Some(timing(9000)));
    scene.answer(&extensions, took);
    assert!(outcome.try_recv().is_err());
    let by_hand = scene.requests();
    assert_eq!(ttls(&by_hand), [9000; 3]);
}

#[test]
fn a_retry_comes_when_it_is_due_though_a_node_is_slow() {
    let mut scene = Scene::new();
    let mut terms = terms();
    terms.retry.attempts = std::num::NonZeroU32::new(5);
    let (_, _outcome) = scene.acquire_on(terms, Wait::Forever);
    let requests = scene.requests();
    scene.answer(&requests, held_for(ms(700)));
    // One that had not answered takes its time with this, too. Others are to know of this caller.
    assert_eq!(kinds(&scene.requests()), "LSSS");
    assert_eq!(scene.engine.next_timeout(), Some(scene.now().after(ms(20))));
    scene.after(ms(20));
    assert_eq!(kinds(&scene.requests()), "GGG");
}

#[test]
fn a_lease_is_extended_in_time_however_long_a_round_may_take() {
    let mut scene = Scene::new();
    let mut terms = terms();
    let drift = Drift::new(0.0, ms(0)).expect("no drift");
    terms.timing = Timing::new(ms(1000), drift, ms(500), ms(0)).unwrap();
    let (_, mut outcome) = scene.acquire_on(terms, Wait::Forever);
    let requests = scene.requests();
    scene.answer(&requests, took);
    let _won = outcome.try_recv().unwrap().unwrap();
    let due = scene.engine.next_timeout().unwrap();
    assert!(due.since(scene.now()) <= ms(300), "{due:?}");
}

#[test]
fn a_caller_whose_round_cannot_begin_any_more_hears_so_when_its_time_is_up() {
    let mut scene = Scene::new();
    let (_, mut outcome) = scene.enter(terms(), Wait::For(ms(3000)), None);
    let command = scene.commands.try_recv().unwrap();
    let now = scene.now();
    scene.engine.command(command, now);
    // In the same turn, before anything was sent.
    for node in 0..2 {
        scene.engine.event(node, Event::Down(refused()), now);
    }
    scene.after(ms(3000));
    let error = outcome.try_recv().unwrap().err().unwrap();
    assert!(matches!(error, AcquireError::Unavailable(_)), "{error}");
    assert_eq!(scene.engine.locks.len(), 0);
}

#[test]
fn a_caller_in_a_crowd_waits_no_longer_than_it_said() {
    let mut scene = Scene::new();
    scene.engine.random.jitter = Box::new(|| u64::MAX);
    scene.crowd();
    let _outcome = scene.acquire(Wait::For(ms(1)));
    assert_eq!(kinds(&scene.requests()), "", "others may be first");
    scene.after(ms(1));
    assert_eq!(kinds(&scene.requests()), "GGG", "its one round");
}

#[test]
fn after_a_standstill_a_caller_whose_time_is_up_is_asked_for_once_more() {
    let mut scene = Scene::new();
    let mut outcome = scene.acquire(Wait::For(ms(1000)));
    scene.wait_for_the_holder();
    scene.after(ms(4000));
    let requests = scene.requests();
    scene.answer(&requests, took);
    outcome.try_recv().unwrap().expect("the lock, free by now");
}

/// The client has been told of the release, and leaves others a moment.
#[test]
fn a_caller_whose_time_is_up_right_after_a_release_is_asked_for_once_more() {
    let mut scene = Scene::new();
    let mut outcome = scene.acquire(Wait::For(ms(1000)));
    scene.wait_for_the_holder();
    scene.engine.random.jitter = Box::new(|| u64::MAX);
    scene.after(ms(895));
    scene.engine.trip.took(ms(80));
    for node in 0..2 {
        let (key, notification) = (Arc::from(&b"{job}"[..]), Notification::Released);
        scene.event(node, Event::Notification { key, notification });
    }
    assert_eq!(kinds(&scene.requests()), "", "it leaves others a moment");
    scene.after(ms(5));
    let requests = scene.requests();
    assert_eq!(kinds(&requests), "GGG");
    scene.answer(&requests, took);
    outcome.try_recv().unwrap().expect("the lock, free by now");
}

#[test]
fn a_caller_overtaken_by_a_ticket_hears_when_its_time_is_up() {
    let mut scene = Scene::new();
    let mut outcome = scene.acquire(Wait::For(ms(100)));
    let round = scene.requests();
    let (_, mut ticket) = scene.enter(terms(), Wait::For(ms(0)), secret(77));
    scene.turn();
    scene.answer(&round, took);
    let requests = scene.requests();
    assert_eq!(kinds(&requests), "LLLEEE");
    scene.answer(&requests, took);
    let _won = ticket.try_recv().unwrap().unwrap();
    scene.after(ms(100));
    let error = outcome.try_recv().unwrap().err().unwrap();
    assert!(matches!(error, AcquireError::Contended(_)), "{error}");
}

#[test]
fn an_extension_that_comes_after_the_loss_does_not_call_it_a_release() {
    let mut scene = Scene::new();
    let won = scene.held();
    scene.after(ms(1000));
    assert_eq!(won.claim.hold.loss(), Some(Loss::Expired));
    // The guard, which knows the loss, tells it.
    let mut outcome = scene.extend(&won, None);
    let gone = oneshot::error::TryRecvError::Closed;
    assert_eq!(outcome.try_recv().err(), Some(gone));
}

/// Before the engine's thread has had its turn.
#[test]
fn whoever_looks_at_its_guard_first_hears_the_right_loss() {
    for (max_hold, loss) in [(Some(ms(100)), Loss::MaxHold), (None, Loss::Expired)] {
        let mut scene = Scene::new();
        let terms = Terms {
            max_hold,
            ..terms()
        };
        let (_, mut outcome) = scene.acquire_on(terms, Wait::For(ms(0)));
        let round = scene.requests();
        scene.answer(&round, took);
        let won = outcome.try_recv().unwrap().unwrap();
        scene.clock.set(scene.now().after(ms(1000)));
        assert_eq!(won.claim.hold.loss(), Some(loss));
    }
}

#[test]
fn a_single_try_overtaken_by_a_ticket_hears_at_once() {
    let mut scene = Scene::new();
    let mut outcome = scene.acquire(Wait::For(ms(0)));
    let round = scene.requests();
    let (_, _ticket) = scene.enter(terms(), Wait::For(ms(0)), secret(77));
    scene.turn();
    scene.answer(&round, took);
    let requests = scene.requests();
    scene.answer(&requests, took);
    let error = outcome.try_recv().unwrap().err().unwrap();
    assert!(matches!(error, AcquireError::Contended(_)), "{error}");
}

#[test]
fn a_patient_caller_overtaken_by_a_ticket_waits_on() {
    let mut scene = Scene::new();
    let mut counting = terms();
    counting.retry.attempts = std::num::NonZeroU32::new(5);
    let (_, mut outcome) = scene.acquire_on(counting, Wait::Forever);
    let round = scene.requests();
    let (_, mut ticket) = scene.enter(terms(), Wait::For(ms(0)), secret(77));
    scene.turn();
    scene.answer(&round, took);
    let requests = scene.requests();
    scene.answer(&requests, took);
    let won = ticket.try_recv().unwrap().unwrap();
    assert!(outcome.try_recv().is_err(), "no answer yet");
    drop(won);
    scene.turn();
    let requests = scene.requests();
    scene.answer(&requests, took);
    assert!(outcome.try_recv().unwrap().is_ok());
}

#[test]
fn who_came_while_a_ticket_was_tried_waits_for_no_crowd() {
    let mut scene = Scene::new();
    scene.crowd();
    let (_, _patient) = scene.enter(terms(), Wait::Forever, None);
    let (_, _stale) = scene.enter(terms(), Wait::For(ms(0)), secret(77));
    scene.turn();
    let take_over = scene.requests();
    assert_eq!(kinds(&take_over), "EEE");
    let mut single = scene.acquire(Wait::For(ms(0)));
    scene.answer(&take_over, |_, _| Reply::Absent);
    let round = scene.requests();
    scene.answer(&round, took);
    let error = single.try_recv().unwrap().err().unwrap();
    assert!(matches!(error, AcquireError::Contended(_)), "{error}");
}

#[test]
fn a_ticket_that_is_over_is_nobody_elses_refusal() {
    for wait in [ms(0), ms(5000)] {
        let mut scene = Scene::new();
        let (_, mut stale) = scene.enter(terms(), Wait::For(ms(0)), secret(77));
        scene.turn();
        let take_over = scene.requests();
        let mut other = scene.acquire(Wait::For(wait));
        let (_, mut good) = scene.enter(terms(), Wait::For(ms(0)), secret(88));
        scene.turn();
        scene.answer(&take_over, |_, _| Reply::Absent);
        let refused = stale.try_recv().unwrap().err().unwrap();
        assert!(matches!(refused, AcquireError::Contended(_)), "{refused}");
        let take_over = scene.requests();
        assert_eq!(kinds(&take_over), "EEE");
        scene.answer(&take_over, |_, _| Reply::Absent);
        assert!(good.try_recv().unwrap().is_err());
        let round = scene.requests();
        assert_eq!(kinds(&round), "GGG");
        scene.answer(&round, took);
        assert!(other.try_recv().unwrap().is_ok(), "{wait:?}");
    }
}

#[test]
fn a_ticket_takes_over_no_lease_but_its_own() {
    let mut scene = Scene::new();
    let (first, _outcome) = scene.enter(terms(), Wait::Forever, secret(77));
    scene.turn();
    let round = scene.requests();
    let (_, mut other) = scene.enter(terms(), Wait::Forever, secret(88));
    scene.handle.send(Command::Cancel(first));
    scene.turn();
    scene.answer(&round, took);
    assert!(other.try_recv().is_err());
    let own = scene.requests();
    assert!(
        matches!(own[0].1.op, Op::Extend { owner, .. } if owner == OwnerToken::new([88; 20])),
        "{own:?}"
    );
}

#[test]
fn a_lease_that_nobody_came_for_may_be_taken_over_at_once() {
    for shared in [false, true] {
        let mut scene = Scene::new();
        let owner = OwnerToken::new([77; 20]);
        let secret = Secret {
            owner: if shared { owner.sharing() } else { owner },
            token: crate::quorum::FencingToken::from_u64(128),
        };
        let take_over = |scene: &mut Scene| {
            scene
                .enter_for("job", shared, terms(), Wait::For(ms(0)), Some(secret))
                .1
        };
        let first = take_over(&mut scene);
        scene.turn();
        let round = scene.requests();
        drop(first);
        // The next one asks before the engine hears what became of the first.
        let mut next = take_over(&mut scene);
        scene.answer(&round, took);
        scene.turn();
        let round = scene.requests();
        assert_eq!(kinds(&round), "EEE");
        scene.answer(&round, took);
        let won = next.try_recv().unwrap().unwrap();
        assert!(won.claim.hold.valid_until().is_some(), "shared: {shared}");
    }
}

#[test]
fn nor_does_a_close_end_it() {
    let mut scene = Scene::new();
    let (_, given_up) = scene.enter(terms(), Wait::For(ms(0)), secret(77));
    scene.turn();
    let round = scene.requests();
    drop(given_up);
    // Ahead of the word that nobody came.
    let (reply, _closed) = oneshot::channel();
    scene.handle.send(Command::Close(reply));
    scene.answer(&round, took);
    scene.turn();
    assert_eq!(kinds(&scene.requests()), "");
}

#[test]
fn two_who_try_at_once_both_hear_at_once() {
    let mut scene = Scene::new();
    let (_, mut one) = scene.enter(terms(), Wait::For(ms(0)), None);
    let (_, mut other) = scene.enter(terms(), Wait::For(ms(0)), None);
    scene.turn();
    let requests = scene.requests();
    scene.answer(&requests, took);
    let _won = one.try_recv().unwrap().unwrap();
    let error = other.try_recv().unwrap().err().unwrap();
    assert!(matches!(error, AcquireError::Contended(_)), "{error}");
}

#[test]
fn a_single_try_hears_at_once_that_the_last_node_to_come_has_no_vote() {
    let mut scene = Scene::unconnected();
    scene.guard();
    scene.connect(0);
    let restarted = |node: usize| NodeIdentity {
        run_id: Some(format!("later {node}").into()),
        since: ms(2),
        data_age: ms(0),
        founded: ms(1_000_000),
        ..NodeIdentity::default()
    };
    scene.event(1, Event::Ready(restarted(1)));
    let mut outcome = scene.acquire(Wait::For(ms(0)));
    assert!(outcome.try_recv().is_err(), "the third may have a vote");
    scene.event(2, Event::Ready(restarted(2)));
    let error = outcome.try_recv().unwrap().err().unwrap();
    assert!(matches!(error, AcquireError::Unavailable(_)), "{error}");
}

#[test]
fn a_lease_outlives_a_quorum_of_restarts_while_its_keys_stand() {
    let mut scene = Scene::new();
    scene.guard();
    (0..3).for_each(|node| scene.connect(node));
    let won = scene.held();
    for node in 0..2 {
        let identity = NodeIdentity {
            run_id: Some(format!("later {node}").into()),
            since: ms(2),
            data_age: ms(0),
            founded: ms(1_000_000),
            ..NodeIdentity::default()
        };
        scene.event(node, Event::Disconnected(refused()));
        scene.event(node, Event::Ready(identity));
    }
    scene.after(ms(300));
    let extensions = scene.requests();
    assert_eq!(kinds(&extensions), "EEE");
    scene.answer(&extensions, |node, _| match node < 2 {
        true => Reply::Restored,
        false => Reply::Renewed,
    });
    assert_eq!(won.claim.hold.remaining(), ms(999));
}

/// P5, P7. The thread stood still after its look at the clock, and then hears that a node is back.
#[test]
fn an_extension_that_waited_beyond_the_lease_is_not_sent() {
    let mut scene = Scene::new();
    let won = scene.held();
    (0..2).for_each(|node| scene.event(node, Event::Silent));
    scene.after(ms(300));
    assert_eq!(kinds(&scene.requests()), "", "it waits for a quorum");
    let turn = scene.now();
    scene.clock.set(turn.after(ms(1000)));
    scene.engine.event(0, Event::Responsive, turn);
    scene.engine.begin(turn);
    assert_eq!(kinds(&scene.requests()), "LLL");
    assert_eq!(won.claim.hold.loss(), Some(Loss::Expired));
}

/// The thread stood still between its look at the clock and the nodes' answers.
#[test]
fn a_lease_that_is_extended_after_its_end_is_not_handed_on() {
    let mut scene = Scene::new();
    let quick = || Terms {
        extend_every: Some(ms(100)),
        ..terms()
    };
    let (_, mut outcome) = scene.acquire_on(quick(), Wait::Forever);
    let grants = scene.requests();
    scene.answer(&grants, took);
    let won = outcome.try_recv().unwrap().unwrap();
    let (_, mut next) = scene.acquire_on(quick(), Wait::Forever);
    scene.after(ms(100));
    let extensions = scene.requests();
    assert_eq!(kinds(&extensions), "EEE");
    let turn = scene.now();
    scene.clock.set(turn.after(ms(950)));
    drop(won);
    for (node, Request { id, .. }) in extensions {
        let reply = Reply::Renewed;
        scene.engine.event(node, Event::Reply { id, reply }, turn);
    }
    while let Ok(command) = scene.commands.try_recv() {
        scene.engine.command(command, turn);
    }
    assert!(next.try_recv().is_err(), "somebody else may have had it");
}

/// The virtual machine was stopped for an hour that no clock of ours has counted, and meanwhile the nodes
/// were restarted: their new processes have the time of the old ones.
#[test]
fn a_standstill_shows_although_the_nodes_restarted_meanwhile() {
    let mut scene = Scene::new();
    let won = scene.held();
    scene.after(ms(100));
    let (sent, time) = (scene.now(), Duration::from_secs(4_600));
    for node in 0..2 {
        let identity = NodeIdentity {
            run_id: Some(format!("later {node}").into()),
            since: ms(2),
            data_age: ms(1_000_000),
            founded: ms(1_000_000),
            ..NodeIdentity::default()
        };
        scene.event(node, Event::Disconnected(refused()));
        scene.event(node, Event::Ready(identity));
        scene.event(node, Event::Time { sent, time });
    }
    assert_eq!(won.claim.hold.loss(), Some(Loss::Frozen));
}

#[test]
fn one_hung_node_and_a_passing_error_cost_no_lease() {
    let mut scene = Scene::new();
    let won = scene.held();
    scene.after(ms(300));
    let extensions = scene.requests();
    scene.answer(&extensions[..1], took);
    scene.answer(&extensions[1..2], |_, _| {
        Reply::Failed(FaultKind::Busy.into())
    });
    scene.after(ms(50));
    scene.event(2, Event::Silent);
    scene.after(ms(25));
    let again = scene.requests();
    assert_eq!(kinds(&again), "EE");
    scene.answer(&again, took);
    assert_eq!(won.claim.hold.remaining(), ms(999));
}

#[test]
fn nothing_is_kept_of_a_lock_that_nobody_could_ask_for() {
    let mut scene = Scene::unconnected();
    let mut outcome = scene.acquire(Wait::For(ms(0)));
    (0..2).for_each(|node| scene.event(node, Event::Down(refused())));
    assert!(outcome.try_recv().unwrap().is_err());
    assert_eq!(scene.engine.locks.len(), 0);
}

#[test]
fn tries_in_vain_leave_nothing_behind() {
    let mut scene = Scene::new();
    (0..2).for_each(|node| scene.event(node, Event::Down(refused())));
    for _ in 0..10_000 {
        let mut outcome = scene.acquire(Wait::For(ms(0)));
        assert!(outcome.try_recv().unwrap().is_err());
    }
    assert!(scene.engine.admission.asking().count() < 1000);
    assert_eq!(scene.engine.locks.len(), 0);
}

#[test]
fn what_a_refused_round_takes_back_is_confirmed() {
    let mut scene = Scene::new();
    let _outcome = scene.acquire(Wait::Forever);
    let requests = scene.requests();
    scene.answer(&requests[1..2], held_for(ms(700)));
    let (reply, mut closed) = oneshot::channel();
    scene.handle.send(Command::Close(reply));
    scene.turn();
    let rollback = scene.requests();
    assert_eq!(kinds(&rollback), "LL");
    scene.answer(&rollback[..1], took);
    scene.answer(&rollback[1..], lost);
    assert!(scene.engine.is_over());
    drop(scene);
    assert_eq!(closed.try_recv(), Ok(0), "two of three have no key");
}

#[test]
fn a_round_in_which_we_stood_still_gives_no_lease() {
    let mut scene = Scene::new();
    let mut outcome = scene.acquire(Wait::Forever);
    let round = scene.requests();
    let sent = scene.now();
    let time = Duration::from_secs(1_000);
    scene.event(0, Event::Time { sent, time });
    scene.answer(&round[..1], took);
    // By the nodes' clocks two seconds pass, and with them the first key. By ours nothing does.
    let time = Duration::from_secs(1_002);
    scene.event(1, Event::Time { sent, time });
    scene.answer(&round[1..2], took);
    assert!(outcome.try_recv().is_err());
    let again = scene.requests();
    assert_eq!(kinds(&again), "LLLGGG");
    scene.answer(&again, took);
    assert!(outcome.try_recv().unwrap().is_ok());
}

#[test]
fn a_standstill_ends_what_was_confirmed_before_its_last_sign() {
    let mut scene = Scene::new();
    let _other = scene.held();
    let early = scene.now().after(ms(100));
    scene.after(ms(200));
    scene.requests();
    let mut terms = terms();
    terms.extend_every = None;
    let (_, mut outcome) = scene.enter_for("late", false, terms, Wait::Forever, None);
    scene.turn();
    let round = scene.requests();
    scene.answer(&round, took);
    let late = outcome.try_recv().unwrap().unwrap();
    // Five seconds pass unnoticed. The first node is asked after them; the second one was before the
    // lease, and its answer took its time.
    scene.after(ms(10));
    let (sent, time) = (scene.now(), Duration::from_secs(1_006));
    scene.event(0, Event::Time { sent, time });
    scene.event(1, Event::Time { sent: early, time });
    assert_eq!(late.claim.hold.loss(), Some(Loss::Frozen));
}

#[test]
fn a_node_that_was_not_asked_again_may_still_say_that_the_lock_was_deleted() {
    let mut scene = Scene::new();
    let won = scene.held();
    scene.after(ms(300));
    let first = scene.requests();
    scene.answer(&first[..1], |_, _| Reply::Absent);
    scene.answer(&first[1..2], lost);
    scene.answer(&first[2..], took);
    scene.after(ms(25));
    let second = scene.requests();
    scene.answer(&second[..1], |_, _| Reply::Absent);
    scene.answer(&second[1..2], |_, _| {
        Reply::NotSent(FaultKind::ConnectionLost.into())
    });
    scene.answer(&second[2..], took);
    scene.after(ms(25));
    let third = scene.requests();
    let restores = third
        .iter()
        .any(|(_, request)| matches!(request.op, Op::Extend { restore, .. } if restore));
    assert!(!restores, "{third:?}");
    scene.answer(&third[..2], |_, _| Reply::Absent);
    assert_eq!(won.claim.hold.loss(), Some(Loss::Deleted));
}

#[test]
fn a_standstill_shows_although_no_node_was_asked_for_its_time_since_the_grant() {
    let mut scene = Scene::new();
    scene.after(ms(50));
    let won = scene.held();
    // Five seconds pass unnoticed.
    scene.after(ms(100));
    let (sent, time) = (scene.now(), Duration::from_secs(1_005));
    (0..2).for_each(|node| scene.event(node, Event::Time { sent, time }));
    assert_eq!(won.claim.hold.loss(), Some(Loss::Frozen));
}

/// Its connection was dead, and had to be made anew.
#[test]
fn a_standstill_shows_although_one_of_two_nodes_tells_it_late() {
    let mut scene = Scene::new();
    let won = scene.held();
    for (node, millis) in [(0, 100), (1, 150)] {
        scene.after(ms(millis));
        let (sent, time) = (scene.now(), Duration::from_secs(1_005));
        scene.event(node, Event::Time { sent, time });
    }
    assert_eq!(won.claim.hold.loss(), Some(Loss::Frozen));
}

#[test]
fn a_standstill_while_nothing_was_held_costs_no_node_its_vote() {
    let mut scene = Scene::new();
    scene.after(ms(5000));
    let (sent, time) = (scene.now(), Duration::from_secs(1_100));
    (0..2).for_each(|node| scene.event(node, Event::Time { sent, time }));
    let won = scene.held();
    // The third one says late what the others have said.
    scene.event(2, Event::Time { sent, time });
    scene.after(ms(100));
    assert_eq!(won.claim.hold.loss(), None);
    let clock_set = |notice| matches!(notice, Notice::ClockSet { .. });
    let notices = std::iter::from_fn(|| scene.engine.poll_notice());
    assert_eq!(notices.filter(|it| clock_set(it.clone())).count(), 0);
}

#[test]
fn a_grant_counts_as_soon_as_its_node_has_a_vote() {
    let mut scene = Scene::new();
    scene.guard();
    for node in 0..3 {
        // The guard waits for five seconds.
        let age = if node == 1 { 4990 } else { 1_000_000 };
        let identity = NodeIdentity {
            run_id: Some(format!("server {node}").into()),
            since: ms(1),
            data_age: ms(age),
            founded: ms(1_000_000),
            ..NodeIdentity::default()
        };
        scene.event(node, Event::Ready(identity));
    }
    let mut outcome = scene.acquire(Wait::Forever);
    let requests = scene.requests();
    scene.answer(&requests[..2], took);
    assert!(outcome.try_recv().is_err());
    assert_eq!(scene.engine.next_timeout(), Some(scene.now().after(ms(10))));
    let now = scene.now().after(ms(10));
    scene.clock.set(now);
    // What waits to be sent is looked at first.
    scene.engine.begin(now);
    scene.turn();
    assert!(outcome.try_recv().unwrap().is_ok());
}

#[test]
fn a_node_that_is_heard_of_in_a_late_turn_has_no_vote_too_early() {
    let mut scene = Scene::unconnected();
    scene.guard();
    let turn = scene.now();
    // The thread stood still between the clock and the socket.
    scene.clock.set(turn.after(ms(1000)));
    let identity = NodeIdentity {
        run_id: Some("server".into()),
        since: ms(1),
        data_age: ms(4990),
        founded: ms(1_000_000),
        ..NodeIdentity::default()
    };
    scene.engine.event(1, Event::Ready(identity), turn);
    let nodes = &mut scene.engine.nodes;
    assert!(!nodes.counted(turn.after(ms(1009))).contains(1));
    assert!(nodes.counted(turn.after(ms(1010))).contains(1));
}

#[test]
fn a_lease_is_not_handed_on_beyond_the_numbers_that_it_owns() {
    let mut scene = Scene::new();
    let generous = || {
        let mut terms = terms();
        terms.cohort.max_handoffs = 1000;
        terms
    };
    let (_, mut outcome) = scene.acquire_on(generous(), Wait::Forever);
    let requests = scene.requests();
    scene.answer(&requests, took);
    let mut won = outcome.try_recv().unwrap().unwrap();
    let first = u64::from(won.claim.token);
    // The last one belongs to those who share the lock.
    for turn in 1..127 {
        let (_, mut next) = scene.acquire_on(generous(), Wait::Forever);
        drop(won);
        scene.turn();
        won = next.try_recv().unwrap().unwrap();
        assert_eq!(u64::from(won.claim.token), first + turn);
    }
    let (_, mut next) = scene.acquire_on(generous(), Wait::Forever);
    drop(won);
    scene.turn();
    assert!(next.try_recv().is_err());
    assert_eq!(kinds(&scene.requests()), "LLLGGG");
}

#[test]
fn whoever_takes_a_lease_over_is_not_refused_by_another_callers_round() {
    let mut scene = Scene::new();
    let mut other = scene.acquire(Wait::Forever);
    let round = scene.requests();
    let secret = Secret {
        owner: OwnerToken::new([99; 20]),
        token: FencingToken::from_u64(640),
    };
    let (_, mut taken_over) = scene.enter(terms(), Wait::For(ms(0)), Some(secret));
    scene.turn();
    scene.answer(&round, held_by_another);
    // The node says whose the key is when it is asked by the script.
    let by_script = scene.requests();
    scene.answer(&by_script, held_by_another);
    let requests = scene.requests();
    let own = |(_, request): &(usize, Request)| match request.op {
        Op::Extend { owner, .. } => owner == secret.owner,
        _ => false,
    };
    let own: Vec<_> = requests.into_iter().filter(own).collect();
    assert_eq!(own.len(), 3);
    scene.answer(&own, took);
    let won = taken_over.try_recv().unwrap().unwrap();
    assert_eq!(won.claim.token, secret.token);
    assert!(other.try_recv().is_err(), "waits on");
}

#[test]
fn a_guard_that_is_dropped_during_an_extension_has_lost_nothing() {
    let mut scene = Scene::new();
    let won = scene.held();
    scene.after(ms(300));
    let extension = scene.requests();
    assert_eq!(kinds(&extension), "EEE");
    // Dropped on another thread: the engine hears of it only after the answers.
    won.claim.hold.end(Loss::Released);
    scene.answer(&extension, took);
    let notices = std::iter::from_fn(|| scene.engine.poll_notice());
    let lost = notices.filter(|it| matches!(it, Notice::Lost { .. }));
    assert_eq!(lost.count(), 0);
    drop(won);
    scene.turn();
    assert_eq!(kinds(&scene.requests()), "LLL");
}

#[test]
fn a_lease_that_ended_while_we_stood_still_is_in_nobodys_way() {
    let mut scene = Scene::new();
    let won = scene.held();
    scene.clock.set(scene.now().after(ms(1000)));
    // Commands are heard before timers.
    let mut outcome = scene.acquire(Wait::For(ms(0)));
    assert_eq!(won.claim.hold.loss(), Some(Loss::Expired));
    let requests = scene.requests();
    assert_eq!(kinds(&requests), "LLLGGG");
    scene.answer(&requests, took);
    assert!(outcome.try_recv().unwrap().is_ok());
}

#[test]
fn a_hold_is_over_by_the_clock_whatever_the_engine_does() {
    let mut scene = Scene::new();
    let won = scene.held();
    scene.clock.set(scene.now().after(ms(999)));
    assert_eq!(won.claim.hold.loss(), Some(Loss::Expired));
}

#[test]
fn a_former_holder_releases_nothing() {
    let mut scene = Scene::new();
    let first = scene.held();
    let former = first.claim.id;
    let mut next = scene.acquire(Wait::Forever);
    drop(first);
    scene.turn();
    let next = next.try_recv().unwrap().unwrap();
    let (hold, reply) = (former, None);
    scene.handle.send(Command::Release { hold, reply });
    scene.turn();
    assert!(next.claim.hold.valid_until().is_some());
    assert_eq!(kinds(&scene.requests()), "");
}

/// Who waits in line leaves it to others; who tries does not.
#[test]
fn a_caller_who_can_wait_does_not_try_where_others_wait() {
    let mut scene = Scene::new();
    scene.crowd();
    let mut outcome = scene.acquire(Wait::InTurn);
    let refused = outcome.try_recv().unwrap().err().unwrap();
    assert!(matches!(refused, AcquireError::Contended(_)), "{refused}");
    assert_eq!(kinds(&scene.requests()), "");
    let _outcome = scene.acquire(Wait::For(ms(0)));
    assert_eq!(kinds(&scene.requests()), "GGG");
}

/// No node has said anything of it.
#[test]
fn a_turn_that_was_left_to_others_is_nobody_elses_refusal() {
    let mut scene = Scene::new();
    scene.crowd();
    scene.engine.trip.took(ms(80));
    let _left = scene.acquire(Wait::InTurn);
    let _outcome = scene.acquire(Wait::For(ms(5)));
    scene.after(ms(5));
    assert_eq!(kinds(&scene.requests()), "GGG");
}

/// The slowest one says late what the others have said.
#[test]
fn a_standstill_costs_no_node_its_vote() {
    let mut scene = Scene::new();
    let _lost = scene.held();
    scene.after(ms(100));
    let (sent, time) = (scene.now(), Duration::from_secs(1_005));
    (0..2).for_each(|node| scene.event(node, Event::Time { sent, time }));
    let releases = scene.requests();
    scene.answer(&releases, |_, _| Reply::Released {
        deleted: true,
        listeners: 0,
    });
    let _next = scene.held();
    scene.event(2, Event::Time { sent, time });
    scene.after(ms(100));
    let mut notices = std::iter::from_fn(|| scene.engine.poll_notice());
    assert!(!notices.any(|notice| matches!(notice, Notice::ClockSet { .. })));
}

/// The last lease is released between the words of two nodes.
#[test]
fn nor_does_one_that_ends_with_the_last_lease() {
    let mut scene = Scene::new();
    let won = scene.held();
    scene.after(ms(100));
    let (sent, time) = (scene.now(), Duration::from_secs(1_005));
    scene.event(0, Event::Time { sent, time });
    drop(won);
    scene.turn();
    (1..3).for_each(|node| scene.event(node, Event::Time { sent, time }));
    scene.after(ms(100));
    let mut notices = std::iter::from_fn(|| scene.engine.poll_notice());
    assert!(!notices.any(|notice| matches!(notice, Notice::ClockSet { .. })));
}

/// The next extension is due by the lock's own TTL.
#[test]
fn a_short_extension_by_hand_costs_no_lease() {
    let mut scene = Scene::new();
    let won = scene.held();
    for _ in 0..3 {
        scene.after(ms(290));
        let mut outcome = scene.extend(&won, Some(timing(200)));
        let requests = scene.requests();
        scene.answer(&requests, took);
        assert!(outcome.try_recv().unwrap().is_ok());
    }
    scene.after(ms(299));
    assert!(won.claim.hold.valid_until().is_some());
}

/// The keys have run out by then, and nobody has deleted them.
#[test]
fn a_release_that_arrives_after_the_lease_has_lost_nothing() {
    let mut scene = Scene::new();
    let by_hand = Terms {
        extend_every: None,
        ..terms()
    };
    let mut outcome = scene.acquire_on(by_hand, Wait::Forever).1;
    let requests = scene.requests();
    scene.answer(&requests, took);
    let won = *outcome.try_recv().unwrap().unwrap();
    scene.after(ms(990));
    let (reply, mut released) = oneshot::channel();
    let (hold, reply) = (won.claim.id, Some(reply));
    won.claim.end(Command::Release { hold, reply });
    scene.turn();
    let releases = scene.requests();
    scene.after(ms(20));
    let gone = Reply::Released {
        deleted: false,
        listeners: 0,
    };
    // Nobody waits for the last node.
    scene.answer(&releases[..2], |_, _| gone.clone());
    assert_eq!(released.try_recv(), Ok(Ok(())));
}

#[test]
fn a_ticket_that_could_not_be_tried_is_nobody_elses_refusal() {
    let mut scene = Scene::new();
    let _waits = scene.acquire(Wait::Forever);
    scene.wait_for_the_holder();
    let (_, mut outcome) = scene.enter(terms(), Wait::For(ms(0)), secret(77));
    let now = scene.now();
    while let Ok(command) = scene.commands.try_recv() {
        scene.engine.command(command, now);
    }
    // The nodes have no room for its round.
    let now = now.after(ms(2000));
    scene.clock.set(now);
    scene.engine.handle_timeout(now);
    let error = outcome.try_recv().unwrap().err().unwrap();
    assert!(matches!(error, AcquireError::Unavailable(_)), "{error}");
}

#[test]
fn an_extension_that_a_loss_or_the_end_overtakes_says_so() {
    for close in [true, false] {
        let mut scene = Scene::new();
        let won = scene.held();
        let mut outcome = scene.extend(&won, None);
        let requests = scene.requests();
        let loss = match close {
            true => {
                scene.handle.send(Command::Close(oneshot::channel().0));
                scene.turn();
                Loss::Closed
            }
            false => {
                // The answers are read first.
                scene.clock.set(scene.now().after(ms(1100)));
                scene.answer(&requests, lost);
                Loss::Expired
            }
        };
        let said = outcome.try_recv().unwrap();
        assert!(
            matches!(said, Err(ExtendError::Lost(why)) if why == loss),
            "{said:?}"
        );
    }
}

/// To leave a lock to others is no round.
#[test]
fn a_caller_who_counts_its_rounds_leaves_others_their_turn() {
    let mut scene = Scene::new();
    scene.crowd();
    let mut limited = terms();
    limited.retry.attempts = std::num::NonZeroU32::new(9);
    let _outcome = scene.acquire_on(limited, Wait::Forever);
    assert_eq!(kinds(&scene.requests()), "");
    scene.after(ms(10));
    assert_eq!(kinds(&scene.requests()), "GGG");
}

/// The node that answers last may have no connection to whoever waits.
#[test]
fn one_node_that_knows_nobody_hides_no_crowd() {
    let mut scene = Scene::new();
    drop(scene.held());
    scene.turn();
    let releases = scene.requests();
    scene.answer(&releases, |node, _| Reply::Released {
        deleted: true,
        listeners: u32::from(node < 2),
    });
    let _outcome = scene.acquire(Wait::Forever);
    assert_eq!(kinds(&scene.requests()), "");
}

#[test]
fn a_node_that_dies_again_soon_is_told_of_if_it_stays_away() {
    let mut scene = Scene::new();
    let mut told = 0;
    let mut look = |scene: &mut Scene| {
        while let Some(notice) = scene.engine.poll_notice() {
            told += u32::from(matches!(notice, Notice::NodeDown { node: 0, .. }));
        }
        told
    };
    scene.after(ms(5000));
    scene.event(0, Event::Down(refused()));
    scene.connect(0);
    scene.after(ms(1000));
    scene.event(0, Event::Disconnected(refused()));
    scene.event(0, Event::Down(refused()));
    assert_eq!(look(&mut scene), 1, "it may be back soon");
    scene.after(ms(61_000));
    (0..2).for_each(|_| scene.event(0, Event::Down(refused())));
    assert_eq!(look(&mut scene), 2);
}

/// An extension needs no memory.
#[test]
fn a_full_node_is_down_although_it_extends() {
    let mut scene = Scene::new();
    let _won = scene.held();
    let _other = scene.enter_for("other", false, terms(), Wait::For(ms(0)), None);
    scene.turn();
    let grants = scene.requests();
    scene.answer(&grants[..1], |_, _| {
        Reply::Failed(FaultKind::OutOfMemory.into())
    });
    scene.after(ms(300));
    let extensions = scene.requests();
    scene.answer(&extensions, took);
    let nodes = scene.engine.nodes.statuses(scene.now());
    let why = nodes[0].state().why().map(Fault::kind);
    assert_eq!(why, Some(FaultKind::OutOfMemory), "{nodes:?}");
}

/// After a failover the name may lead to the replica for a while; after a change of password the next one may
/// come late.
#[test]
fn whoever_waits_is_not_turned_away_by_nodes_that_have_served_before() {
    for kind in [FaultKind::ReadOnly, FaultKind::Auth] {
        for met in [true, false] {
            let mut scene = Scene::unconnected();
            if met {
                (0..3).for_each(|node| scene.connect(node));
            }
            let mut outcome = scene.acquire(Wait::Forever);
            let requests = scene.requests();
            scene.answer(&requests, |_, _| Reply::Failed(kind.into()));
            for node in 0..3 {
                scene.event(node, Event::Disconnected(kind.into()));
                scene.event(node, Event::Down(kind.into()));
            }
            scene.after(ms(5000));
            match outcome.try_recv() {
                Ok(Err(AcquireError::Rejected(_))) => assert!(!met, "{kind:?}"),
                Err(_) => assert!(met, "{kind:?}"),
                other => panic!("{kind:?}: {:?}", other.map(|it| it.err())),
            }
        }
    }
}
