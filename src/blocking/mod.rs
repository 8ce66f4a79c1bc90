//! The same locks for programs without async: every call blocks its thread until it is done.
//!
//! ```
//! # #[cfg(feature = "test-util")] {
//! # (|| {
//! use quorumlock::blocking::Client;
//!
//! let client = Client::in_memory(5); // Client::open(["redis://a", "redis://b", "redis://c"])?
//! let guard = client.lock("nightly").acquire()?;
//! assert!(guard.is_held());
//! drop(guard); // Releases the lock.
//! # Ok::<(), Box<dyn std::error::Error>>(()) })().unwrap();
//! # }
//! ```
//!
//! This is a thin wrapper: settings, errors, guarantees and round trips are the same as for the async calls of the same
//! name. A client talks to its nodes on a thread of its own, so a caller needs no runtime; the caller sleeps until that
//! thread has the answer. The same thread extends held locks, however long the caller is busy.
//!
//! Three things are different:
//!
//! - A call cannot be cancelled. It is bounded by the setting `wait` ([`Lock::wait`]), or ended by
//!   [`Client::close`] on another thread.
//! - [`Lock::run`] cannot stop a closure when the lock is lost. The closure must check
//!   [`Held::is_held`](crate::Held::is_held) before each step that matters, or another thread must
//!   [`wait_for`] [`Held::lost`](crate::Held::lost).
//! - These calls work inside an async runtime and never panic there, but they block its thread and
//!   every task on it. Use them in `spawn_blocking`, or use the async API.
//!
//! To call a method that has no blocking version, use [`wait`] and [`Client::as_async`]:
//!
//! ```
//! # #[cfg(feature = "test-util")] {
//! # (|| {
//! use quorumlock::blocking::{Client, wait};
//!
//! let client = Client::in_memory(5);
//! let guard = client.lock("nightly").acquire()?;
//! let listing = wait(client.as_async().list(""));
//! assert_eq!(listing.locks.len(), 1);
//! # drop(guard);
//! # Ok::<(), Box<dyn std::error::Error>>(()) })().unwrap();
//! # }
//! ```

// Rustdoc lists the methods of `Client` and `Lock` in the order of these modules, which the blank lines keep from being sorted.
mod client;

mod lock;

mod fail_open;
mod guard;
mod jobs;
mod wait;

pub use client::Client;
pub use fail_open::FailOpen;
pub use guard::Guard;
pub use jobs::{Campaign, Job, Leader, Watcher};
pub use lock::Lock;
pub use wait::{wait, wait_for};
