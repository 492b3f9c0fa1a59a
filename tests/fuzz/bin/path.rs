//! The libFuzzer entry point of [`swarm_fuzz::path`].
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &str| swarm_fuzz::path::check(input));
