//! Data key rotation. New writes switch to the new key, and existing data is then re-encrypted
//! until previous keys are no longer needed.
//!
//! The caller stores the keys and must tolerate a crash at any step. It prepends the new key to its
//! key file, calls [`Replica::rotate_data_key`], and then removes the old key from the file. If the
//! file contains multiple keys at startup, it opens the replica with all of them and calls
//! [`Replica::reseal`] before removing the previous keys.

use super::{Replica, fatal_error};
use crate::disk::keys::DATA_KEY_BYTES;
use crate::error::{StoreError, report_fatal};
use crate::raft::snapshot::SnapshotFile;

impl Replica {
    /// Switches to a new data key and re-encrypts existing data. On return, previous keys are no
    /// longer needed.
    pub async fn rotate_data_key(&self, new: &[u8; DATA_KEY_BYTES]) -> Result<(), StoreError> {
        // Serialize rotations, so that one does not remove a key that another still uses.
        let _guard = self.0.rotation_lock.lock().await;
        self.0.sealer.rotate(new).map_err(fatal_error)?;
        self.reseal_locked().await
    }

    /// Re-encrypts data that uses previous keys and removes these keys from memory. On return, they
    /// are no longer needed.
    pub async fn reseal(&self) -> Result<(), StoreError> {
        let _guard = self.0.rotation_lock.lock().await;
        self.reseal_locked().await
    }

    async fn reseal_locked(&self) -> Result<(), StoreError> {
        let resealed = async {
            self.0.log.reseal().await?;
            self.0.snapshot_file.write_with_retry(SnapshotFile::reseal).await
        };
        if let Err(error) = resealed.await.map_err(fatal_error) {
            // Corruption is always fatal, but a closed log is expected during shutdown.
            if !self.0.cancel.is_cancelled() {
                report_fatal(&self.0.fatal_error, &error);
            }
            return Err(error);
        }

        let hooks = self.0.reseal_hooks.lock().clone();
        for hook in hooks {
            // The replica's own files are intact, so it keeps running.
            hook().await.map_err(fatal_error)?;
        }

        self.0.sealer.remove_old_keys();
        Ok(())
    }
}
