//! The public API, on in-memory nodes or without any. Nothing here needs a server.

mod config;
mod fuzz;
mod in_memory;
mod types;
