//! End-to-end tests of the command, with real processes and real servers.
//!
//! Each case runs once by default. The full tier adds repetitions and longer runs.

mod at_least;
mod attempts;
mod blocked_output;
mod check;
mod clock_steps;
mod common;
mod container;
mod drift;
mod escapes;
mod exits;
mod flock;
mod holders;
mod inheritance;
mod killed;
mod loss;
mod messages;
mod mistakes;
mod once;
mod operator;
mod postgres;
mod procedures;
mod pty;
mod recommended;
mod release;
mod round_trips;
mod schedules;
mod screen;
mod sentinel;
mod sets;
mod settings;
mod shipped_files;
mod signals;
mod standbys;
mod stores;
mod terminal;
mod tls;
mod waiting;
mod watch;
