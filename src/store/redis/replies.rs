//! Parses RESP replies from a stream of bytes.
//!
//! Most replies are short, simple and arrive whole. They are parsed in one pass, five times as fast as with redis-rs.
//! For any other reply the parser first finds the end, resuming its search after each read, so that a list which
//! arrives in a thousand pieces is not scanned a thousand times. redis-rs parses the types that are not simple.

use redis::Value;

use crate::proto::{Fault, FaultKind};

/// The bytes received from a server, and how far they have been parsed.
#[derive(Debug, Default)]
pub(crate) struct Replies {
    bytes: Vec<u8>,
    /// Where the next reply begins.
    start: usize,
    /// The position up to which the search for the end of that reply has scanned.
    seen: usize,
    /// How many values of that reply remain to be scanned, counting the reply itself and all nested elements.
    missing: usize,
    /// Where the received bytes end.
    end: usize,
}

/// The number of bytes that are read at once, enough for a few hundred replies.
const ROOM: usize = 32 << 10;

/// The length limit of a single line, such as an error or a header.
const LINE: usize = 16 << 10;

/// The deepest nesting of arrays that the fast path parses.
const DEPTH: u32 = 4;

impl Replies {
    /// The buffer for the next bytes. It is never empty.
    pub(crate) fn room(&mut self) -> &mut [u8] {
        if self.start > 0 {
            self.bytes.copy_within(self.start..self.end, 0);
            self.seen -= self.start;
            self.end -= self.start;
            self.start = 0;
        }
        if self.end == 0 && self.bytes.len() != ROOM {
            self.bytes = vec![0; ROOM];
        } else if self.end == self.bytes.len() {
            self.bytes.resize(2 * self.end, 0);
        }
        &mut self.bytes[self.end..]
    }

    /// Records that `count` bytes were put into [`Replies::room`].
    pub(crate) fn received(&mut self, count: usize) {
        self.end = self.bytes.len().min(self.end + count);
    }

    /// Removes and returns the next reply, if it has arrived completely.
    ///
    /// # Errors
    /// The bytes are not RESP, or the reply is longer than `limit`. The connection is then unusable.
    #[inline]
    pub(crate) fn next(&mut self, limit: usize) -> Result<Option<Value>, Fault> {
        let end = self.end.min(self.start + limit);
        let mut rest = &self.bytes[self.start..end];
        if self.seen == self.start
            && let Some(value) = simple(&mut rest, DEPTH)
        {
            self.seen = end - rest.len();
            self.start = self.seen;
            return Ok(Some(value));
        }
        self.next_of_any_kind(limit)
    }

    fn next_of_any_kind(&mut self, limit: usize) -> Result<Option<Value>, Fault> {
        if !self.is_whole(limit)? {
            return match self.end - self.start > limit {
                true => Err(protocol_error("a reply without end")),
                false => Ok(None),
            };
        }
        let whole = &self.bytes[self.start..self.seen];
        let value = match simple(&mut &*whole, DEPTH) {
            Some(value) => value,
            None => redis::parse_redis_value(whole)
                .map_err(|_| protocol_error("something that is no reply"))?,
        };
        self.start = self.seen;
        Ok(Some(value))
    }

    /// Continues the search for the end of the next reply. Returns whether the reply has arrived completely.
    fn is_whole(&mut self, limit: usize) -> Result<bool, Fault> {
        if self.seen == self.start {
            self.missing = 1;
        }
        while self.missing > 0 {
            let rest = &self.bytes[self.seen..self.end];
            let Some((&kind, rest)) = rest.split_first() else {
                return Ok(false);
            };
            if !b"+-:$*_,#(=!~>%".contains(&kind) {
                return Err(protocol_error("something that is no reply"));
            }
            let Some((line, rest)) = split_line(rest) else {
                return match rest.len() > LINE {
                    true => Err(protocol_error("a line without end")),
                    false => Ok(false),
                };
            };
            let count = || match number(line) {
                Some(-1) => Ok(0),
                Some(count) if (0..=limit as i64).contains(&count) => Ok(count as usize),
                _ => Err(protocol_error("a reply without end")),
            };
            let (body, children) = match kind {
                b'$' | b'=' | b'!' if line == b"-1" => (0, 0),
                b'$' | b'=' | b'!' => (count()? + 2, 0),
                b'*' | b'~' | b'>' => (0, count()?),
                b'%' => (0, 2 * count()?),
                _ => (0, 0),
            };
            if rest.len() < body {
                return Ok(false);
            }
            self.seen += 1 + line.len() + 2 + body;
            self.missing += children;
            self.missing -= 1;
        }
        Ok(true)
    }
}

fn split_line(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let end = bytes.windows(2).position(|two| two == b"\r\n")?;
    Some((&bytes[..end], &bytes[end + 2..]))
}

fn number(digits: &[u8]) -> Option<i64> {
    match *digits {
        [ones @ b'0'..=b'9'] => Some((ones - b'0').into()),
        [tens @ b'0'..=b'9', ones @ b'0'..=b'9'] => {
            Some(((tens - b'0') * 10 + (ones - b'0')).into())
        }
        _ => std::str::from_utf8(digits).ok()?.parse().ok(),
    }
}

/// Parses one value of a simple type from the start of `bytes`, and advances past it. Returns `None` if the value is
/// incomplete or of another type.
fn simple(bytes: &mut &[u8], depth: u32) -> Option<Value> {
    let (&kind, rest) = bytes.split_first()?;
    let (line, mut rest) = split_line(rest)?;
    let value = match kind {
        b'+' if line == b"OK" => Value::Okay,
        b':' => Value::Int(number(line)?),
        b'_' => Value::Nil,
        b'$' if line == b"-1" => Value::Nil,
        b'$' => {
            let length = usize::try_from(number(line)?).ok()?;
            let (text, after) = rest.split_at_checked(length)?;
            rest = after.strip_prefix(b"\r\n")?;
            Value::BulkString(text.to_vec())
        }
        b'*' => {
            let depth = depth.checked_sub(1)?;
            let count = usize::try_from(number(line)?).ok()?;
            let values = (0..count).map(|_| simple(&mut rest, depth));
            Value::Array(values.collect::<Option<_>>()?)
        }
        _ => return None,
    };
    *bytes = rest;
    Some(value)
}

fn protocol_error(what: &str) -> Fault {
    Fault::new(FaultKind::Protocol, format!("the server sent {what}"))
}
