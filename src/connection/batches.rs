//! Requests and answers where the node is another store than Redis (P24).
//!
//! ```text
//!   joined ─► batch ─► served ─► batch ─► …        told: a lock was let go
//! ```
//!
//! Such a store gets the requests themselves. While it works on one batch the next one gathers. Order,
//! debts, silence and the next try to connect are the same as with Redis.

use super::pipeline::Purpose;
use super::{Connection, Link};
use crate::clock::Instant;
use crate::proto::{BatchReply, Event, Fault, FaultKind, NodeIdentity, Notification, Op, Reply};

impl Connection {
    /// The transport leads to a store that takes batches, and is ready.
    pub(crate) fn joined(&mut self, identity: NodeIdentity, now: Instant) {
        if let Link::Opening(login) = &mut self.link {
            // It can tell notes.
            login.resp3 = true;
            self.heard = now;
            self.pipeline.is_store = true;
            self.events.push_back(Event::Ready(identity));
            self.ready(now);
        }
    }

    /// The next requests for the store, `most` at once. No two are about one lock, so it may carry them
    /// out in any order. `None` while it has not answered the last ones, and where there are none.
    pub(crate) fn batch(&mut self, most: usize, now: Instant) -> Option<Vec<Op>> {
        self.pipeline.batch(most, now)
    }

    /// The store has answered the batch.
    pub(crate) fn served(&mut self, answers: BatchReply, now: Instant) {
        self.hear(now, |node| {
            let mut time = answers.time;
            for reply in answers.replies {
                let Some((purpose, sent)) = node.pipeline.served() else {
                    let detail = "an answer to nothing that was asked";
                    return Err(Fault::new(FaultKind::Protocol, detail));
                };
                if let Some(time) = time.take() {
                    node.events.push_back(Event::Time { sent, time });
                }
                match purpose {
                    Purpose::Request(id, op) => node.answered(id, op, reply, sent, now)?,
                    Purpose::Release(release) => node.let_go(release, reply, now)?,
                    Purpose::Subscription(key, true) if reply == Reply::Done => {
                        let wanted = node.subscriptions.get(&key);
                        node.events.extend(wanted.map(Event::Subscribed));
                    }
                    _ => {}
                }
            }
            Ok(())
        });
    }

    /// The store tells that the locks were let go whose keys begin like this.
    pub(crate) fn told(&mut self, start: &[u8]) {
        for key in self.subscriptions.that_begin(start) {
            let notification = Notification::Released;
            self.events
                .push_back(Event::Notification { key, notification });
        }
    }

    /// Whether everything that was asked is carried out although this process ends now, as far as that can be.
    pub(crate) fn has_sent(&self) -> bool {
        if !self.is_ready() && !self.down && self.pending_releases.are_due() {
            // The connection is being made.
            return false;
        }
        // One that hangs reads nothing in time.
        let arrived = self.is_silent() || self.pipeline.has_arrived();
        self.is_idle() || !self.pipeline.is_store && arrived
    }

    /// Whether nothing waits for an answer of the node.
    pub(crate) fn is_idle(&self) -> bool {
        self.pipeline.is_idle()
    }
}
