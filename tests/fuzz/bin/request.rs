//! The libFuzzer entry point of [`swarm_fuzz::request`].
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| swarm_fuzz::request::check(input));
