//! Public keys.

use aws_lc_rs::signature::{ECDSA_P521_SHA256_ASN1, UnparsedPublicKey};
use pem::{EncodeConfig, LineEnding, Pem};
use sigstore_verify::crypto::{
    KeyAlgorithm, SigningScheme, VerificationKey, sha256, validate_raw_public_key, verify_signature,
};
use sigstore_verify::types::{DerPublicKey, SignatureBytes};

use super::{PUBLIC_LABEL, first_key};
use crate::error::KeyError;

/// Key that verifies signatures.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublicKey {
    der: DerPublicKey,
    /// The schemes with which cosign releases and key management services sign for this type of
    /// key.
    schemes: &'static [SigningScheme],
}

impl PublicKey {
    /// Parses a SubjectPublicKeyInfo in PEM format, as in `cosign.pub`.
    pub fn from_pem(text: &str) -> Result<Self, KeyError> {
        let block = first_key(text)?;
        match block.tag() {
            PUBLIC_LABEL => Self::from_der(block.contents()),
            label if label.ends_with("PRIVATE KEY") => Err(KeyError::NotPublic),
            label => Err(KeyError::UnsupportedBlock(label.to_owned())),
        }
    }

    pub(super) fn from_der(der: &[u8]) -> Result<Self, KeyError> {
        use SigningScheme as Scheme;
        let der = DerPublicKey::from_bytes(der);
        let key = VerificationKey::from_spki(&der).map_err(|_| KeyError::UnsupportedAlgorithm)?;
        validate_raw_public_key(key.scheme(), key.as_bytes())
            .map_err(|_| KeyError::UnsupportedAlgorithm)?;

        let schemes: &[Scheme] = match key.scheme().key_algorithm() {
            KeyAlgorithm::EcdsaP256 => &[Scheme::EcdsaP256Sha256],
            KeyAlgorithm::EcdsaP384 => &[Scheme::EcdsaP384Sha256, Scheme::EcdsaP384Sha384],
            KeyAlgorithm::EcdsaP521 => &[Scheme::EcdsaP521Sha512],
            KeyAlgorithm::Ed25519 => &[Scheme::Ed25519, Scheme::Ed25519Ph],
            KeyAlgorithm::Rsa => {
                &[Scheme::RsaPkcs1Sha256, Scheme::RsaPssSha256, Scheme::RsaPkcs1Sha512]
            }
            _ => return Err(KeyError::UnsupportedAlgorithm),
        };
        Ok(Self { der, schemes })
    }

    /// Returns the key in the format of `cosign.pub`.
    pub fn to_pem(&self) -> String {
        let config = EncodeConfig::new().set_line_ending(LineEnding::LF);
        pem::encode_config(&Pem::new(PUBLIC_LABEL, self.der.as_bytes()), config)
    }

    /// Returns `sha256:` and the hexadecimal hash of the DER encoding.
    pub fn fingerprint(&self) -> String {
        format!("sha256:{}", sha256(self.der.as_bytes()).to_hex())
    }

    /// Returns the identifier of the key in a Sigstore bundle.
    pub(crate) fn hint(&self) -> String {
        sha256(self.der.as_bytes()).to_base64()
    }

    /// Returns whether `signature` is this key's signature of `message`.
    pub(crate) fn verifies(&self, message: &[u8], signature: &[u8]) -> bool {
        let signature = SignatureBytes::from_bytes(signature);
        for &scheme in self.schemes {
            if verify_signature(&self.der, message, &signature, scheme).is_ok() {
                return true;
            }
        }

        // cosign 2 uses SHA-256 with every curve, but the Sigstore library has no such scheme for
        // P-521.
        if !self.schemes.contains(&SigningScheme::EcdsaP521Sha512) {
            return false;
        }
        let p521 = UnparsedPublicKey::new(&ECDSA_P521_SHA256_ASN1, self.der.as_bytes());
        p521.verify(message, signature.as_bytes()).is_ok()
    }
}
