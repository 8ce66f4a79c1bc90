//! Tests of the fencing tokens that clients get, also while nodes crash and restart.

mod churn;
mod slots;
mod tokens;
mod writer;
