//! The libFuzzer entry point of [`swarm_fuzz::registry`].
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| swarm_fuzz::registry::check(input));
