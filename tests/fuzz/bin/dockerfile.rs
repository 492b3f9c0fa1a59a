//! The libFuzzer entry point of [`swarm_fuzz::dockerfile`].
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &str| swarm_fuzz::dockerfile::check(input));
