//! The libFuzzer entry point of [`swarm_fuzz::signature`].
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &str| swarm_fuzz::signature::check(input));
