//! Random sequences of calls, faults and delays. In the end every caller must have an answer, no key may be
//! left, and the engine must have no state.

use std::collections::{HashMap, VecDeque};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::engine::command::HoldId;

type Key = Arc<[u8]>;

/// A simulated node, which executes its queued requests when the test says so.
#[derive(Default)]
struct Node {
    connected: bool,
    keys: HashMap<Key, (OwnerToken, Instant)>,
    /// The readers of each shared lock, and when their shares expire.
    shared: HashMap<(Key, OwnerToken), Instant>,
    /// The writer intent on each lock, which blocks new readers until it expires.
    writer_intents: HashMap<Key, (OwnerToken, Instant)>,
    register: u64,
    queue: VecDeque<Request>,
    /// Releases that wait for a connection, or for their second try.
    pending_releases: Vec<Op>,
}

impl Node {
    fn serve(&mut self, op: &Op, now: Instant) -> Reply {
        self.keys.retain(|_, (_, until)| now < *until);
        let sharing = |key: &Key, keys: &HashMap<_, (OwnerToken, _)>| {
            keys.get(key)
                .is_some_and(|(owner, _)| *owner == OwnerToken::SHARED)
        };
        self.shared
            .retain(|(key, _), until| now < *until && sharing(key, &self.keys));
        match op {
            Op::Grant {
                key,
                owner,
                ttl_millis,
                proposal,
                ..
            } if owner.is_shared() => {
                let refused = self.keys.get(key).copied();
                let refused = refused.filter(|(owner, _)| *owner != OwnerToken::SHARED);
                let intent = self
                    .writer_intents
                    .get(key)
                    .filter(|(_, until)| now < *until);
                let refused = refused.or(intent.copied());
                if let Some((contender, until)) = refused {
                    return Reply::Held {
                        contender: Some(contender.decode()),
                        left: Some(until.since(now)),
                    };
                }
                self.join(key, *owner, now.after(ms(*ttl_millis)));
                self.register = proposal
                    .unwrap_or(0)
                    .max(self.register + crate::quorum::BLOCK);
                Reply::Granted {
                    stored: Some(self.register),
                }
            }
            Op::Extend {
                key,
                owner,
                ttl_millis,
                restore,
                ..
            } if owner.is_shared() => {
                let present = self.keys.get(key).map(|(holder, _)| *holder);
                let alone = present.is_some_and(|it| it.is(owner));
                if !alone && present.is_some_and(|it| it != OwnerToken::SHARED) {
                    return Reply::Held {
                        contender: None,
                        left: None,
                    };
                }
                let there = alone || self.holds(key, *owner);
                if there || *restore {
                    self.join(key, *owner, now.after(ms(*ttl_millis)));
                }
                match (there, restore) {
                    (true, _) => Reply::Renewed,
                    (_, true) => Reply::Restored,
                    _ => Reply::Absent,
                }
            }
            Op::SetWriterIntent {
                key,
                owner,
                ttl_millis,
            } => {
                let intent = (*owner, now.after(ms(*ttl_millis)));
                let there = self.writer_intents.entry(Arc::clone(key)).or_insert(intent);
                if there.0 == *owner || there.1 <= now {
                    *there = intent;
                }
                Reply::Done
            }
            Op::ClearWriterIntent { key, owner, .. } => {
                if self
                    .writer_intents
                    .get(key)
                    .is_some_and(|intent| intent.0 == *owner)
                {
                    self.writer_intents.remove(key);
                }
                Reply::Done
            }
            Op::Grant {
                key,
                owner,
                ttl_millis,
                proposal,
                ..
            } => {
                if let Some((contender, until)) = self.keys.get(key) {
                    return Reply::Held {
                        contender: Some(contender.decode()),
                        left: Some(until.since(now)),
                    };
                }
                let until = now.after(ms(*ttl_millis));
                self.keys.insert(Arc::clone(key), (*owner, until));
                let proposal = proposal.unwrap_or(0);
                let took = proposal > self.register;
                self.register = self.register.max(proposal);
                Reply::Granted {
                    stored: took.then_some(proposal),
                }
            }
            Op::Raise {
                key,
                owner,
                to,
                past,
            } => {
                if !self.holds(key, *owner) {
                    return Reply::Raised(None);
                }
                if self.register < *to {
                    self.register = *to;
                } else if *past {
                    self.register += crate::quorum::BLOCK;
                }
                Reply::Raised(Some(self.register))
            }
            Op::Extend {
                key,
                owner,
                ttl_millis,
                restore,
                ..
            } => {
                let until = now.after(ms(*ttl_millis));
                match self.keys.get_mut(key) {
                    Some((holder, old)) if holder == owner => {
                        *old = until.max(*old);
                        Reply::Renewed
                    }
                    Some(_) => Reply::Held {
                        contender: None,
                        left: None,
                    },
                    None if *restore => {
                        self.keys.insert(Arc::clone(key), (*owner, until));
                        Reply::Restored
                    }
                    None => Reply::Absent,
                }
            }
            Op::Release { key, owner, .. } => {
                let deleted = self.holds(key, *owner);
                self.shared.remove(&(Arc::clone(key), *owner));
                let alone = self
                    .keys
                    .get(key)
                    .is_some_and(|(holder, _)| holder.is(owner));
                let last = sharing(key, &self.keys) && !self.shared.keys().any(|(of, _)| of == key);
                if alone || last {
                    self.keys.remove(key);
                }
                Reply::Released {
                    deleted,
                    listeners: 0,
                }
            }
            _ => Reply::Done,
        }
    }

    fn join(&mut self, key: &Key, owner: OwnerToken, until: Instant) {
        let place = self.shared.entry((Arc::clone(key), owner));
        let until = until.max(*place.or_insert(until));
        self.shared.insert((Arc::clone(key), owner), until);
        let gate = self.keys.entry(Arc::clone(key));
        let gate = gate.or_insert((OwnerToken::SHARED, until));
        *gate = (OwnerToken::SHARED, gate.1.max(until));
    }

    fn holds(&self, key: &Key, owner: OwnerToken) -> bool {
        if owner.is_shared() {
            return self.shared.contains_key(&(Arc::clone(key), owner));
        }
        self.keys
            .get(key)
            .is_some_and(|(holder, _)| *holder == owner)
    }
}

struct Play {
    scene: Scene,
    nodes: [Node; 3],
    chance: StdRng,
    waiting: Vec<(WaiterId, Outcome)>,
    held: Vec<Acquired>,
    downgraded: Vec<HoldId>,
    extending: Vec<oneshot::Receiver<Result<(), crate::error::ExtendError>>>,
    releasing: Vec<oneshot::Receiver<Result<(), ReleaseError>>>,
}

impl Play {
    fn new(seed: u64) -> Self {
        let mut scene = Scene::new();
        let mut draws = StdRng::seed_from_u64(!seed);
        scene.engine.common.random.jitter = Box::new(move || draws.random());
        let node = || Node {
            connected: true,
            ..Node::default()
        };
        Play {
            scene,
            nodes: [node(), node(), node()],
            chance: StdRng::seed_from_u64(seed),
            waiting: Vec::new(),
            held: Vec::new(),
            downgraded: Vec::new(),
            extending: Vec::new(),
            releasing: Vec::new(),
        }
    }

    fn draw(&mut self, below: usize) -> usize {
        self.chance.random_range(0..below)
    }

    /// Runs a turn, queues the engine's requests at the nodes, and collects the locks that were granted.
    fn pass_on(&mut self) {
        self.scene.step();
        for (index, request) in self.scene.requests() {
            let node = &mut self.nodes[index];
            if node.connected {
                node.queue.push_back(request);
                continue;
            }
            let fault = FaultKind::ConnectionRefused.into();
            let reply = match request.op {
                Op::Release { .. } => {
                    node.pending_releases.push(request.op);
                    Reply::Failed(fault)
                }
                Op::Subscribe { .. } | Op::Unsubscribe { .. } => Reply::Done,
                _ => Reply::NotSent(fault),
            };
            let id = request.id;
            self.scene.event(index, Event::Reply { id, reply });
        }
        let mut waiting = std::mem::take(&mut self.waiting);
        waiting.retain_mut(|(_, outcome)| match outcome.try_recv() {
            Ok(answer) => {
                self.held.extend(answer.ok().map(|won| *won));
                false
            }
            Err(oneshot::error::TryRecvError::Empty) => true,
            Err(closed) => panic!("a caller without an answer: {closed}"),
        });
        self.waiting = waiting;
    }

    /// Makes a node answer its oldest request, with a `BUSY` error if `busy` is set.
    fn serve(&mut self, index: usize, busy: bool) {
        let (now, node) = (self.scene.now(), &mut self.nodes[index]);
        if let Some(Request { id, op }) = node.queue.pop_front() {
            let reply = match busy {
                true => Reply::Failed(FaultKind::Busy.into()),
                false => node.serve(&op, now),
            };
            if busy && matches!(op, Op::Release { .. }) {
                node.pending_releases.push(op);
            }
            self.scene.event(index, Event::Reply { id, reply });
        }
    }

    /// Breaks a connection. The node still executes a random subset of the requests in flight.
    fn cut(&mut self, index: usize) {
        let (now, node) = (self.scene.now(), &mut self.nodes[index]);
        if !std::mem::take(&mut node.connected) {
            return;
        }
        for Request { id, op } in std::mem::take(&mut node.queue) {
            if self.chance.random() {
                node.serve(&op, now);
            }
            if matches!(op, Op::Release { .. }) {
                node.pending_releases.push(op);
            }
            let reply = Reply::Failed(FaultKind::ConnectionLost.into());
            self.scene.event(index, Event::Reply { id, reply });
        }
        let why: Fault = FaultKind::ConnectionLost.into();
        self.scene.event(index, Event::Disconnected(why.clone()));
        if self.chance.random() {
            self.scene.event(index, Event::Down(why));
        }
    }

    fn connect(&mut self, index: usize) {
        let (now, node) = (self.scene.now(), &mut self.nodes[index]);
        for op in std::mem::take(&mut node.pending_releases) {
            node.serve(&op, now);
        }
        if !std::mem::replace(&mut node.connected, true) {
            let identity = NodeIdentity {
                run_id: Some(format!("server {index}").into()),
                since: ms(1),
                data_age: ms(1_000_000),
                founded: ms(1_000_000),
                ..NodeIdentity::default()
            };
            self.scene.event(index, Event::Ready(identity.into()));
        }
    }

    fn enter(&mut self) {
        let waits = [0, 5, 100, 3000].map(|limit| Wait::For(ms(limit)));
        let wait = match self.draw(5) {
            4 => Wait::Forever,
            limit => waits[limit],
        };
        let mut terms = terms();
        if self.draw(4) == 0 {
            terms.extend_every = None;
        }
        if self.draw(4) == 0 {
            terms.max_hold = Some(ms(400));
        }
        let name = ["a", "b", "c"][self.draw(3)];
        let shared = self.draw(2) == 0;
        let caller = self.scene.enter_for(name, shared, terms, wait, None);
        self.waiting.push(caller);
    }

    /// Makes a random holder release, extend or downgrade its lock.
    fn hold(&mut self) {
        if self.held.is_empty() {
            return;
        }
        let index = self.draw(self.held.len());
        match self.draw(5) {
            4 => {
                let claim = &self.held[index].claim;
                let (reply, outcome) = oneshot::channel();
                let hold = claim.id;
                claim.send(Command::Downgrade { hold, reply });
                self.extending.push(outcome);
                self.downgraded.push(hold);
            }
            0 => {
                let claim = &self.held[index].claim;
                let (reply, outcome) = oneshot::channel();
                let (hold, timing) = (claim.id, None);
                claim.send(Command::Extend {
                    hold,
                    timing,
                    reply,
                });
                self.extending.push(outcome);
            }
            1 => {
                let claim = self.held.swap_remove(index).claim;
                let (reply, outcome) = oneshot::channel();
                let (hold, reply) = (claim.id, Some(reply));
                claim.end(Command::Release { hold, reply });
                self.releasing.push(outcome);
            }
            _ => drop(self.held.swap_remove(index)),
        }
    }

    fn step(&mut self) {
        let index = self.draw(3);
        match self.draw(100) {
            0..15 => self.enter(),
            15..30 => self.hold(),
            30..35 if !self.waiting.is_empty() => {
                let caller = self.draw(self.waiting.len());
                let (id, outcome) = self.waiting.swap_remove(caller);
                drop(outcome);
                self.scene.handle.send(Command::Cancel(id));
            }
            35..37 => self.cut(index),
            37..42 => self.connect(index),
            42..44 => self.serve(index, true),
            44..54 => {
                let span = ms(self.draw(30) as u64);
                self.scene.clock.set(self.scene.now().after(span));
            }
            54 => self.scene.event(index, Event::Silent),
            55..58 if self.nodes[index].connected => self.scene.event(index, Event::Responsive),
            _ => self.serve(index, false),
        }
        // Otherwise the next action falls into the same step of the engine.
        if self.draw(3) > 0 {
            self.pass_on();
        }
        self.assert_mutual_exclusion();
    }

    /// An exclusive holder never overlaps another holder.
    fn assert_mutual_exclusion(&self) {
        let valid = |won: &&Acquired| won.claim.hold.valid_until().is_some();
        let held: Vec<&Acquired> = self.held.iter().filter(valid).collect();
        for (place, one) in held.iter().enumerate() {
            let others = held.iter().enumerate().filter(|(other, _)| *other != place);
            let spec = one.claim.hold.spec();
            let alone = !spec.shared && !self.downgraded.contains(&one.claim.id);
            let beside = others.filter(|(_, other)| other.claim.hold.spec().key == spec.key);
            assert!(
                !alone || beside.count() == 0,
                "a writer overlaps another holder"
            );
        }
    }

    /// Restores all nodes, releases all locks, and runs the engine until all pending work has had time to end.
    fn finish(&mut self) {
        for _ in 0..800 {
            for index in 0..3 {
                self.connect(index);
                self.scene.event(index, Event::Responsive);
                while !self.nodes[index].queue.is_empty() {
                    self.serve(index, false);
                }
            }
            self.held.clear();
            self.pass_on();
            self.scene.clock.set(self.scene.now().after(ms(5)));
        }
    }
}

#[test]
fn random_faults_leak_no_waiters_keys_or_engine_state() {
    let plays = if crate::quorum::search::full() {
        20_000
    } else {
        150
    };
    for seed in 0..plays {
        let mut play = Play::new(seed);
        (0..400).for_each(|_| play.step());
        play.finish();
        assert_eq!(play.waiting.len(), 0, "seed {seed}: callers wait for ever");
        for outcome in &mut play.extending {
            let empty = Err(oneshot::error::TryRecvError::Empty);
            assert!(
                outcome.try_recv().map(|_| ()) != empty,
                "seed {seed}: an extension"
            );
        }
        for outcome in &mut play.releasing {
            let empty = Err(oneshot::error::TryRecvError::Empty);
            assert!(
                outcome.try_recv().map(|_| ()) != empty,
                "seed {seed}: a release"
            );
        }
        let (now, engine) = (play.scene.now(), &play.scene.engine);
        let left = play.nodes.iter().flat_map(|node| node.keys.values());
        assert_eq!(
            left.filter(|(_, until)| now < *until).count(),
            0,
            "seed {seed}: keys"
        );
        assert_eq!(engine.table.len(), 0, "seed {seed}: entries");
        assert_eq!(engine.common.waiters.len(), 0, "seed {seed}");
        assert_eq!(
            (
                engine.common.leases,
                engine.common.shutdown.pending_releases()
            ),
            (0, 0),
            "seed {seed}"
        );
        assert_eq!(
            engine.common.scheduler.in_flight(),
            0,
            "seed {seed}: jobs under way"
        );
        assert_eq!(engine.next_timeout(), None, "seed {seed}");
    }
}
