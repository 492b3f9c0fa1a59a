//! Fuzzes the decryption of SOPS files. Any text either decrypts, or yields an error. The corpus is
//! encrypted to `KEY`.

use std::sync::LazyLock;

use swarm_sops::{Key, Options, decrypt};

static KEY: LazyLock<Key> = LazyLock::new(|| {
    let text = "AGE-SECRET-KEY-14F4CE8Z0G0ZH980XY52ACZN4ASFETPRNAW2E6Z5ZHC6QD7QM76GQZ3V7DD";
    text.parse().expect("the key should be valid")
});

/// Checks one input, and panics on a violation.
pub fn check(text: &str) {
    for extract in ["", "[\"a\"][0]"] {
        let _ = decrypt(text, std::slice::from_ref(&*KEY), Options { file_name: "", extract });
    }
}
