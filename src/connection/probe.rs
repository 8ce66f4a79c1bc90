//! A probe: a further connection to a node's address, which does the handshake and nothing else.
//!
//! It shows whether a fresh connection works, and which server it reaches. `switch` then closes it, or makes it the
//! main connection.

use std::collections::VecDeque;
use std::mem;
use std::time::Duration;

use super::batched::BatchedChannel;
use super::channel::Channel;
use super::wire::{Transport, Wire};
use crate::clock::Instant;
use crate::proto::{Credentials, Event, Fault, FaultKind, NodeIdentity};
use crate::store::redis::{Keyspace, Observer, Output, RedisChannel};

/// The longest time for which a successful probe waits for a stalled main connection.
const MAX_GRACE: Duration = Duration::from_millis(50);

/// One lane for probes.
#[derive(Default)]
pub(super) struct Probe {
    handshake: Option<Box<Handshake>>,
    /// Instructions that the transport has not polled yet.
    must_close: bool,
    must_connect: bool,
}

pub(super) struct Handshake {
    pub(super) channel: Channel,
    /// The events that have followed the server's identity.
    pub(super) events: VecDeque<Event>,
    pub(super) started: Instant,
    /// When the server last sent anything.
    heard: Option<Instant>,
    limits: Limits,
    observer: Observer,
    outcome: Option<Result<NodeIdentity, Fault>>,
}

/// How long an attempt to connect may take.
#[derive(Clone, Copy)]
pub(super) struct Limits {
    /// The time within which it should succeed.
    pub(super) usual: Duration,
    /// The time after which it is given up.
    pub(super) longest: Duration,
}

impl Probe {
    /// Starts a probe, in place of the one that is running.
    pub(super) fn start(
        &mut self,
        keyspace: Keyspace,
        observer: Observer,
        limits: Limits,
        now: Instant,
    ) {
        self.close();
        self.must_connect = true;
        self.handshake = Some(Box::new(Handshake {
            channel: Channel::Redis(RedisChannel::new(keyspace)),
            events: VecDeque::new(),
            started: now,
            heard: None,
            limits,
            observer,
            outcome: None,
        }));
    }

    pub(super) fn close(&mut self) -> Option<Box<Handshake>> {
        self.must_close |= self.is_running();
        self.must_connect = false;
        self.handshake.take()
    }

    pub(super) fn is_running(&self) -> bool {
        self.handshake.is_some()
    }

    pub(super) fn started(&self) -> Option<Instant> {
        Some(self.handshake.as_ref()?.started)
    }

    pub(super) fn heard(&self) -> Option<Instant> {
        self.handshake.as_ref()?.heard
    }

    pub(super) fn set_observer(&mut self, observer: &Observer, now: Instant) {
        if let Some(handshake) = &mut self.handshake {
            handshake.observer.clone_from(observer);
        }
        if let Some(redis) = self.redis() {
            redis.set_observer(observer.clone(), now);
        }
    }

    /// When [`Probe::finish`] has a result.
    ///
    /// A busy server that resumes answers all its connections at about the same time. If the probe won that race, the
    /// replies on the main connection would be lost. So beside one that has stalled, a success waits for a moment.
    pub(super) fn next_timeout(&self, beside_stall: bool) -> Option<Instant> {
        let handshake = self.handshake.as_ref()?;
        Some(match handshake.outcome {
            Some(Ok(_)) if beside_stall => {
                let heard = handshake.heard.unwrap_or(handshake.started);
                heard.after(MAX_GRACE.min(heard.since(handshake.started) / 4))
            }
            Some(_) => handshake.started,
            None => handshake.started.after(handshake.limits.longest),
        })
    }

    /// Ends the probe if it has succeeded, failed or run out of time.
    pub(super) fn finish(
        &mut self,
        beside_stall: bool,
        now: Instant,
    ) -> Option<(Box<Handshake>, Result<NodeIdentity, Fault>)> {
        self.next_timeout(beside_stall).filter(|due| *due <= now)?;
        let mut handshake = self.close()?;
        let outcome = handshake.outcome.take();
        Some((
            handshake,
            outcome.unwrap_or_else(|| Err(FaultKind::Timeout.into())),
        ))
    }

    /// The handshake, unless it has failed, or the transport's reports still concern an earlier socket.
    fn live(&mut self) -> Option<&mut Handshake> {
        let handshake = self.handshake.as_deref_mut()?;
        (!self.must_connect && !matches!(handshake.outcome, Some(Err(_)))).then_some(handshake)
    }

    fn redis(&mut self) -> Option<&mut RedisChannel> {
        match &mut self.handshake.as_mut()?.channel {
            Channel::Redis(redis) => Some(redis),
            Channel::Batched(_) => None,
        }
    }
}

impl Wire for Probe {
    fn poll_transport(&mut self) -> Option<Transport> {
        if mem::take(&mut self.must_close) {
            return Some(Transport::Close);
        }
        let within = self.handshake.as_ref()?.limits.usual;
        mem::take(&mut self.must_connect).then_some(Transport::Connect { within })
    }

    fn connected(&mut self, credentials: Credentials, now: Instant) {
        if let Some(handshake) = self.live()
            && let Channel::Redis(redis) = &mut handshake.channel
        {
            redis.begin(credentials, handshake.observer.clone(), now);
        }
    }

    fn on_store_ready(&mut self, identity: NodeIdentity, _now: Instant) {
        if let Some(handshake) = self.live() {
            handshake.channel = Channel::Batched(BatchedChannel::default());
            handshake.outcome = Some(Ok(identity));
        }
    }

    fn disconnected(&mut self, why: Fault, _now: Instant) {
        let Some(handshake) = self.live() else {
            return;
        };
        let fallback = match &handshake.channel {
            Channel::Redis(redis) => redis.fallback(why),
            Channel::Batched(_) => Err(why),
        };
        match fallback {
            Ok(redis) => {
                handshake.channel = Channel::Redis(redis);
                self.must_connect = true;
            }
            Err(why) => handshake.outcome = Some(Err(why)),
        }
    }

    /// The buffer is empty if the probe has been closed in this turn.
    fn room(&mut self) -> &mut [u8] {
        self.redis().map_or(&mut [], RedisChannel::room)
    }

    fn received(&mut self, count: usize, now: Instant) {
        let Some(handshake) = self.live() else {
            return;
        };
        let Channel::Redis(redis) = &mut handshake.channel else {
            return;
        };
        handshake.heard = Some(now);
        redis.received(count, Duration::ZERO);
        while let Some(output) = redis.poll(&mut handshake.events, now).transpose() {
            match output {
                Ok(Output::Identified(identity)) => handshake.outcome = Some(Ok(identity)),
                Ok(_) => {}
                Err(why) => return handshake.outcome = Some(Err(why)),
            }
        }
    }

    fn outgoing(&mut self) -> &[u8] {
        self.redis().map_or(&[], RedisChannel::outgoing)
    }

    fn sent(&mut self, count: usize) {
        if let Some(redis) = self.redis() {
            redis.sent(count);
        }
    }
}
