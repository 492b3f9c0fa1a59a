//! Private keys.

use std::fmt;

use aws_lc_rs::encoding::{AsDer, Pkcs8V1Der, PublicKeyX509Der};
use aws_lc_rs::error::Unspecified;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_ASN1_SIGNING, ECDSA_P384_SHA384_ASN1_SIGNING, ECDSA_P521_SHA512_ASN1_SIGNING,
    EcdsaKeyPair, EcdsaSigningAlgorithm, Ed25519KeyPair, KeyPair, RSA_PKCS1_SHA256, RsaKeyPair,
};
use zeroize::Zeroizing;

use super::{Key, PublicKey};
use crate::error::KeyError;

const ECDSA_ALGORITHMS: [&EcdsaSigningAlgorithm; 3] = [
    &ECDSA_P256_SHA256_ASN1_SIGNING,
    &ECDSA_P384_SHA384_ASN1_SIGNING,
    &ECDSA_P521_SHA512_ASN1_SIGNING,
];

/// Key that creates signatures.
pub struct SigningKey {
    pair: Pair,
    pkcs8: Zeroizing<Vec<u8>>,
    public_key: PublicKey,
}

enum Pair {
    Ecdsa(EcdsaKeyPair),
    Ed25519(Ed25519KeyPair),
    Rsa(RsaKeyPair),
}

impl SigningKey {
    /// Generates an ECDSA P-256 key, like `cosign generate-key-pair`.
    pub fn generate() -> Result<Self, KeyError> {
        let pair = EcdsaKeyPair::generate(&ECDSA_P256_SHA256_ASN1_SIGNING);
        Self::new(Pair::Ecdsa(pair.map_err(|_| KeyError::Failed)?))
    }

    /// Like [`Key::from_pem`], but rejects a public key.
    pub fn from_pem(text: &str, password: &[u8]) -> Result<Self, KeyError> {
        match Key::from_pem(text, password)? {
            Key::Private(key) => Ok(key),
            Key::Public(_) => Err(KeyError::NotPrivate),
        }
    }

    /// Parses an unencrypted key in DER format: PKCS #8, or else SEC 1 or PKCS #1.
    pub fn from_pkcs8(der: &[u8]) -> Result<Self, KeyError> {
        for algorithm in ECDSA_ALGORITHMS {
            if let Ok(pair) = EcdsaKeyPair::from_private_key_der(algorithm, der) {
                return Self::new(Pair::Ecdsa(pair));
            }
        }

        if let Ok(pair) = Ed25519KeyPair::from_pkcs8_maybe_unchecked(der) {
            return Self::new(Pair::Ed25519(pair));
        }

        let pair = RsaKeyPair::from_pkcs8(der)
            .or_else(|_| RsaKeyPair::from_der(der))
            .map_err(|_| KeyError::UnsupportedAlgorithm)?;
        Self::new(Pair::Rsa(pair))
    }

    fn new(pair: Pair) -> Result<Self, KeyError> {
        let pkcs8 = Zeroizing::new(pair.private_der().map_err(|_| KeyError::Failed)?);
        let public_der = pair.public_der().map_err(|_| KeyError::Failed)?;
        Ok(Self { pair, pkcs8, public_key: PublicKey::from_der(public_der.as_ref())? })
    }

    /// Returns the unencrypted key in PKCS #8 DER format.
    pub fn to_pkcs8(&self) -> Vec<u8> {
        self.pkcs8.to_vec()
    }

    /// Returns the public part of the key.
    pub fn public_key(&self) -> &PublicKey {
        &self.public_key
    }

    pub(crate) fn sign_message(&self, message: &[u8]) -> Result<Vec<u8>, KeyError> {
        self.pair.sign(message).map_err(|_| KeyError::Failed)
    }
}

/// Shows only the fingerprint.
impl fmt::Debug for SigningKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SigningKey").field(&self.public_key.fingerprint()).finish()
    }
}

impl Pair {
    fn private_der(&self) -> Result<Vec<u8>, Unspecified> {
        Ok(match self {
            Self::Ecdsa(pair) => pair.to_pkcs8v1()?.as_ref().to_vec(),
            Self::Ed25519(pair) => pair.to_pkcs8v1()?.as_ref().to_vec(),
            Self::Rsa(pair) => AsDer::<Pkcs8V1Der<'_>>::as_der(pair)?.as_ref().to_vec(),
        })
    }

    fn public_der(&self) -> Result<PublicKeyX509Der<'static>, Unspecified> {
        match self {
            Self::Ecdsa(pair) => pair.public_key().as_der(),
            Self::Ed25519(pair) => pair.public_key().as_der(),
            Self::Rsa(pair) => pair.public_key().as_der(),
        }
    }

    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Unspecified> {
        let random = SystemRandom::new();
        match self {
            Self::Ecdsa(pair) => Ok(pair.sign(&random, message)?.as_ref().to_vec()),
            Self::Ed25519(pair) => Ok(pair.try_sign(message)?.as_ref().to_vec()),
            Self::Rsa(pair) => {
                let mut signature = vec![0; pair.public_modulus_len()];
                pair.sign(&RSA_PKCS1_SHA256, &random, message, &mut signature)?;
                Ok(signature)
            }
        }
    }
}
