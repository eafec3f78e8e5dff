//! Hands [`flotilla_fuzz::versions`] to libFuzzer.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| flotilla_fuzz::versions::check(data));
