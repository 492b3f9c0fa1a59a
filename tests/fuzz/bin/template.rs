//! The libFuzzer entry point of [`swarm_fuzz::template`].
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &str| swarm_fuzz::template::check(input));
