//! Decrypts SOPS files that are encrypted to age keys.
