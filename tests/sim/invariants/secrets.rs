//! No error contains an owner token, even if a node's reply does. Anyone who found the token in a log could use it to
//! release the lock.

use std::fmt::{Debug, Display};

/// Owner tokens have 40 hex digits. A sequence of at least this many hex digits counts as a leak.
const MOST_DIGITS: usize = 16;

pub fn check(error: &(impl Display + Debug)) -> Result<(), String> {
    let said = format!("{error} {error:?}");
    let mut words = said.split(|c: char| !c.is_ascii_hexdigit());
    match words.find(|word| word.len() >= MOST_DIGITS) {
        Some(word) => Err(format!("an owner token in an error, {word}: {error}")),
        None => Ok(()),
    }
}
