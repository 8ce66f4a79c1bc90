//! The in-memory server without its simulated network. Only `tests/servers/redis/in_memory_twin.rs` uses it.

use std::time::Duration;

use super::redis::{Redis, Session};
use super::resp;
pub use super::rng::Rng as Chance;
use crate::clock::Instant;
use crate::store::redis::Script;

/// The id of the second connection, which [`Bare::listen`] subscribes to channels.
const LISTENER: u64 = u64::MAX;

/// The Lua source of the library's script with this name, as it is sent to a server. It is empty for an unknown name.
#[must_use]
pub fn script_text(name: &str) -> &'static str {
    let script = Script::ALL.into_iter().find(|it| format!("{it:?}") == name);
    script.map_or("", Script::text)
}

/// A server with one connection. The caller supplies the time of each command.
#[derive(Clone, Debug)]
pub struct Bare {
    redis: Redis,
    session: Session,
}

impl Bare {
    /// A server that reports this connection id, run id and version.
    #[must_use]
    pub fn new(connection: u64, run_id: &str, version: &str) -> Self {
        let start = Instant::from_nanos(0);
        let mut redis = Redis::new(run_id.to_owned(), start);
        let shown = Duration::from_nanos(redis.wall_clock.at(start));
        redis.wall_clock.step(shown, false);
        redis.version = version.to_owned();
        let session = Session::new(connection);
        Bare { redis, session }
    }

    /// Subscribes a second connection to `channel`, or unsubscribes it.
    pub fn listen(&mut self, channel: &[u8], listens: bool) {
        let command: &[u8] = if listens {
            b"SUBSCRIBE"
        } else {
            b"UNSUBSCRIBE"
        };
        let _ = self
            .redis
            .call(&mut Session::new(LISTENER), &[command, channel]);
        self.redis.pushed.clear();
    }

    /// The messages that the second connection has been sent since the last call.
    #[must_use]
    pub fn take_messages(&mut self) -> Vec<u8> {
        let mut out = Vec::new();
        for (_, message) in self.redis.pushed.drain(..) {
            message.write(false, &mut out);
        }
        out
    }

    /// Executes one command at the Unix time `time`. Returns the encoded reply, with any push messages for this
    /// connection.
    #[must_use]
    pub fn answer(&mut self, mut command: &[u8], time: Duration) -> Vec<u8> {
        let at = Instant::from_nanos(0).after(time);
        let mut out = Vec::new();
        if let Some(words) = resp::command(&mut command) {
            self.redis.answer(&mut self.session, &words, at, &mut out);
        }
        out
    }
}
