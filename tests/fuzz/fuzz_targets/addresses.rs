//! Fuzzes the parser of node URLs.
#![no_main]

use support::fuzz::settings;

libfuzzer_sys::fuzz_target!(|data: &[u8]| settings::address(data));
