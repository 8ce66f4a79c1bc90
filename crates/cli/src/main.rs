//! The command: work under a lock from a crontab or a script, and an operator's looks at locks.
//!
//! ```text
//!   args ─► settings (file ◄ environment ◄ arguments) ─► Client ─► run | look | release | config
//! ```
//!
//! It stands on the library's public calls alone.
#![deny(unsafe_code)]
#![warn(unreachable_pub)]
#![cfg_attr(
    not(test),
    warn(clippy::unwrap_used, clippy::expect_used, clippy::panic)
)]

#[cfg(not(unix))]
compile_error!("the command `quorumlock` needs Unix: process groups, terminals and signals");

mod args;
mod config;
mod exit;
#[cfg(test)]
mod fuzz;
mod help;
mod holder;
mod look;
mod out;
mod pages;
mod release;
mod run;
mod settings;
mod table;

use std::process::ExitCode;

use clap::Parser;
use quorumlock::Client;

use args::{Cli, Verb};
use exit::Failure;
use out::Out;

fn main() -> ExitCode {
    if run::watchdog::is_meant() {
        run::watchdog::watch();
        return ExitCode::SUCCESS;
    }
    let cli = match Cli::try_parse() {
        Ok(cli) => cli,
        Err(error) => {
            // Help and version are no errors, and go to standard output.
            let code = if error.use_stderr() {
                exit::USAGE
            } else {
                exit::OK
            };
            let _ = error.print();
            return ExitCode::from(code);
        }
    };
    let out = Out {
        json: cli.common.json,
    };
    let code = act(cli, out).unwrap_or_else(|error| {
        out.complain(error.kind(), &error.text);
        error.code
    });
    out::flush();
    ExitCode::from(code)
}

fn act(cli: Cli, out: Out) -> Result<u8, Failure> {
    let common = &cli.common;
    let settings = || settings::find(common, &[], out.warner());
    let client = || Ok::<_, Failure>(Client::with_config(settings()?.config)?);
    match cli.verb {
        Verb::Run(run) => run::run(common, &run, out),
        Verb::Status { resource } => runtime()?.block_on(look::status(&client()?, &resource, out)),
        Verb::List { prefix } => runtime()?.block_on(look::list(&client()?, &prefix, out)),
        Verb::Release { resource, force } => {
            runtime()?.block_on(release::release(&client()?, &resource, force, out))
        }
        Verb::Check => runtime()?.block_on(look::check(&client()?, out)),
        Verb::Config => config::config(&settings()?, out),
        Verb::Sql { fence: false } => Ok(pages::put(quorumlock::POSTGRES_TABLE.as_bytes())),
        Verb::Sql { fence: true } => {
            Ok(pages::put(quorumlock::fence::sql::CREATE_TABLE.as_bytes()))
        }
        Verb::Completions { shell } => Ok(pages::completions(shell)),
        Verb::Man { subcommand } => pages::man(subcommand.as_deref()),
    }
}

/// One thread does: the library has its own.
fn runtime() -> std::io::Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
}
