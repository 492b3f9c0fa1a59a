//! The libFuzzer entry point of [`swarm_fuzz::compose`].
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &str| swarm_fuzz::compose::check(input));
