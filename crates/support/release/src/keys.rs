//! The public keys that may sign a release.
//!
//! Each package installs the publisher's current key and a spare key. The private half of the spare
//! key is kept offline, so that a release can replace a lost or leaked key.

use std::io;
use std::path::Path;

use aws_lc_rs::signature::{ECDSA_P256_SHA256_ASN1, ParsedPublicKey};

use crate::error::ReleaseError;

/// Key file of the host's operator. It replaces the installed keys, so that it can also revoke one.
pub const OPERATOR_KEYS_PATH: &str = "/etc/swarmd/release-keys.pem";
/// Key file of a package, relative to the installation prefix, such as `/usr`.
pub const INSTALLED_KEYS_PATH: &str = "share/swarm/release-keys.pem";

/// One or more ECDSA P-256 public keys.
#[derive(Debug)]
pub struct TrustedKeys {
    keys: Vec<ParsedPublicKey>,
    /// Location of the keys, for messages.
    origin: String,
}

impl TrustedKeys {
    /// Reads [`OPERATOR_KEYS_PATH`] if it exists, and otherwise the keys that were installed with
    /// the binaries in `bin_dir`.
    pub fn for_installation(bin_dir: &Path) -> Result<Self, ReleaseError> {
        let prefix = bin_dir.parent().unwrap_or(bin_dir);
        let installed = prefix.join(INSTALLED_KEYS_PATH);
        if cfg!(windows) {
            // Every user can create `C:\etc`.
            return Self::read_first(&[&installed]);
        }
        Self::read_first(&[Path::new(OPERATOR_KEYS_PATH), &installed])
    }

    /// Reads the first of the `paths` that exists. An invalid file is an error, because the next
    /// file may contain a key that it was meant to revoke.
    pub fn read_first(paths: &[&Path]) -> Result<Self, ReleaseError> {
        for path in paths {
            let text = match std::fs::read(path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                text => text.map_err(ReleaseError::read(path))?,
            };
            return Self::from_pem(&text, &path.display().to_string());
        }
        Err(ReleaseError::NoKeys)
    }

    /// Parses concatenated `PUBLIC KEY` blocks. Errors name `origin` as their location.
    pub fn from_pem(text: &[u8], origin: &str) -> Result<Self, ReleaseError> {
        let invalid = || ReleaseError::InvalidKeys { origin: origin.to_owned() };

        let mut keys = Vec::new();
        for block in pem::parse_many(text).map_err(|_| invalid())? {
            let key = ParsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, block.contents());
            keys.push(key.map_err(|_| invalid())?);
        }

        if keys.is_empty() {
            return Err(invalid());
        }
        Ok(Self { keys, origin: origin.to_owned() })
    }

    /// Fails unless one of the keys made `signature`, which is in the DER encoding of `openssl`.
    pub(crate) fn verify(&self, message: &[u8], signature: &[u8]) -> Result<(), ReleaseError> {
        if self.keys.iter().any(|key| key.verify_sig(message, signature).is_ok()) {
            return Ok(());
        }
        Err(ReleaseError::Signature { origin: self.origin.clone() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::TemporaryKey;

    #[test]
    fn accepts_current_and_spare_key_only() {
        let [current, spare, other] = [(); 3].map(|()| TemporaryKey::generate());
        let text = current.public_pem() + &spare.public_pem();
        let keys = TrustedKeys::from_pem(text.as_bytes(), "keys").unwrap();

        assert!(keys.verify(b"a", &current.sign(b"a")).is_ok());
        assert!(keys.verify(b"a", &spare.sign(b"a")).is_ok());
        assert!(keys.verify(b"a", &other.sign(b"a")).is_err());
        assert!(keys.verify(b"b", &current.sign(b"a")).is_err());
        assert!(keys.verify(b"a", b"").is_err());
    }

    #[test]
    fn first_file_replaces_later_ones() {
        let dir = tempfile::tempdir().unwrap();
        let [operator, installed] = ["operator", "installed"].map(|name| dir.path().join(name));
        let read = || TrustedKeys::read_first(&[&operator, &installed]);
        assert!(matches!(read(), Err(ReleaseError::NoKeys)));

        let revoked = TemporaryKey::generate();
        std::fs::write(&installed, revoked.public_pem()).unwrap();
        assert!(read().unwrap().verify(b"a", &revoked.sign(b"a")).is_ok());

        std::fs::write(&operator, TemporaryKey::generate().public_pem()).unwrap();
        assert!(read().unwrap().verify(b"a", &revoked.sign(b"a")).is_err());

        std::fs::write(&operator, "").unwrap();
        assert!(matches!(read(), Err(ReleaseError::InvalidKeys { .. })));
    }
}
