//! The libFuzzer entry point of [`swarm_fuzz::log`].
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| swarm_fuzz::log::check(input));
