//! The libFuzzer entry point of [`swarm_fuzz::layer`].
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| swarm_fuzz::layer::check(input));
