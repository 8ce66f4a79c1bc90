//! Records what clients do on a server, for the simulation's invariants and its log.

use std::collections::BTreeMap;
use std::time::Duration;

use super::data::Value;
use super::network::{Direction, PeakRate};
use super::redis::Redis;
use super::resp::Reply;
use super::server::ClientId;
use crate::clock::Instant;
use crate::proto::OwnerToken;
use crate::proto::side_keys::readers_key;
use crate::store::redis::Script;

/// The audit records of one server. Commands are recorded only if `enabled` is set.
#[derive(Debug, Default)]
pub(crate) struct Audit {
    /// Whether recording is enabled.
    pub(super) enabled: bool,
    /// Whether the server is reachable under two addresses. A client then has two connections to it, so the client's
    /// requests may arrive in any order.
    pub(super) twice: bool,
    /// The first protocol violation by a client.
    pub(super) offence: Option<String>,
    /// For each client and owner token, the sequence number of the packet that released the token. The client is part
    /// of the key because the packets of different clients have no defined order.
    released: BTreeMap<(ClientId, Vec<u8>), u64>,
    /// When each client's owner token was last written or extended.
    written: BTreeMap<(ClientId, Vec<u8>), Instant>,
    /// When each client last learned of another owner's key, by a refusal or a notification.
    pub(super) refused: BTreeMap<ClientId, Instant>,
    /// The most bytes that were ever in flight to the server on one connection.
    pub(super) most_bytes: usize,
    /// The same, as a time at that connection's peak rate, less twice its longest silence.
    pub(super) largest_backlog: Duration,
}

impl Audit {
    /// Records what is in flight on one connection, which is sent requests at `rate`.
    pub(super) fn on_in_flight(
        &mut self,
        requests: &Direction,
        rate: &PeakRate,
        silence: Duration,
    ) {
        self.most_bytes = self.most_bytes.max(requests.bytes);
        let backlog = rate.time_for(requests).saturating_sub(2 * silence);
        self.largest_backlog = self.largest_backlog.max(backlog);
    }

    /// Audits an executed command, which `client` sent in the packet with sequence number `order`.
    pub(super) fn look(
        &mut self,
        client: ClientId,
        order: u64,
        words: &[&[u8]],
        redis: &Redis,
        at: Instant,
    ) {
        if !self.enabled {
            return;
        }
        let Some((script, key, owner)) = asked(words) else {
            return;
        };
        if matches!(script, Script::Release | Script::ReleaseBatch) {
            // A batch has the owner tokens of all its locks in one argument.
            for owner in owner.chunks(OwnerToken::DIGITS) {
                let release = (client, owner.to_vec());
                self.released.entry(release).or_insert(order);
            }
            return;
        }
        if script == Script::ExtendBatch {
            let (keys, owners) = words[3..].split_at((words.len() - 4) / 2);
            let single = Script::Extend.digest().as_bytes();
            for (key, owner) in keys.iter().zip(owners) {
                self.look(
                    client,
                    order,
                    &[b"EVALSHA", single, b"1", key, owner],
                    redis,
                    at,
                );
            }
            return;
        }
        let released = self.released.get(&(client, owner.to_vec()));
        // A record may wait for a connection and follow the release. It never sets or extends the lock's key.
        let is_ordered = !self.twice && script != Script::Record;
        if is_ordered && released.is_some_and(|&released| released < order) {
            let what = format!("c{client} asks for a token after its release: {script:?}");
            self.offence.get_or_insert(what);
        }
        let stored = redis.stored(key);
        if stored.is_some_and(|entry| entry.expires.is_none()) {
            let key = String::from_utf8_lossy(key);
            self.offence.get_or_insert(format!("{key} has no expiry"));
        }
        let theirs = match stored.map(|entry| &entry.value) {
            Some(Value::Text(text)) if script != Script::Share => text == owner,
            _ => shares(redis, key, owner),
        };
        match theirs {
            true => drop(self.written.insert((client, owner.to_vec()), at)),
            false => drop(self.refused.insert(client, at)),
        }
    }

    /// Records that a notification was sent to `client`.
    pub(super) fn told(&mut self, client: ClientId, at: Instant) {
        self.refused.insert(client, at);
    }

    /// The tokens of `client` that were written since `since`.
    pub(crate) fn written_since(&self, client: ClientId, since: Instant) -> Vec<Vec<u8>> {
        let mine = self.written.iter();
        mine.filter(|((by, _), at)| *by == client && **at >= since)
            .map(|((_, token), _)| token.clone())
            .collect()
    }
}

/// Whether `owner` is a reader of the lock.
fn shares(redis: &Redis, key: &[u8], owner: &[u8]) -> bool {
    let readers = redis.stored(&readers_key(key));
    matches!(readers.map(|entry| &entry.value), Some(Value::Scores(all)) if all.contains_key(owner))
}

/// Extracts the lock operation, key and owner token from a command. Returns `None` if the command does not concern a
/// lock, or concerns only a writer intent (the key by which a waiting writer blocks new readers).
fn asked<'a>(words: &[&'a [u8]]) -> Option<(Script, &'a [u8], &'a [u8])> {
    match words {
        [_, _, _, key, ..] if key.ends_with(b":wish") => None,
        [b"SET", key, owner, b"NX", ..] => Some((Script::Grant, key, owner)),
        [b"EVAL" | b"EVALSHA", script, keys, key, rest @ ..] => {
            let keys: usize = std::str::from_utf8(keys).ok()?.parse().ok()?;
            let owner = rest.get(keys.checked_sub(1)?)?;
            let script = match Script::find(script)? {
                Script::Observe
                | Script::WriteMarker
                | Script::Label
                | Script::Settings
                | Script::Requeue
                | Script::Leave => return None,
                Script::QueueGrant => Script::Grant,
                Script::QueueShare => Script::Share,
                Script::QueueRelease => Script::Release,
                script => script,
            };
            Some((script, key, owner))
        }
        _ => None,
    }
}

/// Formats a command and its reply for the log.
pub(super) fn tell(client: ClientId, server: usize, words: &[&[u8]], reply: &Reply) -> String {
    let text = |word: &&[u8]| match Script::find(word) {
        Some(script) => format!("{script:?}"),
        None => String::from_utf8_lossy(word).into_owned(),
    };
    let words: Vec<String> = words.iter().map(text).collect();
    let mut said = Vec::new();
    reply.write(false, &mut said);
    let said = String::from_utf8_lossy(&said).replace("\r\n", " ");
    format!("c{client} → n{server} {}: {said}", words.join(" "))
}
