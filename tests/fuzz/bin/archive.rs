//! The libFuzzer entry point of [`swarm_fuzz::archive`].
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| swarm_fuzz::archive::check(input));
