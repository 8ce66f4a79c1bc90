//! Fencing tokens increase from one holder of a resource to the next. An attached guard keeps its token, and shared
//! holders are not ordered among themselves.

use quorumlock::testing::world::ProcessId;
use quorumlock::{FencingToken, Held};

use super::Seen;

pub fn next(seen: &Seen, process: ProcessId, held: &Held, attached: bool) -> Result<(), String> {
    let token = held.fencing_token();
    for name in held.resources() {
        let mut tokens = seen.tokens.borrow_mut();
        let (alone, shared) = tokens
            .entry(name.to_vec())
            .or_insert((FencingToken::NONE, FencingToken::NONE));
        let (before, ordered) = match token.is_shared() {
            true => (*alone, token > *alone),
            false if attached => (*alone, token == *alone),
            false => ((*alone).max(*shared), token > (*alone).max(*shared)),
        };
        match token.is_shared() {
            true => *shared = token.max(*shared),
            false => *alone = token,
        }
        if seen.plan.is_sound() && !ordered {
            let name = name.escape_ascii();
            return Err(format!(
                "c{process}: token {token} after {before} on {name}"
            ));
        }
    }
    Ok(())
}
