//! The server without its connections, for `tests/servers/redis/in_memory_twin.rs` and nobody else.

use std::time::Duration;

use super::redis::{Redis, Session};
use super::resp;
pub use super::rng::Rng as Chance;
use crate::clock::Instant;

/// A server with one connection, which is told the time.
#[derive(Clone, Debug)]
pub struct Bare {
    redis: Redis,
    session: Session,
}

impl Bare {
    /// A server that says this of itself, and of the connection.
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

    /// The reply to one command, with its notifications, executed at the Unix time `time`.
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
