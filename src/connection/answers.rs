//! What the server says, and what follows from it.

use std::mem;
use std::time::Duration;

use redis::{PushKind, Value};

use super::Connection;
use super::exchange::{Session, rests_on_data};
use super::pending_releases::Release;
use super::pipeline::{Heard, Purpose};
use crate::clock::Instant;
use crate::proto::{Event, Fault, FaultKind, Notification, Op, OwnerToken, Reply, RequestId};
use crate::store::redis::errors::{code, fault};
use crate::store::redis::requests;

impl Connection {
    /// Takes in all that the server has said.
    ///
    /// # Errors
    /// The connection is of no use any more.
    pub(super) fn read(&mut self, now: Instant) -> Result<(), Fault> {
        while let Some(heard) = self.pipeline.next()? {
            match heard {
                Heard::Push(kind, data) => self.pushed(&kind, &data),
                Heard::Replies(purpose, sent, replies) => {
                    self.session.chatter = Duration::ZERO;
                    self.replied(purpose, sent, &replies, now)?;
                    self.pipeline.reuse(replies);
                }
            }
        }
        Ok(())
    }

    fn replied(
        &mut self,
        purpose: Purpose,
        sent: Instant,
        replies: &[Value],
        now: Instant,
    ) -> Result<(), Fault> {
        let reply = replies.first().unwrap_or(&Value::Nil);
        match purpose {
            Purpose::Login(step) => self.logged_in(step, reply, now),
            Purpose::NodeIdentity => self.introduced(reply, now),
            Purpose::Time => {
                if let Some(time) = requests::read_time(reply) {
                    self.events.push_back(Event::Time { sent, time });
                }
                Ok(())
            }
            Purpose::Marker => self.check_marker(reply, now),
            // Refused: whoever waits polls.
            Purpose::Subscription(..) => Ok(()),
            Purpose::Release(release) => self.released(release, reply, now),
            Purpose::Request(id, op) => {
                let reply = requests::read(&op, &self.settings.prefix, replies);
                self.answered(id, op, reply, sent, now)
            }
        }
    }

    /// A request has its answer.
    pub(super) fn answered(
        &mut self,
        id: RequestId,
        op: Op,
        reply: Reply,
        sent: Instant,
        now: Instant,
    ) -> Result<(), Fault> {
        if let (Op::Grant { key, owner, .. }, Reply::Held { .. }) = (&op, &reply)
            && self.is_our_own(key, owner, sent)
        {
            self.send(id, op, now);
            return Ok(());
        }
        let guarded = rests_on_data(&op) && !self.pipeline.is_store;
        self.deliver(Some(id), reply, guarded)
    }

    /// Whether a grant for `owner` was refused by another key of ours: the release before it has failed,
    /// and goes again, or has just gone. Not where the grant is released itself by now.
    fn is_our_own(&self, key: &[u8], owner: &OwnerToken, sent: Instant) -> bool {
        if self
            .pending_releases
            .of(key)
            .any(|release| release.owner.is(owner))
        {
            return false;
        }
        let mut failed = self.pending_releases.of(key).any(|release| !release.idle);
        // Nobody looks for what has not gone. A batch is sent long after it was asked for.
        let gone = self.session.paid.is_some_and(|paid| paid >= sent) || self.pipeline.is_store;
        if !failed && !gone {
            return false;
        }
        let Some(releases) = self.pipeline.releases(key) else {
            return false;
        };
        for release in releases {
            // Whether the owner shares the lock by now or not.
            if release.owner.is(owner) {
                return false;
            }
            failed |= !release.idle;
        }
        failed
    }

    fn released(&mut self, release: Release, reply: &Value, now: Instant) -> Result<(), Fault> {
        if release.digest && matches!(code(reply), "NOSCRIPT" | "NOPERM" | "ERR") {
            // The text will do.
            self.session.no_digests = true;
            self.pending_releases.push(release, now);
            return Ok(());
        }
        let reply = requests::read_release(reply);
        if let Reply::Released { .. } = reply {
            self.session.ran = Some(now);
        }
        self.let_go(release, reply, now)
    }

    /// A release has its answer.
    pub(super) fn let_go(
        &mut self,
        mut release: Release,
        reply: Reply,
        now: Instant,
    ) -> Result<(), Fault> {
        let again = match &reply {
            // Its grant may still be on the way, over a connection that was given up.
            Reply::Released { deleted, .. } => !deleted && !mem::replace(&mut release.idle, true),
            Reply::Failed(fault) => ends_connection(fault) || !fault.kind().is_permanent(),
            _ => false,
        };
        let id = release.id.take();
        if again && release.until > now {
            self.pending_releases.push(release, now);
        }
        self.deliver(id, reply, false)
    }

    /// Hands an answer on, after those before it.
    ///
    /// # Errors
    /// The connection is of no use any more.
    fn deliver(&mut self, id: Option<RequestId>, reply: Reply, guarded: bool) -> Result<(), Fault> {
        let verdict = match &reply {
            Reply::Failed(why) if ends_connection(why) => Err(why.clone()),
            _ => Ok(()),
        };
        if let Some(id) = id {
            self.tell(Event::Reply { id, reply }, guarded);
        }
        verdict
    }

    /// Tells what the server has said in its order. What is `guarded` waits for the marker, and what comes
    /// behind it waits, too.
    fn tell(&mut self, event: Event, guarded: bool) {
        match guarded || !self.session.unchecked.is_empty() {
            true => self.session.unchecked.push(event),
            false => self.events.push_back(event),
        }
    }

    pub(super) fn answer(&mut self, id: RequestId, reply: Reply) {
        self.events.push_back(Event::Reply { id, reply });
    }

    /// The marker was read behind the answers that wait for it.
    ///
    /// # Errors
    /// It has moved to another server, and the name of this one may lead there, too.
    fn check_marker(&mut self, reply: &Value, now: Instant) -> Result<(), Fault> {
        let Value::BulkString(text) = reply else {
            let why = fault(reply);
            self.tell_unchecked(Some(&why));
            return match why.kind() {
                FaultKind::WrongSlot => Err(why),
                _ => Ok(()),
            };
        };
        // While the node introduces itself anew, it is not worth saying again.
        let known = self.session.marker.as_ref();
        if known.is_some_and(|known| known != text) {
            self.session.marker = None;
            self.events.push_back(Event::Wiped);
            self.introduce(now);
        }
        self.tell_unchecked(None);
        Ok(())
    }

    /// Tells what has waited for the marker. With a `doubt` it was not seen: what
    /// they say may be from a node that has lost its data.
    fn tell_unchecked(&mut self, doubt: Option<&Fault>) {
        use Reply::{Failed, Held, Released};
        for mut event in self.session.unchecked.drain(..) {
            if let (Some(why), Event::Reply { reply, .. }) = (doubt, &mut event)
                && !matches!(reply, Held { .. } | Released { .. } | Failed(_))
            {
                *reply = Failed(why.clone());
            }
            self.events.push_back(event);
        }
    }

    /// The connection has ended: what was in flight has no answer, and releases are owed.
    pub(super) fn abandon(&mut self, why: &Fault, now: Instant) {
        self.tell_unchecked(Some(why));
        self.session = Session::default();
        self.subscriptions.stop();
        for purpose in mem::take(&mut self.pipeline).into_unanswered() {
            let id = match purpose {
                Purpose::Request(id, _) => Some(id),
                Purpose::Release(mut release) => {
                    let id = release.id.take();
                    self.pending_releases.push(release, now);
                    id
                }
                _ => None,
            };
            if let Some(id) = id {
                self.answer(id, Reply::Failed(why.clone()));
            }
        }
    }

    fn pushed(&mut self, kind: &PushKind, data: &[Value]) {
        let (channel, payload) = match data {
            [Value::BulkString(channel), payload, ..] => (channel, payload),
            _ => return,
        };
        if matches!(kind, PushKind::Subscribe | PushKind::Unsubscribe) && self.pipeline.confirmed()
        {
            self.session.chatter = Duration::ZERO;
        }
        // What is not wanted any more may still come.
        let Some(key) = self.subscriptions.get(channel) else {
            return;
        };
        match (kind, payload) {
            (PushKind::Subscribe, _) => self.tell(Event::Subscribed(key), false),
            (PushKind::Message, Value::BulkString(text)) => {
                let notification = Notification::parse(text);
                self.tell(Event::Notification { key, notification }, false);
            }
            _ => {}
        }
    }
}

/// Whether the next connection may fare better: it may lead to another server, as after a failover, or
/// log in anew.
fn ends_connection(why: &Fault) -> bool {
    use FaultKind::{Auth, Protocol, ReadOnly};
    matches!(why.kind(), Auth | Protocol | ReadOnly)
}
