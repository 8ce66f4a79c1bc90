//! The interface between a node and the transport that keeps its sockets: the driver, or the simulation.
//!
//! After each step the transport closes the sockets that [`Connection::sockets`] no longer lists, and dials the new
//! ones. Reports about a socket that is not listed are ignored.

use core::net::SocketAddr;
use std::collections::VecDeque;
use std::time::Duration;

use super::batched::BatchedChannel;
use super::channel::Channel;
use super::dialler::Purpose;
use super::{Connection, SocketId};
use crate::clock::Instant;
use crate::proto::{Credentials, DialStep, Event, Fault, NodeIdentity};
use crate::store::redis::{Output, RedisChannel};

/// The part of this interface that carries bytes, which a node and a witness have in common. The methods are described
/// at those of [`Connection`].
pub(crate) trait RedisSockets {
    fn on_step(&mut self, socket: SocketId, step: DialStep, now: Instant);
    /// Records the IP address and port that an attempt has reached, if they are known.
    fn on_peer(&mut self, _socket: SocketId, _peer: Option<SocketAddr>) {}
    fn connected(&mut self, socket: SocketId, credentials: Credentials, now: Instant);
    fn room(&mut self, socket: SocketId) -> &mut [u8];
    fn received(&mut self, socket: SocketId, count: usize, now: Instant);
    fn outgoing(&mut self, socket: SocketId) -> &[u8];
    fn sent(&mut self, socket: SocketId, count: usize);
}

impl Connection {
    /// The sockets that should be open: that of the connection, and up to two candidates.
    pub(crate) fn sockets(&self) -> impl Iterator<Item = SocketId> {
        let candidates = self.dialler.candidates.iter();
        self.socket()
            .into_iter()
            .chain(candidates.map(|candidate| candidate.socket))
    }

    /// The socket that carries the requests.
    pub(crate) fn socket(&self) -> Option<SocketId> {
        Some(self.session.as_ref()?.socket)
    }

    /// Whether a socket that is no longer listed must be reset. After an orderly close the kernel would go on
    /// retransmitting, and could deliver a grant when its release has long been sent over the next connection (P2).
    pub(crate) fn must_reset(&self, socket: SocketId) -> bool {
        self.abandoned == Some(socket)
    }

    /// The time within which an attempt should succeed. It goes on for as long as its socket is listed.
    pub(crate) fn connect_timeout(&self) -> Duration {
        self.dialler.timeout
    }

    /// Whether [`Connection::on_unchanged`] may end this attempt.
    pub(crate) fn is_routine_probe(&mut self, socket: SocketId) -> bool {
        self.dialler
            .get(socket)
            .is_some_and(|candidate| candidate.purpose == Purpose::RoutineProbe)
    }

    /// The lookup of a routine probe has found other addresses, so a full probe takes its place.
    pub(crate) fn on_addresses_changed(&mut self, socket: SocketId, now: Instant) {
        if let Some(Channel::Redis(unopened)) = self.dialler.take(socket).map(|probe| probe.channel)
        {
            self.dialler
                .start(Purpose::Probe, Channel::Redis(unopened), now);
        }
    }

    /// Records how far an attempt has come.
    pub(crate) fn on_step(&mut self, socket: SocketId, step: DialStep, now: Instant) {
        self.dialler.on_step(socket, step, now);
    }

    /// Names a slow lookup in the errors of callers that cannot wait until the node is reported as down.
    pub(crate) fn on_slow_lookup(&mut self) {
        if !self.is_connected() && !self.is_down() {
            self.last_fault = Fault::slow_lookup();
            self.events
                .push_back(Event::Disconnected(Fault::slow_lookup()));
        }
    }

    /// A socket to a Redis server is open, TLS included, and nothing has been sent on it.
    pub(crate) fn connected(&mut self, socket: SocketId, credentials: Credentials, now: Instant) {
        self.dialler.on_redis_open(socket, now);
        let observer = self.observer(now);
        if let Some(redis) = self.redis(socket) {
            redis.begin(credentials, observer, now);
        }
    }

    /// A store that takes batches is ready for requests.
    pub(crate) fn on_store_ready(
        &mut self,
        socket: SocketId,
        identity: NodeIdentity,
        now: Instant,
    ) {
        self.on_step(socket, DialStep::Login, now);
        if let Some(candidate) = self.dialler.get(socket) {
            candidate.channel = Channel::Batched(BatchedChannel::default());
            self.on_identified(socket, identity, now);
        }
    }

    /// A socket has ended, or could not be opened.
    pub(crate) fn disconnected(&mut self, socket: SocketId, why: Fault, now: Instant) {
        if self.socket() == Some(socket) && self.may_stay_closed(&why) {
            self.become_idle(why, now);
        } else if self.socket() == Some(socket) {
            self.reconnect(why, now);
        } else if let Some(candidate) = self.dialler.take(socket) {
            let fallback = match &candidate.channel {
                Channel::Redis(redis) => redis.fallback(why),
                Channel::Batched(_) => Err(why),
            };
            match fallback {
                Ok(redis) => {
                    // A server that hangs up has no handshake left in its queue, so the pause must not grow.
                    self.dialler.budget.on_prompt_answer();
                    self.dialler
                        .start(candidate.purpose, Channel::Redis(redis), now);
                }
                Err(why) => self.on_candidate_failed(&candidate, why, now),
            }
        }
    }

    fn redis(&mut self, socket: SocketId) -> Option<&mut RedisChannel> {
        if self.socket() == Some(socket) {
            return self.channel.redis();
        }
        self.dialler.get(socket)?.channel.redis()
    }

    /// The buffer for the next bytes from Redis. It is empty only if the socket is no longer listed.
    pub(crate) fn room(&mut self, socket: SocketId) -> &mut [u8] {
        self.redis(socket).map_or(&mut [], RedisChannel::room)
    }

    /// Processes `count` bytes that the transport has read into [`Connection::room`].
    pub(crate) fn received(&mut self, socket: SocketId, count: usize, now: Instant) {
        if self.socket() == Some(socket) {
            return self.read_replies(count, now);
        }
        let Some(candidate) = self.dialler.get(socket) else {
            return;
        };
        let Some(redis) = candidate.channel.redis() else {
            return;
        };
        redis.received(count, Duration::ZERO);
        // What follows the identity stays in the buffer until the candidate is adopted.
        while candidate.identity.is_none() {
            match redis.poll(&mut VecDeque::new(), now) {
                Ok(None) => return,
                Ok(Some(Output::Identified(identity))) => {
                    return self.on_identified(socket, identity, now);
                }
                Ok(Some(Output::Unchanged)) => return self.on_unchanged(socket, now),
                Ok(Some(_)) => {}
                Err(why) => return self.disconnected(socket, why, now),
            }
        }
    }

    /// The bytes that wait to be sent to Redis. Call this after all requests of the current event-loop step have been
    /// added, because it appends a read of the marker key, which detects data loss for all the requests before it.
    pub(crate) fn outgoing(&mut self, socket: SocketId) -> &[u8] {
        self.redis(socket).map_or(&[], RedisChannel::outgoing)
    }

    /// The socket has taken `count` bytes of [`Connection::outgoing`].
    pub(crate) fn sent(&mut self, socket: SocketId, count: usize) {
        if let Some(redis) = self.redis(socket) {
            redis.sent(count);
        }
    }
}
