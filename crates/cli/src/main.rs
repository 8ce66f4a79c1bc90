//! The command: runs a job under a lock, and lets operators inspect locks and nodes.
//!
//! ```text
//!   args ─► settings (file ◄ environment ◄ arguments) ─► Client ─► run | inspect | release | config
//! ```
//!
//! It uses the library's public API, and a few functions that are hidden from its documentation.
#![deny(unsafe_code)]
#![warn(unreachable_pub)]
#![cfg_attr(
    not(test),
    warn(clippy::unwrap_used, clippy::expect_used, clippy::panic)
)]

#[cfg(not(unix))]
compile_error!("the command `quorumlock` needs Unix: process groups, terminals and signals");

mod args;
mod causes;
mod config;
mod drift;
mod exit;
#[cfg(test)]
mod fuzz;
mod grace;
mod help;
mod holder;
mod inspect;
mod layout;
mod marks;
mod out;
mod pages;
mod permits;
mod prefix;
mod progress;
mod release;
mod run;
mod settings;
mod signals;
mod table;
mod tips;
mod watch;

use std::io::Write;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::ExitCode;

use quorumlock::Client;

use args::{Action, Cli, Keys};
use exit::Failure;
use out::Out;

fn main() -> ExitCode {
    if run::watchdog::is_requested() {
        run::watchdog::watch();
        return ExitCode::SUCCESS;
    }
    let cli = match Cli::from_words(std::env::args_os()) {
        Ok(cli) => cli,
        Err(error) => {
            // clap returns `--help` and `--version` as errors. They go to standard output, and exit with 0.
            let code = if error.use_stderr() {
                exit::USAGE
            } else {
                exit::OK
            };
            let _ = match settings::redact(&error.to_string(), std::env::args_os()) {
                Some(message) => std::io::stderr().write_all(message.as_bytes()),
                None => error.print(),
            };
            return ExitCode::from(code);
        }
    };
    let out = Out {
        json: cli.common.json,
    };
    // After a panic only the exit status is left to set, because the panic hook has written or queued the message.
    let outcome = catch_unwind(AssertUnwindSafe(|| act(cli, out))).unwrap_or(Ok(exit::INTERNAL));
    let code = outcome.unwrap_or_else(|error| {
        out.report(error.kind(), &error.text);
        error.code
    });
    out::flush();
    ExitCode::from(code)
}

fn act(cli: Cli, out: Out) -> Result<u8, Failure> {
    signals::exit_on_signals_as_init()?;
    let common = &cli.common;
    let settings = || settings::find(common, &[], out.warner());
    let client = |keys: Keys| {
        let config = settings::find(common, &keys.overrides(), out.warner())?.config;
        Ok::<_, Failure>(Client::with_config(config)?)
    };
    match cli.action {
        Action::Run(run) => run::run(common, &run, out),
        Action::Status {
            resource,
            permits,
            keys,
        } => runtime()?.block_on(inspect::status(&client(keys)?, &resource, permits, out)),
        Action::List { prefix, keys } => {
            runtime()?.block_on(inspect::list(&client(keys)?, &prefix, out))
        }
        Action::Release {
            resource,
            force,
            keys,
        } => runtime()?.block_on(release::release(&client(keys)?, &resource, force, out)),
        Action::Watch { resource, keys } => {
            runtime()?.block_on(watch::watch(&client(keys)?, &resource, out))
        }
        Action::Marks { prefix, keys } => {
            runtime()?.block_on(marks::list(&client(keys)?, &prefix, out))
        }
        Action::Forget {
            resource,
            expired,
            keys,
        } => {
            let (client, name) = (client(keys)?, resource.unwrap_or_default());
            match expired {
                true => runtime()?.block_on(marks::forget_expired(&client, &name, out)),
                false => runtime()?.block_on(marks::forget(&client, &name, out)),
            }
        }
        Action::Check {
            drift: Some(span), ..
        } => runtime()?.block_on(drift::check(settings()?.config, span, out)),
        Action::Check { restart, wait, .. } => {
            let restart_wait = restart.then(|| wait.unwrap_or_default());
            runtime()?.block_on(inspect::check(settings()?.config, restart_wait, out))
        }
        Action::Config { toml: false } => config::config(&settings()?, out),
        Action::Config { toml: true } => config::toml(&settings()?, out),
        Action::Sql { fence: false } => pages::put(quorumlock::POSTGRES_TABLE.as_bytes()),
        Action::Sql { fence: true } => pages::put(quorumlock::fence::sql::CREATE_TABLE.as_bytes()),
        Action::Completions { shell } => pages::completions(shell),
        Action::Man { subcommand } => pages::man(subcommand.as_deref()),
    }
}

/// Builds a single-threaded runtime. One thread is enough, because the client does its I/O on a thread of its own.
fn runtime() -> std::io::Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
}
