//! The fencing tokens that clients get, while nodes die and come back.

mod churn;
mod slots;
mod tokens;
mod writer;
