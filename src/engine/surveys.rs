//! Surveys: cheap reads that tell a caller which locks of a pool are not worth a round (P22).
//!
//! A survey peeks at each key on each node. A lock is *taken* if a quorum has its key, since a round would be refused
//! then. Errors and silence leave a lock open, so that its round finds the true answer.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use tokio::sync::oneshot;

use super::common::CommonState;
use super::id::LockId;
use super::wake::answer;
use crate::clock::Instant;
use crate::hash::FastMap;
use crate::proto::queue::{Peek, QueueOp};
use crate::proto::{Op, Reply, RequestId};
use crate::quorum::{NodeSet, Quorum};

/// No survey starts while this many keys are being read, because the client's other requests wait behind the peeks.
/// Redis reads hundreds of keys with one command, whereas etcd and ZooKeeper need a request for each.
const MAX_KEYS_ON_REDIS: usize = 4_096;
const MAX_KEYS_ON_STORES: usize = 256;

/// A caller's question. The reply says for each key whether its lock is taken.
pub(crate) struct Survey {
    pub(crate) keys: Vec<Arc<[u8]>>,
    pub(crate) reply: oneshot::Sender<Vec<bool>>,
}

#[derive(Default)]
pub(super) struct Surveys {
    waiting: VecDeque<Survey>,
    running: BTreeMap<u64, Running>,
    last_serial: u64,
    /// The survey of each peek, and the index of its key.
    peeks: FastMap<RequestId, (u64, usize)>,
}

struct Running {
    reply: oneshot::Sender<Vec<bool>>,
    started: Instant,
    expires: Instant,
    tallies: Vec<Tally>,
    /// The number of keys for which further replies matter.
    undecided: usize,
    /// The number of keys that still lack a quorum of replies.
    unanswered: usize,
}

/// The replies about one key.
struct Tally {
    id: RequestId,
    awaited: NodeSet,
    replies: usize,
    present: NodeSet,
}

impl Tally {
    fn is_decided(&self, quorum: Quorum) -> bool {
        quorum.reached_by(self.present) || !quorum.reached_by(self.present.or(self.awaited))
    }
}

impl Surveys {
    pub(super) fn push(&mut self, survey: Survey) {
        self.waiting.push_back(survey);
    }

    /// Starts the waiting surveys for which there is room.
    pub(super) fn start(&mut self, common: &mut CommonState, now: Instant) {
        let most = if common.config.is_redis() {
            MAX_KEYS_ON_REDIS
        } else {
            MAX_KEYS_ON_STORES
        };
        while self.peeks.len() < most
            && let Some(Survey { keys, reply }) = self.waiting.pop_front()
        {
            let nodes = common.nodes.usable(now);
            if reply.is_closed() || !common.quorum.reached_by(nodes) {
                answer(reply, vec![false; keys.len()]);
                continue;
            }
            self.last_serial += 1;
            let mut tallies = Vec::with_capacity(keys.len());
            for key in keys {
                let op = QueueOp::Peek(Peek::Presence);
                let id = common
                    .outbox
                    .request(nodes, LockId::NONE, &Op::Queue { key, op });
                self.peeks.insert(id, (self.last_serial, tallies.len()));
                tallies.push(Tally {
                    id,
                    awaited: nodes,
                    replies: 0,
                    present: NodeSet::EMPTY,
                });
            }
            let survey = Running {
                reply,
                started: now,
                expires: now.after(common.config.node_timeout),
                undecided: tallies.len(),
                unanswered: tallies.len(),
                tallies,
            };
            self.running.insert(self.last_serial, survey);
        }
    }

    /// Counts a reply, if it belongs to a running survey.
    pub(super) fn on_reply(
        &mut self,
        node: usize,
        id: RequestId,
        reply: &Reply,
        quorum: Quorum,
        now: Instant,
    ) {
        let Some(&(serial, index)) = self.peeks.get(&id) else {
            return;
        };
        let Some(survey) = self.running.get_mut(&serial) else {
            return super::broken("peeks end with their survey");
        };
        let tally = &mut survey.tallies[index];
        let was_decided = tally.is_decided(quorum);
        tally.awaited.remove(node);
        if let Reply::Expires(_) = reply {
            tally.present.insert(node);
        }
        if let Reply::Expires(_) | Reply::Absent = reply {
            tally.replies += 1;
            survey.unanswered -= usize::from(tally.replies == quorum.needed());
        }
        survey.undecided -= usize::from(!was_decided && tally.is_decided(quorum));
        if survey.undecided == 0 {
            self.finish(serial, quorum);
        } else if survey.unanswered == 0 {
            // The quorum disagrees about a key. The other nodes may hang, so they get only as long again.
            survey.expires = survey.expires.min(now.after(now.since(survey.started)));
        }
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        self.running.values().map(|survey| survey.expires).min()
    }

    pub(super) fn handle_timeout(&mut self, quorum: Quorum, now: Instant) {
        while let Some((&serial, _)) = self
            .running
            .iter()
            .find(|(_, survey)| survey.expires <= now)
        {
            self.finish(serial, quorum);
        }
    }

    fn finish(&mut self, serial: u64, quorum: Quorum) {
        if let Some(Running { reply, tallies, .. }) = self.running.remove(&serial) {
            for tally in &tallies {
                self.peeks.remove(&tally.id);
            }
            let is_taken = |tally: &Tally| quorum.reached_by(tally.present);
            answer(reply, tallies.iter().map(is_taken).collect());
        }
    }
}
