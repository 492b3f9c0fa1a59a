//! The libFuzzer entry point of [`swarm_fuzz::sops`].
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &str| swarm_fuzz::sops::check(input));
