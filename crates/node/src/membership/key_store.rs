//! Applies the cluster's key settings to the secrets on this node's disk: autolock, the recovery
//! key and store key rotation.

use std::sync::Arc;

use swarm_ca::UnlockKey;
use swarm_identity::cluster_keys::{DataKey, KeyStore, KeyStoreError, ManagerKeys};

use crate::membership::certificate::CertificateRenewer;
use crate::state::StateDir;
use crate::state::data_keys::{self, DataKeyFile};
use crate::state::vault::VaultError;

/// Key store in the node's cluster directory.
pub struct NodeKeyStore {
    state: StateDir,
    certificate_renewer: Arc<CertificateRenewer>,
}

impl NodeKeyStore {
    pub fn new(state: StateDir, certificate_renewer: Arc<CertificateRenewer>) -> Self {
        Self { state, certificate_renewer }
    }

    fn apply(&self, keys: &ManagerKeys) -> Result<(), VaultError> {
        let vault = self.state.vault();

        // Ignore outdated settings, which a restarted manager applies while it replays its log.
        if keys.version < vault.version()? {
            return Ok(());
        }

        if let Some(key) = &keys.recovery_key {
            self.state.save_recovery_key(key)?;
        }

        // If this call enables autolock, the node's key has been on disk unencrypted until now.
        // Replace it even if a later step fails, because the retry finds autolock enabled.
        let was_unencrypted = !vault.is_autolock_enabled();
        let result = vault.set_autolock(keys.version, keys.unlock_key.as_ref());
        if was_unencrypted && vault.is_autolock_enabled() {
            self.certificate_renewer.request_new_key();
        }
        result
    }

    fn read_key_file(&self) -> Result<DataKeyFile, VaultError> {
        DataKeyFile::read(self.state.vault())?
            .ok_or_else(|| VaultError::Corrupt(format!("{} is missing", data_keys::FILE)))
    }
}

impl KeyStore for NodeKeyStore {
    fn save(&self, keys: &ManagerKeys) -> Result<(), KeyStoreError> {
        Ok(self.apply(keys)?)
    }

    fn is_in_effect(&self, unlock_key: Option<&UnlockKey>) -> bool {
        self.state.vault().is_applied(unlock_key)
    }

    fn pending_data_key(&self, epoch: u64) -> Result<Option<DataKey>, KeyStoreError> {
        let file = self.read_key_file()?;
        Ok(file.start_rotation(self.state.vault(), epoch)?)
    }

    fn prune_data_keys(&self) -> Result<(), KeyStoreError> {
        let file = self.read_key_file()?;
        Ok(file.finish_rotation(self.state.vault())?)
    }
}
