//! Fuzzes the parser of configuration files.
#![no_main]

use support::fuzz::settings;

libfuzzer_sys::fuzz_target!(|data: &[u8]| settings::config(data));
