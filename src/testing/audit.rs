//! What a server notices of its clients: for the invariants of the simulation, and for its log.

use std::collections::BTreeMap;

use super::data::Value;
use super::redis::Redis;
use super::resp::Reply;
use super::server::ClientId;
use crate::clock::Instant;
use crate::proto::side_keys::readers_key;
use crate::store::redis::Script;

/// What one server remembers; nothing, unless somebody wants to know.
#[derive(Debug, Default)]
pub(crate) struct Audit {
    /// Whether somebody wants to know.
    pub(super) kept: bool,
    /// It has two addresses, and a client's requests come over two connections in any order.
    pub(super) twice: bool,
    /// The first thing that it has noticed and that no client may do.
    pub(super) offence: Option<String>,
    /// Clients and owner tokens, and in which packet their release was sent. Between clients there is no order.
    released: BTreeMap<(ClientId, Vec<u8>), u64>,
    /// When a token was last written or kept, and for whom.
    written: BTreeMap<(ClientId, Vec<u8>), Instant>,
    /// When it last told a client of somebody else's key: by a refusal, or by a note.
    pub(super) refused: BTreeMap<ClientId, Instant>,
    /// The most bytes that were ever on their way to it over one connection.
    pub(super) most_bytes: usize,
}

impl Audit {
    /// So many bytes are on their way over one connection.
    pub(super) fn under_way(&mut self, bytes: usize) {
        self.most_bytes = self.most_bytes.max(bytes);
    }

    /// A command was carried out, which `client` had sent in the packet `order`.
    pub(super) fn look(
        &mut self,
        client: ClientId,
        order: u64,
        words: &[&[u8]],
        redis: &Redis,
        at: Instant,
    ) {
        if !self.kept {
            return;
        }
        let Some((script, key, owner)) = asked(words) else {
            return;
        };
        if script == Script::Release {
            self.released
                .entry((client, owner.to_vec()))
                .or_insert(order);
            return;
        }
        let released = self.released.get(&(client, owner.to_vec()));
        if !self.twice && released.is_some_and(|&released| released < order) {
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

    /// A note is on its way to `client`.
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

/// Whether `owner` is one of those who share the lock.
fn shares(redis: &Redis, key: &[u8], owner: &[u8]) -> bool {
    let readers = redis.stored(&readers_key(key));
    matches!(readers.map(|entry| &entry.value), Some(Value::Scores(all)) if all.contains_key(owner))
}

/// What a command asks of a lock, its key and the owner token. `None` where it is not about one, but about a
/// wish for one.
fn asked<'a>(words: &[&'a [u8]]) -> Option<(Script, &'a [u8], &'a [u8])> {
    match words {
        [_, _, _, key, ..] if key.ends_with(b":wish") => None,
        [b"SET", key, owner, b"NX", ..] => Some((Script::Grant, key, owner)),
        [b"EVAL" | b"EVALSHA", script, keys, key, rest @ ..] => {
            let keys: usize = std::str::from_utf8(keys).ok()?.parse().ok()?;
            let owner = rest.get(keys.checked_sub(1)?)?;
            let script = Script::find(script).filter(|it| *it != Script::Label);
            Some((script?, key, owner))
        }
        _ => None,
    }
}

/// A line for the log.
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
