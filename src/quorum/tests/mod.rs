//! Exhaustive checks of the rules. The models of single rules are beside them, in `fence/tests` and
//! `roster/tests`.

mod protocol;
pub(crate) mod search;
mod single_try;
