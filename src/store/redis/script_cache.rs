//! What one connection knows about the server's cache of scripts.
//!
//! The first call of a script carries its text, and later calls only its digest. They need not wait for the first
//! reply, because the server works in order. The cache can be flushed, and newer servers evict from it, so any call by
//! digest may have to be repeated. `SCRIPT LOAD` would prevent only the eviction, and needs another permission.

use std::mem;

use redis::Value;

use super::Script;
use super::errors::code;

#[derive(Default)]
pub(super) struct ScriptCache {
    sent: [bool; Script::ALL.len()],
    generation: Generation,
    digests: Digests,
}

/// Counts how often the cache was found empty. All calls in flight fail together then, and only the first of them
/// must cause the texts to be sent again.
pub(super) type Generation = u32;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Digests {
    #[default]
    Untested,
    Accepted,
    /// The latest digest was unknown. If the next is too, the server caches nothing, or a proxy spreads the calls.
    Missed,
    Unusable,
}

impl ScriptCache {
    /// Records a call of `script`. Returns `None` if the call must carry the text.
    pub(super) fn on_call(&mut self, script: Script) -> Option<Generation> {
        // If the server rejects a digest, the call is sent again, and then runs after requests that were sent later. A
        // forced release would delete the keys that those have set, and the write of a marker is not kept for sending
        // again. So these two scripts always carry their text.
        let may_repeat = !matches!(script, Script::Force | Script::WriteMarker);
        let was_sent = mem::replace(&mut self.sent[script as usize], may_repeat);
        (was_sent && self.digests != Digests::Unusable).then_some(self.generation)
    }

    /// Makes the next call of each script carry its text.
    pub(super) fn forget(&mut self) {
        self.sent.fill(false);
        self.generation = self.generation.wrapping_add(1);
    }

    /// Reads the replies to a call by digest. Returns whether the server has rejected the digest.
    pub(super) fn on_replies(&mut self, generation: Generation, replies: &[Value]) -> bool {
        let Some(error) = replies.iter().find(|reply| self.is_rejection(reply)) else {
            if self.digests != Digests::Unusable && !matches!(replies, [Value::ServerError(_), ..])
            {
                self.digests = Digests::Accepted;
            }
            return false;
        };
        if generation == self.generation {
            self.forget();
            self.digests = match (code(error), self.digests) {
                ("NOSCRIPT", Digests::Untested | Digests::Accepted) => Digests::Missed,
                _ => Digests::Unusable,
            };
        }
        true
    }

    fn is_rejection(&self, reply: &Value) -> bool {
        let Value::ServerError(error) = reply else {
            return false;
        };
        let text = error.details().unwrap_or_default().to_ascii_lowercase();
        // A proxy may refuse the command without naming it. An error from inside a script says so.
        let may_be_refusal = self.digests != Digests::Accepted
            && matches!(code(reply), "NOPERM" | "ERR")
            && !text.contains("script");
        code(reply) == "NOSCRIPT" || text.contains("evalsha") || may_be_refusal
    }
}
