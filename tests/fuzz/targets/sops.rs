//! Fuzzes the decryption of SOPS files. Any text either decrypts, or yields an error. The corpus is encrypted to `KEY`.
#![no_main]

use std::sync::LazyLock;

use libfuzzer_sys::fuzz_target;
use swarm_sops::{Key, Options, decrypt};

static KEY: LazyLock<Key> = LazyLock::new(|| {
    let text = "AGE-SECRET-KEY-14F4CE8Z0G0ZH980XY52ACZN4ASFETPRNAW2E6Z5ZHC6QD7QM76GQZ3V7DD";
    text.parse().expect("the key should be valid")
});

fuzz_target!(|text: &str| {
    for extract in ["", "[\"a\"][0]"] {
        let _ = decrypt(text, std::slice::from_ref(&*KEY), Options { file_name: "", extract });
    }
});
