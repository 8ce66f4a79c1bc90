//! A Rust port of `settings.lua`.

use super::redis::Answer;
use super::resp::Reply;
use super::scripts::{Call, number, text};

pub(super) fn settings(script: &mut Call<'_>, keys: &[&[u8]], argv: &[&[u8]]) -> Answer {
    let now = script.redis.millis();
    let stored = text(script.call(&[b"GETRANGE", keys[0], b"0", b"32767"])?);
    let (mut lines, mut since, mut latest) = (Vec::new(), now, now);
    for line in stored.split(|&byte| byte == b'\n') {
        let words: Vec<_> = line.splitn(5, |&byte| byte == b' ').collect();
        let [id, first, last, expires, _text] = words[..] else {
            continue;
        };
        let is_number = |word: &[u8]| !word.is_empty() && word.iter().all(u8::is_ascii_digit);
        let is_valid = !id.is_empty() && [first, last, expires].into_iter().all(is_number);
        let expires = number(expires) as i64;
        if !is_valid || expires <= now {
            continue;
        }
        if argv.first() == Some(&id) {
            since = number(first) as i64;
        } else if lines.len() < if argv.is_empty() { 8 } else { 7 } {
            lines.push(line.to_vec());
            latest = latest.max(expires);
        }
    }
    if let [id, entry, lifetime] = *argv {
        let expires = now + number(lifetime) as i64;
        let times = format!(" {since} {now} {expires} ");
        lines.insert(0, [id, times.as_bytes(), entry].concat());
        let ttl = (latest.max(expires) - now).to_string();
        script.call(&[b"SET", keys[0], &lines.join(&b'\n'), b"PX", ttl.as_bytes()])?;
    }
    let record = Reply::bulk(lines.join(&b'\n'));
    Ok(Reply::Array(vec![Reply::Int(now), record]))
}
