//! Generates the keys of certificates.

use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256};

/// Generates a P-256 key. The default of rcgen changes between releases, and the recovery of an
/// expired certificate verifies signatures of this curve.
pub(crate) fn generate() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)
}
