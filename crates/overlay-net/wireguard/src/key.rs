//! WireGuard key types: a node's private key, which never leaves the node, its public key, and the
//! preshared key that each pair of nodes derives from the cluster secret.

use std::fmt;

use blake2::Blake2sMac256;
use blake2::digest::{FixedOutput, KeyInit, Update};
use boringtun::x25519;
use serde::{Deserialize, Serialize};
use zeroize::{Zeroize, ZeroizeOnDrop};

/// Length of all keys and secrets, in bytes.
pub const KEY_LEN: usize = 32;
/// Domain separation label for deriving preshared keys from the secret.
const KDF_LABEL: &[u8] = b"swarm overlay tunnel pair 1";

/// A private key. Zeroized on drop and redacted in debug output.
#[derive(Clone, Zeroize, ZeroizeOnDrop, Serialize, Deserialize)]
pub struct PrivateKey(#[serde(with = "hex_bytes")] [u8; KEY_LEN]);

/// A public key.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PublicKey(#[serde(with = "hex_bytes")] [u8; KEY_LEN]);

/// The preshared key of two nodes. Zeroized on drop.
#[derive(Clone, PartialEq, Eq, Zeroize, ZeroizeOnDrop, Serialize, Deserialize)]
pub struct SharedKey(#[serde(with = "hex_bytes")] [u8; KEY_LEN]);

impl PrivateKey {
    /// Creates a key from random bytes.
    pub fn new(random: [u8; KEY_LEN]) -> Self {
        Self(random)
    }

    /// Returns the corresponding public key.
    pub fn public(&self) -> PublicKey {
        PublicKey(x25519::PublicKey::from(&self.secret()).to_bytes())
    }

    pub(crate) fn secret(&self) -> x25519::StaticSecret {
        x25519::StaticSecret::from(self.0)
    }
}

impl PublicKey {
    /// Creates a key from a slice. Returns `None` unless the slice has [`KEY_LEN`] bytes.
    pub fn from_slice(bytes: &[u8]) -> Option<Self> {
        bytes.try_into().ok().map(Self)
    }

    /// Returns the raw key bytes.
    pub fn bytes(&self) -> &[u8; KEY_LEN] {
        &self.0
    }

    pub(crate) fn to_x25519(self) -> x25519::PublicKey {
        x25519::PublicKey::from(self.0)
    }
}

impl SharedKey {
    /// Derives the preshared key of two nodes from the cluster secret. The result is independent of
    /// the argument order.
    pub fn derive(secret: &[u8; KEY_LEN], first: &PublicKey, second: &PublicKey) -> Self {
        let (low, high) = if first <= second { (first, second) } else { (second, first) };

        // Infallible, because the secret has the BLAKE2s key length.
        let mut mac = Blake2sMac256::new(secret.into());
        mac.update(KDF_LABEL);
        mac.update(&low.0);
        mac.update(&high.0);
        Self(mac.finalize_fixed().into())
    }

    pub(crate) fn bytes(&self) -> [u8; KEY_LEN] {
        self.0
    }
}

impl fmt::Debug for PrivateKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PrivateKey(…)")
    }
}

impl fmt::Debug for SharedKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SharedKey(…)")
    }
}

impl fmt::Debug for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl fmt::Display for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// Serializes keys as hexadecimal strings.
mod hex_bytes {
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};
    use zeroize::Zeroizing;

    pub fn serialize<S: Serializer>(bytes: &[u8; 32], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&Zeroizing::new(hex::encode(bytes)))
    }

    pub fn deserialize<'d, D: Deserializer<'d>>(deserializer: D) -> Result<[u8; 32], D::Error> {
        let encoded = Zeroizing::new(String::deserialize(deserializer)?);
        let mut bytes = [0; 32];
        hex::decode_to_slice(encoded.as_bytes(), &mut bytes).map_err(D::Error::custom)?;
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shared_key_is_symmetric_and_unique() {
        let [a, b, c] = [1, 2, 3].map(|n| PrivateKey::new([n; KEY_LEN]).public());
        let shared = SharedKey::derive(&[9; KEY_LEN], &a, &b);
        assert!(shared == SharedKey::derive(&[9; KEY_LEN], &b, &a));
        assert!(shared != SharedKey::derive(&[9; KEY_LEN], &a, &c));
        assert!(shared != SharedKey::derive(&[8; KEY_LEN], &a, &b));
    }

    #[test]
    fn private_key_is_redacted_in_debug_output() {
        let output = format!("{:?}", PrivateKey::new([0xab; KEY_LEN]));
        assert!(!output.contains("ab") && !output.contains("171"), "{output}");
    }
}
