//! Requests and answers over a connection that is ready.
//!
//! ```text
//!   TIME · grant · extension · release · GETRANGE marker      one batch, as the server gets it
//!            └──── answers ────┘  wait for ─┘
//! ```
//!
//! What a node says of a key is worth nothing if it has lost its data since it introduced itself
//! (P10). So the marker is read behind each batch, and the answers wait for it.

use std::time::Duration;

use super::Connection;
use super::pending_releases::Release;
use super::pipeline::Purpose;
use crate::clock::Instant;
use crate::proto::{AdminOp, Event, Fault, FaultKind, Op, Reply, Request, RequestId};
use crate::store::redis::requests;

/// What is known of the server behind the present connection.
#[derive(Debug, Default)]
pub(super) struct Session {
    pub(super) takes_proposals: bool,
    /// The marker, unless it is being read anew.
    pub(super) marker: Option<Vec<u8>>,
    /// When the last request was made behind which the marker must still be read.
    pub(super) guarded: Option<Instant>,
    /// Answers that wait for the marker, and what came behind them.
    pub(super) unchecked: Vec<Event>,
    /// When releases were last sent again.
    pub(super) paid: Option<Instant>,
    /// When the node was last asked for its time.
    pub(super) timed: Option<Instant>,
    /// Whether [`Event::Silent`] was told last.
    pub(super) silent: bool,
    /// For how long the server has talked without giving an answer that it owes.
    pub(super) chatter: Duration,
    /// When the server last ran the script of releases. Soon after that its digest will do.
    pub(super) ran: Option<Instant>,
    /// It did not know the digest, or did not allow it.
    pub(super) no_digests: bool,
}

/// The node's time is read with the first request after so long.
const TIME_EVERY: Duration = Duration::from_millis(100);

/// A server may forget scripts, and whoever lets go may not live to send the text after the digest.
const REMEMBERED: Duration = Duration::from_secs(1);

/// No more than this waits to be sent. A thousand rounds fit, also of those who share locks.
const UNSENT: usize = 4 << 20;

/// No more queries wait for a connection.
const QUERIES: usize = 1000;

/// Debts go only while less than this waits to be sent: others come in between.
const UNSENT_DEBTS: usize = 64 << 10;

impl Connection {
    /// Takes a request. Its answer comes as an event, perhaps at once.
    ///
    /// Without a connection, or while the node is silent, requests are answered with
    /// [`Reply::NotSent`]. Only subscriptions, releases and queries wait for a connection that is
    /// being made; if that fails, so do queries, and the answers to releases.
    pub(crate) fn request(&mut self, request: Request, now: Instant) {
        let Request { id, op } = request;
        match op {
            Op::Release { key, owner, until } => {
                let until = until.after(self.settings.owed_longer);
                self.release(Release::new(id, key, owner, until), now);
            }
            Op::Subscribe { key } => {
                self.subscriptions.add(key);
                self.answer(id, Reply::Done);
                self.subscribe(now);
            }
            Op::Unsubscribe { key } => {
                self.subscriptions.remove(key);
                self.answer(id, Reply::Done);
                self.subscribe(now);
            }
            op => match self.refusal() {
                None => self.send(id, op, now),
                Some(_) if op.key().is_none() && self.keeps_queries() => {
                    self.queries.push(Request { id, op });
                }
                Some(why) => self.answer(id, Reply::NotSent(why)),
            },
        }
    }

    /// Whether there is hope for a connection, and room for those who wait for it.
    fn keeps_queries(&self) -> bool {
        !self.is_ready() && !self.down && self.queries.len() < QUERIES
    }

    /// Why nothing but releases can be sent now.
    fn refusal(&self) -> Option<Fault> {
        if !self.is_ready() {
            Some(self.why.clone())
        } else if self.session.silent {
            Some(self.silence())
        } else if self.pipeline.unsent() > UNSENT {
            Some(FaultKind::Overloaded.into())
        } else {
            None
        }
    }

    pub(super) fn send(&mut self, id: RequestId, op: Op, now: Instant) {
        if let (true, Some(key)) = (rests_on_data(&op), op.key()) {
            // What is owed for this key goes first, or it would refuse us, or end what we take over.
            for release in self.pending_releases.take(key) {
                self.send_release(release, now);
            }
        }
        if self.pipeline.is_store {
            return self.pipeline.awaits(1, Purpose::Request(id, op), now);
        }
        if self
            .session
            .timed
            .is_none_or(|last| now.since(last) >= TIME_EVERY)
        {
            self.ask_time(now);
        }
        if rests_on_data(&op) {
            self.session.guarded = Some(now);
        }
        let (prefix, zadd_gt) = (&self.settings.prefix, self.session.takes_proposals);
        match requests::write(&op, prefix, zadd_gt, &mut self.pipeline) {
            0 => self.answer(id, requests::read(&op, &[], &[])),
            replies => self.pipeline.awaits(replies, Purpose::Request(id, op), now),
        }
    }

    /// Reads the node's time, before all that follows: a client that stood still must know it before
    /// it believes an answer (P5).
    pub(super) fn ask_time(&mut self, now: Instant) {
        self.session.timed = Some(now);
        self.pipeline.write(&[b"TIME"]);
        self.pipeline.awaits(1, Purpose::Time, now);
    }

    fn release(&mut self, mut release: Release, now: Instant) {
        if let Some(grant) = self.pipeline.withdraw(&release) {
            self.answer(grant, Reply::NotSent(FaultKind::Timeout.into()));
            if let Some(id) = release.id {
                let (deleted, listeners) = (false, 0);
                self.answer(id, Reply::Released { deleted, listeners });
            }
            return;
        }
        if self.is_ready() && self.pipeline.unsent() <= UNSENT {
            return self.send_release(release, now);
        }
        if self.down
            && let Some(id) = release.id.take()
        {
            self.answer(id, Reply::Failed(self.why.clone()));
        }
        self.pending_releases.push(release, now);
    }

    fn send_release(&mut self, mut release: Release, now: Instant) {
        let lately = |ran| now.since(ran) < REMEMBERED;
        release.digest = !self.session.no_digests && self.session.ran.is_some_and(lately);
        if !self.pipeline.is_store {
            requests::write_release(&release, &mut self.pipeline);
        }
        self.pipeline.awaits(1, Purpose::Release(release), now);
    }

    /// When [`Connection::catch_up`] has something to send.
    pub(super) fn debts_due(&self) -> Option<Instant> {
        let room = self.pipeline.unsent() <= UNSENT_DEBTS;
        self.pending_releases.due().filter(|_| room)
    }

    /// Sends what has waited for a connection, for its time or for room.
    pub(super) fn catch_up(&mut self, now: Instant) {
        if !self.is_ready() {
            return;
        }
        while self.pipeline.unsent() <= UNSENT_DEBTS
            && let Some(releases) = self.pending_releases.next(now)
        {
            self.session.paid = Some(now);
            let useful = |release: &Release| release.until > now || release.id.is_some();
            for release in releases.into_iter().filter(useful) {
                self.send_release(release, now);
            }
        }
        self.subscribe(now);
    }

    /// Tells the server which notes are wanted, as far as there is room. Over RESP2 a connection
    /// that has subscribed can do nothing else: there nobody is told, and whoever waits polls.
    pub(super) fn subscribe(&mut self, now: Instant) {
        while self.pipeline.unsent() <= UNSENT
            && let Some((key, wanted)) = self.subscriptions.next()
        {
            let command: &[u8] = if wanted { b"SUBSCRIBE" } else { b"UNSUBSCRIBE" };
            self.pipeline.write(&[command, &key]);
            self.pipeline
                .awaits(1, Purpose::Subscription(key, wanted), now);
        }
    }

    /// What waits to be sent. Looking closes a batch: put all requests of a turn in before.
    pub(crate) fn outgoing(&mut self) -> &[u8] {
        self.close_batch();
        self.pipeline.outgoing()
    }

    /// So many bytes of [`Connection::outgoing`] are sent.
    pub(crate) fn sent(&mut self, count: usize) {
        self.pipeline.sent(count);
    }

    /// Where the next bytes of the server go. Never empty.
    pub(crate) fn room(&mut self) -> &mut [u8] {
        self.pipeline.room()
    }

    /// So many bytes were put into [`Connection::room`].
    pub(crate) fn received(&mut self, count: usize, now: Instant) {
        self.count_chatter(now);
        self.hear(now, |node| {
            node.pipeline.received(count);
            node.read(now)?;
            node.check_chatter()
        });
    }

    /// All requests of a batch are in.
    fn close_batch(&mut self) {
        if let Some(now) = self.session.guarded.take() {
            let key = self.marker_key();
            self.pipeline.write(&[b"GETRANGE", &key, b"0", b"200"]);
            self.pipeline.awaits(1, Purpose::Marker, now);
        }
    }
}

/// Whether the answer is worth nothing from a node that has lost its data.
pub(super) fn rests_on_data(op: &Op) -> bool {
    use AdminOp::{ForceRelease, Read};
    matches!(
        op,
        Op::Grant { .. } | Op::Extend { .. } | Op::Admin(Read(_) | ForceRelease(_))
    )
}
