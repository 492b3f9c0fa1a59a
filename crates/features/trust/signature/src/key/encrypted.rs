//! cosign's encrypted private keys: a NaCl secretbox whose key is derived from a password with
//! scrypt.

use crypto_secretbox::aead::Aead;
use crypto_secretbox::{KeyInit, XSalsa20Poly1305};
use serde::Deserialize;
use sigstore_verify::types::PayloadBytes;
use zeroize::Zeroizing;

use crate::error::KeyError::{self, InvalidEncryption};

/// Maximum product of the scrypt parameters, which bounds time and memory. Equals the strongest
/// setting of cosign.
const MAX_COST: u64 = (1 << 17) * 8;
/// Maximum product of the parameters `r` and `p`, which determines how often the salt is hashed.
/// cosign uses 8.
const MAX_BLOCKS: u32 = 256;

#[derive(Deserialize)]
struct Envelope {
    kdf: Kdf,
    cipher: Cipher,
    ciphertext: PayloadBytes,
}

#[derive(Deserialize)]
struct Kdf {
    name: String,
    params: Params,
    salt: PayloadBytes,
}

#[derive(Deserialize)]
struct Params {
    #[serde(rename = "N")]
    n: u64,
    r: u32,
    p: u32,
}

#[derive(Deserialize)]
struct Cipher {
    name: String,
    nonce: PayloadBytes,
}

/// Returns the PKCS #8 encoding of the key.
pub(super) fn decrypt(content: &[u8], password: &[u8]) -> Result<Zeroizing<Vec<u8>>, KeyError> {
    let Envelope { kdf, cipher, ciphertext } =
        serde_json::from_slice(content).map_err(|_| InvalidEncryption("malformed JSON"))?;
    if kdf.name != "scrypt" || cipher.name != "nacl/secretbox" {
        return Err(InvalidEncryption("expected scrypt and nacl/secretbox"));
    }

    let nonce = <[u8; 24]>::try_from(cipher.nonce.as_bytes())
        .map_err(|_| InvalidEncryption("nonce must have 24 bytes"))?;
    let params = kdf.params.validate().ok_or(InvalidEncryption("unsupported scrypt parameters"))?;

    let mut key = Zeroizing::new([0; 32]);
    scrypt::scrypt(password, kdf.salt.as_bytes(), &params, key.as_mut_slice())
        .map_err(|_| KeyError::Failed)?;

    let secretbox =
        XSalsa20Poly1305::new_from_slice(key.as_slice()).map_err(|_| KeyError::Failed)?;
    let plaintext = secretbox.decrypt(&nonce.into(), ciphertext.as_bytes());
    plaintext.map(Zeroizing::new).map_err(|_| KeyError::IncorrectPassword)
}

impl Params {
    fn validate(&self) -> Option<scrypt::Params> {
        let blocks = self.r.checked_mul(self.p)?;
        let cost = self.n.checked_mul(blocks.into())?;
        if !self.n.is_power_of_two() || blocks > MAX_BLOCKS || cost > MAX_COST {
            return None;
        }
        scrypt::Params::new(self.n.ilog2().try_into().ok()?, self.r, self.p).ok()
    }
}
