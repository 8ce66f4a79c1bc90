//! Redis and Valkey, without I/O: operations become commands, and their replies are read back.
//!
//! This is the stored format (P13). The scripts beside these files are what a server does in one step.

pub(crate) mod admin;
pub(crate) mod errors;
pub(crate) mod replies;
pub(crate) mod requests;
mod script;
pub(crate) mod words;

pub(crate) use script::Script;
