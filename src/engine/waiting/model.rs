//! A model of waiting, which checks that a free lock with a live waiter is always taken within a bounded time.
//!
//! Clients run the real [`Waiting`] and [`Acquisition`] against one node that keeps the contract of
//! [`queue`](crate::proto::queue). The search tries every order of their messages, timers and faults. From each state
//! that it reaches, the model then runs on without further faults. Every remaining client must get the lock, and the
//! lock must never stay free for longer than the scenario's limit. The periodic check is 10 s here, so it cannot hide a
//! missed wake-up.

use std::collections::VecDeque;

use super::peeks::BACKUP_CHECK;
use super::*;
use crate::proto::queue::TURN;
use crate::quorum::search::{World, full, search};
use crate::quorum::{Acquisition, Jitter, Retry, check_interval};

const TTL: Duration = Duration::from_secs(30);
const RTT: Duration = Duration::from_millis(1);

const RETRY: Retry = Retry {
    attempts: None,
    delay: Duration::from_millis(20),
    max_delay: Duration::from_millis(20),
    jitter: Jitter::None,
};

#[derive(Clone, Copy)]
struct Scenario {
    /// For each client, whether it uses the queue. The first client holds the lock at the start.
    queues: &'static [bool],
    /// The kind of fault to inject, at most once in each run.
    fault: fn(usize) -> Event,
    /// The longest time for which the lock may be idle while a live client waits.
    limit: Duration,
    bug: Option<Bug>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Bug {
    ReconnectWithoutCheck,
    OutsiderWithoutSubscription,
    NextIsNotTold,
}

#[derive(Clone, Copy, Debug)]
enum Event {
    /// The client's caller arrives.
    Start(usize),
    /// The node reads the client's next request.
    Serve(usize),
    /// The client reads the node's next message.
    Receive(usize),
    Release(usize),
    /// Time passes until the client's sleep ends.
    Wake(usize),
    /// The caller gives up.
    Cancel(usize),
    /// The connection is replaced, and the messages in it are lost.
    Reconnect(usize),
    /// One message is lost silently.
    Lose(usize),
    /// The client stops permanently, but its connection stays.
    Pause(usize),
    /// Checks the property from this state.
    Settle,
}

#[derive(Clone, Copy, PartialEq, Hash)]
enum Phase {
    Absent,
    Asking { is_ranked: bool },
    Sleeping(Sleep),
    Holding,
    Done,
    Paused,
}

#[derive(Clone, Copy, Hash)]
enum ToNode {
    Grant(Option<u64>),
    Release,
    OpenInbox,
    Other(Request),
}

#[derive(Clone, Copy, Hash)]
enum ToClient {
    Granted,
    Refused(Queued, Duration),
    InboxOpen,
    Subscribed,
    Released { listeners: u32 },
    Taken(usize),
    Turn { listeners: u32 },
    Next,
}

#[derive(Clone, Copy, PartialEq, Hash)]
enum Lock {
    Free,
    Held(usize),
    Reserved(usize, Instant),
}

#[derive(Clone, Hash)]
struct Client {
    waiting: Waiting,
    phase: Phase,
    /// The client's position in the order of arrival. The model uses it in place of a time to order the queue.
    arrival: u64,
    /// `None` until the client subscribes to its own channel. After that, whether the node has confirmed the
    /// subscription.
    inbox: Option<bool>,
    sent: VecDeque<ToNode>,
    unread: VecDeque<ToClient>,
    /// The node's view of the client.
    hears_inbox: bool,
    hears_lock: bool,
    rank: Option<u64>,
}

#[derive(Clone, Hash)]
struct Model {
    now: Instant,
    lock: Lock,
    clients: Vec<Client>,
    faults_left: u8,
    wakes_left: u8,
}

/// The simulated node.
impl Model {
    fn serve(&mut self, me: usize, scenario: &Scenario) {
        if matches!(self.lock, Lock::Reserved(_, until) if until <= self.now) {
            self.lock = Lock::Free;
        }
        let client = &mut self.clients[me];
        match client.sent.pop_front().unwrap() {
            ToNode::Grant(rank) => self.grant(me, rank, scenario),
            ToNode::Release => self.release(me, scenario),
            ToNode::OpenInbox => {
                client.hears_inbox = true;
                client.unread.push_back(ToClient::InboxOpen);
            }
            ToNode::Other(Request::Subscribe) => {
                client.hears_lock = true;
                client.unread.push_back(ToClient::Subscribed);
            }
            ToNode::Other(Request::Unsubscribe) => client.hears_lock = false,
            ToNode::Other(Request::Leave(_)) => self.leave(me),
            ToNode::Other(intent) => panic!("{intent:?} without readers"),
        }
    }

    fn at(&self, index: usize) -> Option<usize> {
        let ranks = self.clients.iter().enumerate();
        let mut queue: Vec<_> = ranks.filter_map(|(id, it)| Some((it.rank?, id))).collect();
        queue.sort_unstable();
        queue.get(index).map(|&(_, id)| id)
    }

    fn notify(&mut self, index: usize, message: ToClient) -> Option<usize> {
        loop {
            let id = self.at(index)?;
            if self.clients[id].hears_inbox {
                self.clients[id].unread.push_back(message);
                return Some(id);
            }
            self.clients[id].rank = None;
        }
    }

    fn publish(&mut self, message: ToClient) {
        let listeners = self.clients.iter_mut().filter(|it| it.hears_lock);
        listeners.for_each(|it| it.unread.push_back(message));
    }

    fn give_turn(&mut self) {
        if let Some(first) = self.notify(0, ToClient::Turn { listeners: 0 }) {
            self.clients[first].rank = None;
            self.lock = Lock::Reserved(first, self.now.after(TURN));
        }
    }

    fn grant(&mut self, me: usize, rank: Option<u64>, scenario: &Scenario) {
        if rank.is_some() {
            self.clients[me].rank = rank;
            match self.lock {
                Lock::Reserved(owner, _) if owner == me => self.lock = Lock::Free,
                Lock::Free if self.at(0) != Some(me) => self.give_turn(),
                _ => {}
            }
        }
        let is_first = self.at(0) == Some(me);
        let (left, wakes_queue) = match self.lock {
            Lock::Free => {
                (self.lock, self.clients[me].rank) = (Lock::Held(me), None);
                self.publish(ToClient::Taken(me));
                return self.clients[me].unread.push_back(ToClient::Granted);
            }
            Lock::Held(holder) => (TTL, scenario.queues[holder]),
            Lock::Reserved(_, until) => (until.since(self.now), true),
        };
        let watch = !wakes_queue && scenario.bug != Some(Bug::OutsiderWithoutSubscription);
        self.clients[me].unread.push_back(match rank {
            None => ToClient::Refused(Queued::No, left),
            Some(_) if !is_first => ToClient::Refused(Queued::Behind(1), left.min(BACKUP_CHECK)),
            Some(_) if watch => ToClient::Refused(Queued::Watching, left),
            Some(_) => ToClient::Refused(Queued::Behind(0), left),
        });
    }

    fn release(&mut self, me: usize, scenario: &Scenario) {
        self.lock = Lock::Free;
        let listeners = self.clients.iter().filter(|it| it.hears_lock).count() as u32;
        self.publish(ToClient::Released { listeners });
        if !scenario.queues[me] {
            return;
        }
        if listeners > 0 {
            self.notify(0, ToClient::Turn { listeners });
        } else {
            self.give_turn();
        }
        if scenario.bug != Some(Bug::NextIsNotTold) {
            self.notify(usize::from(listeners > 0), ToClient::Next);
        }
    }

    fn leave(&mut self, me: usize) {
        let had_turn = matches!(self.lock, Lock::Reserved(owner, _) if owner == me);
        let was_first = had_turn || self.at(0) == Some(me);
        self.clients[me].rank = None;
        if had_turn {
            self.lock = Lock::Free;
        }
        if was_first {
            if self.lock == Lock::Free {
                self.give_turn();
            }
            self.notify(0, ToClient::Next);
        }
    }
}

/// A stand-in for the engine, which drives the waiting state of a client with one caller.
impl Client {
    fn run(
        &mut self,
        now: Instant,
        transition: impl FnOnce(&mut Waiting, Option<Sleeper>, &mut Env<'_>) -> Option<Step>,
    ) {
        let sleeper = match self.phase {
            Phase::Sleeping(sleep) => Some(Sleeper {
                sleep,
                patient_ttl: Some(TTL),
            }),
            _ => None,
        };
        let mut jitter = || u64::MAX / 2;
        let mut env = Env::new(now, RTT, &mut jitter);
        let step = transition(&mut self.waiting, sleeper, &mut env);
        let is_sent = |it: &Request| *it != Request::Leave(NodeSet::EMPTY);
        let requests = env.requests.into_iter().filter(is_sent);
        self.sent.extend(requests.map(ToNode::Other));
        match step {
            Some(Step::Ask) => self.ask(now),
            Some(Step::Sleep(sleep)) => self.phase = Phase::Sleeping(sleep),
            None => {}
        }
    }

    fn ask(&mut self, now: Instant) {
        self.waiting.on_round_start(ContenderId::MAX);
        let caller = Caller {
            entered: now,
            is_patient: true,
            is_reader: false,
        };
        let rank = self
            .waiting
            .rank_for_round(caller, RTT, |_| Some(self.arrival << 8));
        if rank.is_some() {
            self.waiting.on_round_sent(1, NodeSet::first(1));
        }
        let is_ranked = rank.is_some();
        self.phase = Phase::Asking { is_ranked };
        self.sent.push_back(ToNode::Grant(rank));
    }

    fn receive(&mut self, me: usize, now: Instant, scenario: &Scenario) {
        let is_ranked = self.phase == Phase::Asking { is_ranked: true };
        let is_held = self.phase == Phase::Holding;
        let queue_message = |client: &mut Client, message| {
            client.run(now, |waiting, sleeper, env| {
                waiting.on_queue_message(0, message, sleeper, is_held, env)
            });
        };
        let notification = |client: &mut Client, it| {
            client.run(now, |waiting, sleeper, env| {
                waiting.on_notification(0, it, sleeper, env)
            });
        };
        match self.unread.pop_front().unwrap() {
            ToClient::Granted => {
                self.phase = Phase::Holding;
                self.run(now, |waiting, _, env| {
                    waiting.on_reply(0, 1, false, env);
                    let granted = Granted {
                        queued_on: is_ranked.then_some(NodeSet::EMPTY),
                        had_to_wait: true,
                        is_reader: false,
                    };
                    waiting.on_granted(granted, env);
                    None
                });
            }
            ToClient::Refused(queued, left) => {
                self.on_refused(queued, left, scenario.queues[me], now);
            }
            ToClient::InboxOpen => {
                self.inbox = Some(true);
                if scenario.bug != Some(Bug::ReconnectWithoutCheck) {
                    self.run(now, |waiting, sleeper, _| waiting.on_inbox_renewed(sleeper));
                }
            }
            ToClient::Subscribed => self.run(now, |waiting, sleeper, env| {
                waiting.on_subscribed(0, sleeper, env)
            }),
            ToClient::Released { listeners } => {
                notification(self, Notification::Released);
                notification(self, Notification::Crowd { listeners });
            }
            ToClient::Taken(owner) if owner == me => {}
            ToClient::Taken(owner) => {
                let (contender, left) = (owner as ContenderId, TTL);
                notification(self, Notification::Taken { contender, left });
            }
            ToClient::Turn { listeners } => queue_message(self, QueueMessage::Turn { listeners }),
            ToClient::Next => queue_message(self, QueueMessage::Next),
        }
    }

    fn on_refused(&mut self, queued: Queued, left: Duration, has_queue: bool, now: Instant) {
        if has_queue && self.inbox.is_none() {
            self.inbox = Some(false);
            self.sent.push_back(ToNode::OpenInbox);
        }
        let access = match self.inbox {
            None => QueueAccess::None,
            Some(false) => QueueAccess::Deaf,
            Some(true) => QueueAccess::Live,
        };
        let refused = Refused {
            why: Shortfall::Contended,
            contest: Some(Contested::Held { free: Some(left) }),
            queued,
            by_readers: false,
            by_queue: false,
            timeout: Duration::ZERO,
        };
        let decide = |failed: &Failed, jitter| {
            Acquisition::default().failed(now, failed, &RETRY, TTL, jitter)
        };
        self.run(now, |waiting, _, env| {
            waiting.on_reply(0, 1, false, env);
            waiting.on_node_refused(0);
            waiting.on_refused(refused, access, Standby::default(), decide, env)
        });
    }

    fn reconnect(&mut self) {
        self.unread.clear();
        (self.hears_inbox, self.hears_lock) = (false, false);
        self.waiting.on_disconnect(0);
        if self.inbox.is_some() {
            self.inbox = Some(false);
            self.sent.push_back(ToNode::OpenInbox);
        }
        if self.waiting.is_subscribed {
            self.sent.push_back(ToNode::Other(Request::Subscribe));
        }
    }
}

impl Model {
    fn apply(&mut self, event: Event, scenario: &Scenario) {
        let now = self.now;
        let arrived = self.clients.iter().filter(|it| it.phase != Phase::Absent);
        let arrival = arrived.count() as u64;
        match event {
            Event::Start(id) => {
                self.clients[id].arrival = arrival;
                self.clients[id].ask(now);
            }
            Event::Serve(id) => self.serve(id, scenario),
            Event::Receive(id) => self.clients[id].receive(id, now, scenario),
            Event::Release(id) => {
                self.clients[id].phase = Phase::Done;
                self.clients[id].sent.push_back(ToNode::Release);
            }
            Event::Wake(id) => {
                self.now = now.max(self.sleep_end(id).unwrap());
                self.clients[id].ask(self.now);
            }
            Event::Cancel(id) => {
                self.clients[id].phase = Phase::Done;
                self.clients[id].run(now, |waiting, _, env| {
                    waiting.on_callers_gone(env);
                    None
                });
            }
            Event::Reconnect(id) => self.clients[id].reconnect(),
            Event::Lose(id) => drop(self.clients[id].unread.pop_front()),
            Event::Pause(id) => self.clients[id].phase = Phase::Paused,
            Event::Settle => {}
        }
    }

    fn sleep_end(&self, id: usize) -> Option<Instant> {
        match self.clients[id].phase {
            Phase::Sleeping(sleep) => Some(sleep.until),
            _ => None,
        }
    }

    /// The events that take no time.
    fn instant_events(&self) -> impl Iterator<Item = Event> {
        self.clients.iter().enumerate().flat_map(|(id, client)| {
            let can_read = !client.unread.is_empty() && client.phase != Phase::Paused;
            let events = [
                (!client.sent.is_empty()).then_some(Event::Serve(id)),
                can_read.then_some(Event::Receive(id)),
                (client.phase == Phase::Holding).then_some(Event::Release(id)),
            ];
            events.into_iter().flatten()
        })
    }

    /// Runs on without faults until no client waits. Holders release at once, so all time that passes is idle time.
    fn settle(mut self, scenario: &Scenario) -> Result<(), String> {
        let mut idle_since = self.now;
        for _ in 0..1_000 {
            let sleepers = (0..self.clients.len()).filter_map(|id| Some((self.sleep_end(id)?, id)));
            let first_to_wake = || sleepers.min().map(|(_, id)| Event::Wake(id));
            let Some(event) = self.instant_events().next().or_else(first_to_wake) else {
                let is_stuck = |it: &Client| matches!(it.phase, Phase::Asking { .. });
                assert!(!self.clients.iter().any(is_stuck), "a round has no reply");
                return Ok(());
            };
            self.apply(event, scenario);
            if self.now.since(idle_since) > scenario.limit {
                return Err(format!("idle for {:?}", self.now.since(idle_since)));
            } else if let Event::Release(_) = event {
                idle_since = self.now;
            }
        }
        Err("the clients ask for ever".into())
    }
}

impl World for Model {
    type Scenario = Scenario;
    type Step = Event;

    fn first(scenario: &Scenario) -> Self {
        let now = Instant::from_nanos(0);
        let client = Client {
            waiting: *Waiting::new(Quorum::of(1), now),
            phase: Phase::Absent,
            arrival: 0,
            inbox: None,
            sent: VecDeque::new(),
            unread: VecDeque::new(),
            hears_inbox: false,
            hears_lock: false,
            rank: None,
        };
        let mut clients = vec![client; scenario.queues.len()];
        clients[0].phase = Phase::Holding;
        Model {
            now,
            lock: Lock::Held(0),
            clients,
            faults_left: 1,
            wakes_left: u8::from(full()),
        }
    }

    fn steps(&self, scenario: &Scenario) -> Vec<Event> {
        let mut events: Vec<_> = self.instant_events().chain([Event::Settle]).collect();
        let absent = self.clients.iter().position(|it| it.phase == Phase::Absent);
        events.extend(absent.map(Event::Start));
        for id in (0..self.clients.len()).filter(|&id| self.sleep_end(id).is_some()) {
            events.extend((self.wakes_left > 0).then_some(Event::Wake(id)));
            if self.faults_left > 0 && self.clients[id].sent.is_empty() {
                events.push((scenario.fault)(id));
            }
        }
        events
    }

    fn after(&self, event: Event, scenario: &Scenario) -> Result<Self, String> {
        let mut next = self.clone();
        match event {
            Event::Settle => self.clone().settle(scenario)?,
            Event::Wake(_) => next.wakes_left -= 1,
            Event::Cancel(_) | Event::Reconnect(_) | Event::Lose(_) | Event::Pause(_) => {
                next.faults_left -= 1;
            }
            _ => {}
        }
        next.apply(event, scenario);
        Ok(next)
    }
}

/// The default limit on idle time. It allows for one missed turn, the next client's check, and a few polling delays.
const SHORT: Duration = TURN.saturating_mul(3);

fn scenario(queues: &'static [bool], fault: fn(usize) -> Event) -> Scenario {
    Scenario {
        queues,
        fault,
        limit: SHORT,
        bug: None,
    }
}

#[track_caller]
fn assert_holds(scenario: Scenario) {
    let found = search::<Model>(&scenario, 5_000_000);
    println!("{:?} {:?}: {found}", scenario.queues, (scenario.fault)(0));
    assert!(found.complete, "{:?}: {found}", scenario.queues);
}

const ALL_QUEUE: &[bool] = &[true, true, true];
const NONE_QUEUES: &[bool] = &[false, false, false];
const HOLDER_OUTSIDE: &[bool] = &[false, true, true];
const WAITER_OUTSIDE: &[bool] = &[true, true, false];

#[support::tier(standard, "checks a model")]
#[test]
fn free_lock_is_taken_soon_after_a_cancel_or_reconnect() {
    for queues in [ALL_QUEUE, NONE_QUEUES, HOLDER_OUTSIDE, WAITER_OUTSIDE] {
        assert_holds(scenario(queues, Event::Cancel));
        assert_holds(scenario(queues, Event::Reconnect));
    }
}

#[support::tier(standard, "checks a model")]
#[test]
fn free_lock_is_taken_despite_a_paused_waiter() {
    assert_holds(scenario(ALL_QUEUE, Event::Pause));
    assert_holds(scenario(NONE_QUEUES, Event::Pause));
    // A holder outside the queue wakes only the first waiter when it releases. If that waiter is paused, the other
    // waiters find the free lock only at their periodic backup check.
    for queues in [HOLDER_OUTSIDE, WAITER_OUTSIDE] {
        let limit = BACKUP_CHECK + SHORT;
        let paused = scenario(queues, Event::Pause);
        assert_holds(Scenario { limit, ..paused });
    }
}

#[support::tier(standard, "checks a model")]
#[test]
fn free_lock_is_taken_at_the_next_check_after_a_lost_message() {
    for queues in [ALL_QUEUE, NONE_QUEUES] {
        let limit = check_interval(TTL) + SHORT;
        let lossy = scenario(queues, Event::Lose);
        assert_holds(Scenario { limit, ..lossy });
    }
}

#[support::tier(standard, "checks a model")]
#[test]
fn model_checker_finds_each_injected_lost_wakeup_bug() {
    for (bug, sound) in [
        (
            Bug::ReconnectWithoutCheck,
            scenario(ALL_QUEUE, Event::Reconnect),
        ),
        (
            Bug::OutsiderWithoutSubscription,
            scenario(HOLDER_OUTSIDE, Event::Cancel),
        ),
        (Bug::NextIsNotTold, scenario(ALL_QUEUE, Event::Pause)),
    ] {
        let broken = Scenario {
            bug: Some(bug),
            ..sound
        };
        let found = search::<Model>(&broken, 5_000_000);
        assert!(found.fault.is_some(), "{bug:?}: {found}");
    }
}
