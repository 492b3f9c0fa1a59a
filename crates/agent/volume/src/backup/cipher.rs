//! Encryption and hashing as in restic. `rustic_core` does not export its implementations.

use aes256ctr_poly1305aes::aead::Aead;
use aes256ctr_poly1305aes::{Aes256CtrPoly1305Aes, Key, Nonce};
use aws_lc_rs::digest::{SHA256, digest};
use rustic_core::Id;

use super::error::{Result, corrupt, other};

const NONCE_LEN: usize = 16;
/// Combined length of the nonce and the authentication tag, in bytes.
pub const OVERHEAD: u32 = 32;

/// AES-256-CTR with Poly1305-AES.
pub struct Cipher(Aes256CtrPoly1305Aes);

impl Cipher {
    /// Creates a cipher from the encryption key and the two parts of the authentication key.
    pub fn new(encrypt: &[u8], mac_k: &[u8], mac_r: &[u8]) -> Result<Self> {
        if (encrypt.len(), mac_k.len(), mac_r.len()) != (32, 16, 16) {
            return Err(corrupt("invalid key length"));
        }
        let key: Key = [encrypt, mac_k, mac_r].into_iter().flatten().copied().collect();
        Ok(Self(Aes256CtrPoly1305Aes::new(&key)))
    }

    /// Encrypts data with a random nonce.
    pub fn encrypt(&self, plaintext: &[u8]) -> Result<Vec<u8>> {
        let nonce = random_bytes::<NONCE_LEN>()?;
        let ciphertext = self.0.encrypt(&Nonce::from(nonce), plaintext);
        let ciphertext = ciphertext.map_err(|_| other("encryption failed"))?;
        Ok([&nonce[..], &ciphertext].concat())
    }

    /// Decrypts data. Returns `None` if it was modified or encrypted with another key.
    pub fn decrypt(&self, data: &[u8]) -> Option<Vec<u8>> {
        let (nonce, ciphertext) = data.split_first_chunk::<NONCE_LEN>()?;
        self.0.decrypt(&Nonce::from(*nonce), ciphertext).ok()
    }
}

/// Returns bytes from a secure random number generator.
pub fn random_bytes<const N: usize>() -> Result<[u8; N]> {
    let mut bytes = [0; N];
    aws_lc_rs::rand::fill(&mut bytes).map_err(|_| other("failed to generate random bytes"))?;
    Ok(bytes)
}

/// Returns the ID of a file or blob.
pub fn hash(data: &[u8]) -> Id {
    let mut id = [0; 32];
    id.copy_from_slice(digest(&SHA256, data).as_ref());
    Id::new(id)
}
