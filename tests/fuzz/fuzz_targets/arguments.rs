//! Fuzzes the parser of the command's arguments.
#![no_main]

// The command has no library target, so its parser is included by path.
#[path = "../../../crates/cli/src/args.rs"]
#[allow(dead_code)]
mod args;
#[path = "../../../crates/cli/src/exit.rs"]
#[allow(dead_code)]
mod exit;
#[path = "../../../crates/cli/src/fuzz.rs"]
mod fuzz;
#[path = "../../../crates/cli/src/help.rs"]
mod help;
#[path = "../../../crates/cli/src/settings.rs"]
#[allow(dead_code)]
mod settings;
#[path = "../../../crates/cli/src/tips.rs"]
mod tips;

libfuzzer_sys::fuzz_target!(|data: &[u8]| fuzz::arguments(data));
