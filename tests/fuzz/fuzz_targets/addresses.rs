//! URLs of nodes.
#![no_main]

use support::fuzz::settings;

libfuzzer_sys::fuzz_target!(|data: &[u8]| settings::address(data));
