//! Hands [`flotilla_fuzz::environment`] to libFuzzer.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| flotilla_fuzz::environment::check(data));
