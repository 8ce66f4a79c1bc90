//! The sorted-set commands. Sorted sets store the highest fencing tokens, the readers of a lock, and the queues of
//! waiting clients.

use std::collections::BTreeMap;

use super::data::{Entry, Value};
use super::redis::{Answer, Error, Redis, SYNTAX, WRONG_TYPE, integer};
use super::resp::Reply;

type Scores = BTreeMap<Vec<u8>, f64>;

impl Redis {
    /// A command on a sorted set.
    pub(super) fn sorted(&mut self, name: &str, key: &[u8], args: &[&[u8]]) -> Answer {
        // A real server validates the options before it checks the key's type.
        if matches!((name, args), ("ZADD", [b"GT", b"NX", ..])) && !self.version.starts_with("6.0")
        {
            return Err("ERR GT, LT, and/or NX options at the same time are not compatible".into());
        }
        let scores = self.scores(key)?;
        let count = scores.map_or(0, BTreeMap::len);
        match (name, args) {
            ("ZSCORE", [member]) => {
                let score = scores.and_then(|scores| scores.get(*member));
                Ok(score.map_or(Reply::Nil, |score| Reply::Double(*score)))
            }
            ("ZCARD", []) => Ok(Reply::Int(count as i64)),
            ("ZRANGE", [from, to, b"WITHSCORES"]) => range(scores, integer(from)?, integer(to)?),
            ("ZRANGE", [b"0", b"-1"]) => {
                let members = scores.into_iter().flat_map(BTreeMap::keys);
                Ok(Reply::Array(members.map(Reply::bulk).collect()))
            }
            ("ZADD", [options @ .., score, member]) => self.add(key, options, (score, member)),
            ("ZREM", [member]) => self.keep(key, |of, _| of != *member),
            ("ZREMRANGEBYSCORE", [b"-inf", end]) => {
                let end = end.strip_prefix(b"(").ok_or(SYNTAX)?;
                let end = float(end)?;
                self.keep(key, |_, score| score >= end)
            }
            _ => Err(SYNTAX.into()),
        }
    }

    fn scores(&self, key: &[u8]) -> Result<Option<&Scores>, Error> {
        match self.stored(key).map(|entry| &entry.value) {
            None => Ok(None),
            Some(Value::Scores(scores)) => Ok(Some(scores)),
            Some(Value::Text(_)) => Err(WRONG_TYPE.into()),
        }
    }

    /// `ZADD key [GT] [CH] score member`
    fn add(&mut self, key: &[u8], options: &[&[u8]], (score, member): (&[u8], &[u8])) -> Answer {
        let (greater, changes) = (options.contains(&&b"GT"[..]), options.contains(&&b"CH"[..]));
        let old_server = self.version.starts_with("6.0") && greater;
        if options.len() != usize::from(greater) + usize::from(changes) || old_server {
            return Err(SYNTAX.into());
        }
        let score = float(score)?;
        let mut scores = self.scores(key)?.cloned().unwrap_or_default();
        let before = scores.get(member).copied();
        if before.is_some_and(|before| before == score || greater && before > score) {
            return Ok(Reply::Int(0));
        }
        scores.insert(member.to_vec(), score);
        self.store(key, scores);
        Ok(Reply::Int(i64::from(before.is_none() || changes)))
    }

    /// Removes the members for which `stay` is false, and returns their number.
    fn keep(&mut self, key: &[u8], stay: impl Fn(&[u8], f64) -> bool) -> Answer {
        let mut scores = self.scores(key)?.cloned().unwrap_or_default();
        let before = scores.len();
        scores.retain(|member, score| stay(member, *score));
        let removed = before - scores.len();
        if removed > 0 {
            self.store(key, scores);
        }
        Ok(Reply::Int(removed as i64))
    }

    /// Stores the set with the key's existing expiry. An empty set deletes the key.
    fn store(&mut self, key: &[u8], scores: Scores) {
        let entry = self.stored(key);
        let expires = entry.and_then(|entry| entry.expires);
        let value = Value::Scores(scores);
        let entry = match &value {
            Value::Scores(scores) if scores.is_empty() => None,
            _ => Some(Entry { value, expires }),
        };
        self.data.put(key, entry);
    }
}

/// Members and scores by rank, lowest first. Negative ranks count from the end.
fn range(scores: Option<&Scores>, from: i64, to: i64) -> Answer {
    let mut all: Vec<_> = scores.into_iter().flatten().collect();
    all.sort_by(|one, other| one.1.total_cmp(other.1));
    let place = |at: i64| if at < 0 { at + all.len() as i64 } else { at };
    let (from, to) = (place(from).max(0), place(to));
    let wanted = (0..).zip(&all).filter(|(at, _)| (from..=to).contains(at));
    let pair = |(_, (member, score)): (i64, &(&Vec<u8>, &f64))| {
        [Reply::bulk(member), Reply::Double(**score)]
    };
    Ok(Reply::Array(wanted.flat_map(pair).collect()))
}

fn float(text: &[u8]) -> Result<f64, &'static str> {
    let text = std::str::from_utf8(text).ok();
    let score = text.and_then(|text| text.parse::<f64>().ok());
    let score = score.filter(|score| !score.is_nan());
    score.ok_or("ERR value is not a valid float")
}
