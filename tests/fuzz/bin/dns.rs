//! The libFuzzer entry point of [`swarm_fuzz::dns`].
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| swarm_fuzz::dns::check(input));
