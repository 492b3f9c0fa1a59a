//! The file with the keys that encrypt a manager's store. It holds the epoch of the newest key, then the keys, newest first.
//! There is more than one while a rotation is under way.
//!
//! The file is in the vault: it is wrapped while autolock is on. All calls block.

use std::io;

use aws_lc_rs::rand;
use swarm_manager::DataKeys;
use swarm_manager::identity::cluster_keys::DataKey;
use zeroize::Zeroizing;

use crate::state::vault::{Vault, VaultError};

/// Within the cluster folder.
pub const FILE: &str = "store.key";
/// Length of the epoch before the keys, which is little-endian.
const EPOCH_BYTES: usize = 8;

#[derive(Debug)]
pub struct DataKeyFile {
    /// The cluster's epoch that the newest key was made for.
    pub epoch: u64,
    /// Newest first.
    pub keys: DataKeys,
}

impl DataKeyFile {
    /// `None` if there is no file yet.
    pub fn read(vault: &Vault) -> Result<Option<Self>, VaultError> {
        let Some(bytes) = vault.read(FILE)? else { return Ok(None) };
        let parsed = bytes.split_first_chunk::<EPOCH_BYTES>().and_then(|(epoch, keys)| {
            let keys = DataKeys::from_bytes(keys)?;
            Some(Self { epoch: u64::from_le_bytes(*epoch), keys })
        });
        let message = || format!("{FILE}: {} bytes are no number and keys", bytes.len());
        parsed.map(Some).ok_or_else(|| VaultError::Corrupt(message()))
    }

    /// Makes the file with a first key.
    pub fn create(vault: &Vault) -> Result<Self, VaultError> {
        let file = Self { epoch: 0, keys: (*generate_key()?).into() };
        file.write(vault)?;
        Ok(file)
    }

    /// Returns the key that the store must be encrypted with anew, after adding it to the file if it is new. `None` if the
    /// only key is of `epoch` or newer.
    pub fn start_rotation(self, vault: &Vault, epoch: u64) -> Result<Option<DataKey>, VaultError> {
        if self.keys.is_rotating() {
            return Ok(Some(self.keys.current()));
        }
        if self.epoch >= epoch {
            return Ok(None);
        }
        let new = generate_key()?;
        Self { epoch, keys: self.keys.rotated(*new) }.write(vault)?;
        Ok(Some(new))
    }

    /// Ends a rotation: deletes all keys but the newest.
    pub fn finish_rotation(self, vault: &Vault) -> Result<(), VaultError> {
        if !self.keys.is_rotating() {
            return Ok(());
        }
        Self { epoch: self.epoch, keys: self.keys.newest() }.write(vault)
    }

    fn write(&self, vault: &Vault) -> Result<(), VaultError> {
        let keys = self.keys.bytes();
        let mut bytes = Zeroizing::new(Vec::with_capacity(EPOCH_BYTES + keys.len()));
        bytes.extend_from_slice(&self.epoch.to_le_bytes());
        bytes.extend_from_slice(&keys);
        vault.write(FILE, &bytes)
    }
}

fn generate_key() -> Result<DataKey, VaultError> {
    let mut key = DataKey::default();
    rand::fill(key.as_mut_slice())
        .map_err(|_| io::Error::other("the random source of the system failed"))?;
    Ok(key)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(vault: &Vault) -> DataKeyFile {
        DataKeyFile::read(vault).unwrap().unwrap()
    }

    #[test]
    fn rotation_resumes_after_crash_at_any_step() {
        let dir = tempfile::tempdir().unwrap();
        let vault = Vault::new(dir.path(), &dir.path().join("identity"), &[FILE]);
        assert!(DataKeyFile::read(&vault).unwrap().is_none());
        let first = DataKeyFile::create(&vault).unwrap().keys.current();
        assert!(read(&vault).start_rotation(&vault, 0).unwrap().is_none());
        let second = read(&vault).start_rotation(&vault, 4).unwrap().unwrap();
        assert_ne!(second, first);
        assert_eq!(*read(&vault).keys.bytes(), [*second, *first].concat());
        // Again, also when yet another is wanted: the one begun is finished first.
        assert_eq!(read(&vault).start_rotation(&vault, 5).unwrap().unwrap(), second);
        read(&vault).finish_rotation(&vault).unwrap();
        assert_eq!(*read(&vault).keys.bytes(), *second);
        assert!(read(&vault).start_rotation(&vault, 4).unwrap().is_none());
        assert_ne!(read(&vault).start_rotation(&vault, 5).unwrap().unwrap(), second);
    }

    #[test]
    fn truncated_key_file_error_includes_file_name() {
        let dir = tempfile::tempdir().unwrap();
        let vault = Vault::new(dir.path(), &dir.path().join("identity"), &[FILE]);
        vault.write(FILE, &[1; 39]).unwrap();
        let error = DataKeyFile::read(&vault).unwrap_err().to_string();
        assert_eq!(error, "store.key: 39 bytes are no number and keys");
    }
}
