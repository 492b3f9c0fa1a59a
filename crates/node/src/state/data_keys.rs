//! Key file for the manager's encrypted store. It contains the epoch of the newest key, followed by
//! the keys from newest to oldest. There are multiple keys only during a rotation.
//!
//! The file is stored in the vault and is encrypted while autolock is enabled. All functions
//! perform blocking I/O.

use std::io;

use aws_lc_rs::rand;
use swarm_identity::cluster_keys::DataKey;
use swarm_manager::DataKeys;
use zeroize::Zeroizing;

use crate::state::vault::{Vault, VaultError};

/// File name within the cluster directory.
pub const FILE: &str = "store.key";
/// Length of the little-endian epoch that precedes the keys.
const EPOCH_BYTES: usize = 8;

/// Contents of the store key file.
#[derive(Debug)]
pub struct DataKeyFile {
    /// Cluster epoch for which the newest key was generated.
    pub epoch: u64,
    /// Keys from newest to oldest.
    pub keys: DataKeys,
}

impl DataKeyFile {
    /// Reads the key file. Returns `None` if it does not exist.
    pub fn read(vault: &Vault) -> Result<Option<Self>, VaultError> {
        let Some(bytes) = vault.read(FILE)? else { return Ok(None) };

        if let Some((epoch, keys)) = bytes.split_first_chunk::<EPOCH_BYTES>()
            && let Some(keys) = DataKeys::from_bytes(keys)
        {
            Ok(Some(Self { epoch: u64::from_le_bytes(*epoch), keys }))
        } else {
            Err(VaultError::Corrupt(format!("{FILE}: invalid key file of {} bytes", bytes.len())))
        }
    }

    /// Creates the key file with an initial key.
    pub fn create(vault: &Vault) -> Result<Self, VaultError> {
        let file = Self { epoch: 0, keys: (*generate_key()?).into() };
        file.write(vault)?;
        Ok(file)
    }

    /// Starts or resumes a rotation and returns the key to re-encrypt the store with. A new key is
    /// added to the file first. Returns `None` if the only key belongs to `epoch` or a later epoch.
    pub fn start_rotation(self, vault: &Vault, epoch: u64) -> Result<Option<DataKey>, VaultError> {
        if self.keys.is_rotating() {
            return Ok(Some(self.keys.current()));
        }
        if self.epoch >= epoch {
            return Ok(None);
        }

        let new_key = generate_key()?;
        Self { epoch, keys: self.keys.with_new_key(*new_key) }.write(vault)?;
        Ok(Some(new_key))
    }

    /// Completes a rotation by deleting all keys except the newest.
    pub fn finish_rotation(self, vault: &Vault) -> Result<(), VaultError> {
        if !self.keys.is_rotating() {
            return Ok(());
        }
        Self { epoch: self.epoch, keys: self.keys.without_old_keys() }.write(vault)
    }

    fn write(&self, vault: &Vault) -> Result<(), VaultError> {
        let keys = self.keys.to_bytes();
        let mut bytes = Zeroizing::new(Vec::with_capacity(EPOCH_BYTES + keys.len()));
        bytes.extend_from_slice(&self.epoch.to_le_bytes());
        bytes.extend_from_slice(&keys);
        vault.write(FILE, &bytes)
    }
}

fn generate_key() -> Result<DataKey, VaultError> {
    let mut key = DataKey::default();
    rand::fill(key.as_mut_slice())
        .map_err(|_| io::Error::other("system random number generator failed"))?;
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
        assert_eq!(*read(&vault).keys.to_bytes(), [*second, *first].concat());
        // A rotation in progress is finished first, even if a newer epoch is requested.
        assert_eq!(read(&vault).start_rotation(&vault, 5).unwrap().unwrap(), second);
        read(&vault).finish_rotation(&vault).unwrap();
        assert_eq!(*read(&vault).keys.to_bytes(), *second);
        assert!(read(&vault).start_rotation(&vault, 4).unwrap().is_none());
        assert_ne!(read(&vault).start_rotation(&vault, 5).unwrap().unwrap(), second);
    }

    #[test]
    fn truncated_key_file_error_includes_file_name() {
        let dir = tempfile::tempdir().unwrap();
        let vault = Vault::new(dir.path(), &dir.path().join("identity"), &[FILE]);
        vault.write(FILE, &[1; 39]).unwrap();
        let error = DataKeyFile::read(&vault).unwrap_err().to_string();
        assert_eq!(error, "store.key: invalid key file of 39 bytes");
    }
}
