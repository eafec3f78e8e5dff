//! Hands [`flotilla_fuzz::text_target`] to libFuzzer.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| flotilla_fuzz::text_target::check(data));
