//! A value in Redis or Valkey that refuses stale writers (feature `fence-redis`).
//!
//! The value and the highest tokens are in one hash, with the fields `value`, `fence` and `shared`, so
//! they expire, are copied and are deleted together. The server need not be one of the lock's nodes. The
//! connection types are those of the crate `redis`, version 1. No prefix is added to the key.
//!
//! Any client may read the value with `HGET key value`. All writes must go through [`write()`].
//!
//! The protection lasts only as long as the server keeps the token. A server that loses recent writes in a crash, or
//! fails over to a lagging replica, also loses the recent tokens, and may then accept a stale write. The same happens
//! if the key expires while an old holder is still running.
//!
//! ```no_run
//! # async fn f(mut connection: redis::aio::MultiplexedConnection)
//! # -> Result<(), quorumlock::fence::redis::Error> {
//! use quorumlock::{FencingToken, fence::redis};
//!
//! let (old, new) = (FencingToken::from_u64(33), FencingToken::from_u64(34));
//! redis::write(&mut connection, "balance/7", old, "100").await?;
//! redis::write(&mut connection, "balance/7", new, "120").await?;
//! let refused = redis::write(&mut connection, "balance/7", old, "90").await.unwrap_err();
//! assert_eq!(refused.stale().map(|stale| stale.highest), Some(new));
//!
//! let entry = redis::read(&mut connection, "balance/7").await?.unwrap();
//! assert_eq!((entry.value.as_deref(), entry.highest), (Some(&b"120"[..]), new));
//! # Ok(()) }
//! ```

use ::redis::aio::ConnectionLike;
use ::redis::{ErrorKind, FromRedisValue, RedisError, ServerErrorKind};
use sha1_smol::Sha1;

use super::Stale;
use crate::quorum::FencingToken;

/// The contents of a fenced key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Entry {
    /// The last value written, or `None` if tokens have only been checked.
    pub value: Option<Vec<u8>>,
    /// The highest token that a write or a [`check`] has recorded for the key.
    pub highest: FencingToken,
}

/// Why a fenced operation on Redis was not done.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The resource has seen a higher token. Nothing was written; give up the work.
    #[error(transparent)]
    Stale(#[from] Stale),
    /// The key holds something other than a fenced value: another type, an unrelated hash, or a token that is not a
    /// number. The key is left unchanged. Choose another key, or move the existing data.
    #[error("the key holds {found}, and no fenced value; it is left alone")]
    Foreign {
        /// A description of the key's contents.
        found: String,
    },
    /// The connection or the server failed. After a connection error the value may or may not have been written. It is
    /// safe to repeat the write with the same token.
    #[error(transparent)]
    Redis(#[from] RedisError),
}

impl Error {
    /// Returns the refusal, if the error is [`Error::Stale`].
    #[must_use]
    pub fn stale(&self) -> Option<Stale> {
        match self {
            Error::Stale(stale) => Some(*stale),
            _ => None,
        }
    }
}

/// Writes `value` to `key`, unless the key has seen a higher token than `token`.
///
/// # Errors
/// [`Error::Stale`] if the key has seen a higher token, and nothing was written. [`Error::Foreign`] if the key is not a
/// fenced value. [`Error::Redis`] for connection and server errors.
///
/// # Cancel safety
/// If the future is dropped, the value may or may not have been written. It is safe to repeat the write with the same
/// token.
///
/// # Round trips
/// One; two when the server does not know the script yet.
///
/// # Guarantee
/// The server checks and writes atomically: no write succeeds after a write with a higher token, as long as the server
/// keeps the key.
pub async fn write(
    connection: &mut impl ConnectionLike,
    key: impl AsRef<[u8]>,
    token: FencingToken,
    value: impl AsRef<[u8]>,
) -> Result<(), Error> {
    offer(connection, key.as_ref(), token, Some(value.as_ref())).await
}

/// Registers `token` with `key`, which then refuses lower ones. Writes no value.
///
/// Use it if the holder reads first and writes later: after this call, an older holder cannot change the value. The
/// later write must still go through [`write()`], because a newer holder may come in between.
///
/// # Errors
/// As for [`write()`].
///
/// # Cancel safety
/// As for [`write()`].
///
/// # Round trips
/// As for [`write()`].
pub async fn check(
    connection: &mut impl ConnectionLike,
    key: impl AsRef<[u8]>,
    token: FencingToken,
) -> Result<(), Error> {
    offer(connection, key.as_ref(), token, None).await
}

/// Reads the value and the highest token atomically. Returns `None` if the key does not exist. Needs no lock.
///
/// # Errors
/// [`Error::Foreign`] if the key is not a fenced value. [`Error::Redis`] for connection and server errors.
///
/// # Cancel safety
/// Dropping the future has no effect, because the call only reads.
///
/// # Round trips
/// As for [`write()`].
pub async fn read(
    connection: &mut impl ConnectionLike,
    key: impl AsRef<[u8]>,
) -> Result<Option<Entry>, Error> {
    type Answer = (i64, Vec<u8>, Vec<u8>, Option<Vec<u8>>);
    let answer: Answer = run(READ, connection, key.as_ref(), &[]).await?;
    match answer {
        (1, fence, shared, value) => Ok(Some(Entry {
            value,
            highest: parse(&fence)?.max(parse(&shared)?),
        })),
        (0, ..) => Ok(None),
        (_, found, ..) => Err(foreign(&found)),
    }
}

async fn offer(
    connection: &mut impl ConnectionLike,
    key: &[u8],
    token: FencingToken,
    value: Option<&[u8]>,
) -> Result<(), Error> {
    if token.is_none() {
        return Err(Error::Stale(Stale::NO_TOKEN));
    }
    let digits = u64::from(token).to_string();
    let whose = if token.is_shared() { "shared" } else { "fence" };
    let mut arguments = vec![digits.as_bytes(), whose.as_bytes()];
    arguments.extend(value);
    let answer: (i64, Vec<u8>) = run(WRITE, connection, key, &arguments).await?;
    match answer {
        (1, _) => Ok(()),
        (0, highest) => Err(Error::Stale(Stale {
            offered: token,
            highest: parse(&highest)?,
        })),
        (_, found) => Err(foreign(&found)),
    }
}

fn parse(digits: &[u8]) -> Result<FencingToken, Error> {
    let number = std::str::from_utf8(digits)
        .ok()
        .and_then(|text| text.parse().ok());
    number
        .map(FencingToken::from_u64)
        .ok_or_else(|| foreign(b"a token that is no 64-bit number"))
}

fn foreign(found: &[u8]) -> Error {
    Error::Foreign {
        found: String::from_utf8_lossy(found).into_owned(),
    }
}

const WRITE: &str = include_str!("write.lua");
const READ: &str = include_str!("read.lua");

/// Runs the script with `EVALSHA`, and falls back to `EVAL` after `NOSCRIPT`, which means that nothing ran. `EVAL`
/// also caches the script, and needs no permission for `SCRIPT LOAD`.
async fn run<T: FromRedisValue>(
    script: &str,
    connection: &mut impl ConnectionLike,
    key: &[u8],
    arguments: &[&[u8]],
) -> Result<T, RedisError> {
    let command = |name: &str, script: &str| {
        let mut command = ::redis::cmd(name);
        command.arg(script).arg(1).arg(key).arg(arguments);
        command
    };
    let sha = Sha1::from(script).digest().to_string();
    let answer = command("EVALSHA", &sha).query_async(connection).await;
    match answer {
        Err(error) if error.kind() == ErrorKind::Server(ServerErrorKind::NoScript) => {
            command("EVAL", script).query_async(connection).await
        }
        answer => answer,
    }
}
