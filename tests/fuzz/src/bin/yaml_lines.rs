//! Hands [`flotilla_fuzz::yaml_lines`] to libFuzzer.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| flotilla_fuzz::yaml_lines::check(data));
