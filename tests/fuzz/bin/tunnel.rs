//! The libFuzzer entry point of [`swarm_fuzz::tunnel`].
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| swarm_fuzz::tunnel::check(input));
