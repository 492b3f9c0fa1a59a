//! Signs releases in tests. Real releases are signed by `cargo xtask release`.
#![expect(clippy::expect_used, reason = "a test cannot continue without its key")]

use std::fs::{self, File};
use std::io;
use std::path::Path;

use aws_lc_rs::encoding::AsDer;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair, KeyPair};
use serde::Serialize;

use crate::manifest::{Artifact, Format, MANIFEST_FILE, SIGNATURE_FILE, checksum};

/// A signing key that exists only in memory.
#[derive(Debug)]
pub struct TemporaryKey(EcdsaKeyPair);

/// A manifest with unchecked versions, so that a test can also write an invalid one.
#[derive(Serialize)]
struct Document<'a> {
    version: &'a str,
    oldest_compatible_version: &'a str,
    files: Vec<Artifact>,
}

impl TemporaryKey {
    /// Generates a random key.
    pub fn generate() -> Self {
        Self(EcdsaKeyPair::generate(&ECDSA_P256_SHA256_ASN1_SIGNING).expect("P-256 is supported"))
    }

    /// Returns the content of a key file that trusts this key.
    pub fn public_pem(&self) -> String {
        let der = self.0.public_key().as_der().expect("a generated key can be encoded");
        pem::encode(&pem::Pem::new("PUBLIC KEY", der.as_ref().to_vec()))
    }

    /// Returns the detached signature of `message`.
    pub fn sign(&self, message: &[u8]) -> Vec<u8> {
        let signature = self.0.sign(&SystemRandom::new(), message);
        signature.expect("a generated key can sign").as_ref().to_vec()
    }

    /// Makes `dir` a release of the named `packages`, which are for this machine's architecture.
    pub fn sign_directory(
        &self,
        dir: &Path,
        version: &str,
        oldest_compatible_version: &str,
        packages: &[(&str, Format)],
    ) -> io::Result<()> {
        let mut files = Vec::new();
        for &(name, format) in packages {
            let (size, sha256) = checksum(File::open(dir.join(name))?)?;
            let architecture = Some(std::env::consts::ARCH.to_owned());
            files.push(Artifact { name: name.to_owned(), architecture, format, size, sha256 });
        }

        let json = serde_json::to_vec(&Document { version, oldest_compatible_version, files })?;
        fs::write(dir.join(SIGNATURE_FILE), self.sign(&json))?;
        fs::write(dir.join(MANIFEST_FILE), json)
    }
}
