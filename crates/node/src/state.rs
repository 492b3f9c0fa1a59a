//! The node's cluster state directory: settings, the vault with the identity and keys, and the
//! manager and agent subdirectories.
//!
//! All functions perform blocking I/O. Writes use [`block_in_place`], so a slow disk delays only the
//! calling task.

pub mod data_keys;
pub mod file;
pub mod settings;
pub mod vault;
pub mod version;

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use swarm_budget::block_in_place;
use swarm_ca::{CaError, Identity, RecoveryKey, StoredIdentity};
use swarm_manager::DataKeys;
use swarm_manager::manager::find_diverged_store;

use crate::state::data_keys::DataKeyFile;
use crate::state::settings::Settings;
use crate::state::vault::{Vault, VaultError};

const RECOVERY_KEY_FILE: &str = "recovery.key";
/// Name of the cluster directory within the daemon's state directory.
pub const CLUSTER_DIR: &str = "cluster";
const CERTIFICATES_DIR: &str = "certificates";

/// Handle to the cluster directory. Clones share the vault state.
#[derive(Clone)]
pub struct StateDir {
    root: PathBuf,
    vault: Arc<Vault>,
}

impl StateDir {
    /// Returns the cluster directory within the daemon's state directory.
    pub fn new(state_dir: &Path) -> Self {
        Self::from_cluster_dir(state_dir.join(CLUSTER_DIR))
    }

    /// Uses `root` as the cluster directory.
    pub fn from_cluster_dir(root: PathBuf) -> Self {
        let vault =
            Vault::new(&root, &root.join(CERTIFICATES_DIR), &[data_keys::FILE, RECOVERY_KEY_FILE]);
        Self { root, vault: Arc::new(vault) }
    }

    pub fn root(&self) -> &Path {
        &self.root
    }

    pub fn vault(&self) -> &Vault {
        &self.vault
    }

    /// Loads the node identity. Returns `None` if the node is not in a cluster.
    pub fn identity(&self) -> Result<Option<StoredIdentity>, VaultError> {
        self.vault.identity()
    }

    pub fn save_identity(&self, identity: &Identity) -> Result<(), CaError> {
        self.vault.save_identity(identity)
    }

    /// Saves only the trusted root CA certificates of `identity`.
    pub fn save_roots(&self, identity: &Identity) -> Result<(), CaError> {
        self.vault.save_roots(identity)
    }

    /// Returns the directory for scheduled snapshots.
    pub fn snapshot_dir(&self) -> PathBuf {
        self.root.join("snapshots")
    }

    /// Returns the directory of the image scanners and their database.
    pub fn scanner_dir(&self) -> PathBuf {
        self.root.join("scanner")
    }

    /// Returns the directory of the Raft store.
    pub fn raft_dir(&self) -> PathBuf {
        self.root.join("raft")
    }

    /// Returns the directory of the snapshots from before an unexpected demotion. A worker has no
    /// key for them.
    pub fn last_state_dir(&self) -> PathBuf {
        self.root.join("last-state")
    }

    /// Returns the path of the file that records changed manager addresses.
    pub fn address_book_path(&self) -> PathBuf {
        self.root.join("addresses")
    }

    /// Returns the agent's state directory.
    pub fn agent_dir(&self) -> PathBuf {
        self.root.join("agent")
    }

    /// Loads the node settings. Returns `None` if the node is not in a cluster.
    pub fn settings(&self) -> io::Result<Option<Settings>> {
        Settings::load(&self.root)
    }

    pub fn save_settings(&self, settings: &Settings) -> io::Result<()> {
        settings.save(&self.root)
    }

    /// Returns whether the node has started a membership. If not, any files are leftovers of an
    /// interrupted `init` or `join` and can be deleted.
    pub fn has_membership(&self) -> bool {
        self.agent_dir().exists() || self.root.join(data_keys::FILE).exists()
    }

    /// Returns the store encryption keys, creating them if necessary.
    pub fn load_or_create_data_keys(&self) -> Result<DataKeys, VaultError> {
        match self.existing_data_keys()? {
            Some(keys) => Ok(keys),
            None => Ok(DataKeyFile::create(&self.vault)?.keys),
        }
    }

    /// Returns the store encryption keys, or `None` if they have not been created.
    pub fn existing_data_keys(&self) -> Result<Option<DataKeys>, VaultError> {
        Ok(DataKeyFile::read(&self.vault)?.map(|file| file.keys))
    }

    /// Returns the snapshot recovery key last received from the managers.
    pub fn recovery_key(&self) -> Result<Option<RecoveryKey>, VaultError> {
        let Some(bytes) = self.vault.read(RECOVERY_KEY_FILE)? else { return Ok(None) };
        match RecoveryKey::from_slice(&bytes) {
            Some(key) => Ok(Some(key)),
            None => Err(VaultError::Corrupt(format!("{RECOVERY_KEY_FILE} is corrupt"))),
        }
    }

    /// Saves the snapshot recovery key.
    pub fn save_recovery_key(&self, key: &RecoveryKey) -> Result<(), VaultError> {
        match self.recovery_key() {
            Ok(Some(existing)) if existing == *key => return Ok(()),
            Err(VaultError::Corrupt(error)) => {
                tracing::warn!(error, "replacing corrupt recovery key file");
            }
            Err(error) => return Err(error),
            Ok(_) => {}
        }

        self.vault.write(RECOVERY_KEY_FILE, key.bytes())
    }

    /// Deletes the Raft store and its keys after the node is demoted.
    pub fn remove_manager_state(&self) -> Result<(), VaultError> {
        remove_stores(&self.raft_dir())?;
        remove_tree(&self.snapshot_dir())?;
        remove_tree(&self.scanner_dir())?;

        self.vault.remove(data_keys::FILE)?;
        self.vault.remove(RECOVERY_KEY_FILE)?;
        self.vault.set_autolock(self.vault.version()?, None)
    }

    /// Deletes all cluster state after the node leaves the cluster.
    pub fn wipe(&self) -> io::Result<()> {
        // Delete the files that mark a membership first. If the daemon crashes midway, the next
        // start then treats the rest as leftovers and removes it.
        remove_tree(&self.agent_dir())?;
        for name in [data_keys::FILE, settings::FILE, settings::BACKUP_FILE] {
            remove_file(&self.root.join(name))?;
        }

        remove_tree(&self.root)?;
        self.vault.clear_keys();
        Ok(())
    }
}

/// Removes `raft_dir`. A diverged store remains as an empty directory: a worker must not keep its
/// secrets, but a demotion must not end the report of the lost writes.
fn remove_stores(raft_dir: &Path) -> io::Result<()> {
    let Some(diverged) = find_diverged_store(raft_dir)? else { return remove_tree(raft_dir) };

    for entry in diverged.read_dir()?.chain(raft_dir.read_dir()?) {
        let entry = entry?;
        if !entry.file_type()?.is_dir() {
            remove_file(&entry.path())?;
        } else if entry.path() != diverged {
            remove_tree(&entry.path())?;
        }
    }
    Ok(())
}

fn remove_file(path: &Path) -> io::Result<()> {
    match block_in_place(|| fs::remove_file(path)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

fn remove_tree(path: &Path) -> io::Result<()> {
    match block_in_place(|| fs::remove_dir_all(path)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use swarm_ca::UnlockKey;
    use swarm_disk::PowerLossRecorder;

    use super::settings::RequestedAddresses;
    use super::vault::tests::{identity, stall_writes};
    use super::*;

    fn settings() -> Settings {
        Settings {
            listen_addr: "0.0.0.0:2377".into(),
            advertise_addr: "192.0.2.1:2377".into(),
            data_path_addr: "192.0.2.1".into(),
            data_path_port: 4789,
            managers: vec!["192.0.2.1:2377".into()],
            requested: RequestedAddresses::default(),
            flags: RequestedAddresses::default(),
            ..Settings::default()
        }
    }

    #[test]
    fn saving_recovery_key_replaces_corrupt_file() {
        let dir = tempfile::tempdir().unwrap();
        let state = StateDir::new(dir.path());
        let key = RecoveryKey::from_slice(&[7; 32]).unwrap();
        state.save_recovery_key(&key).unwrap();
        fs::write(state.root().join(RECOVERY_KEY_FILE), [7; 5]).unwrap();
        assert!(state.recovery_key().is_err());
        state.save_recovery_key(&key).unwrap();
        assert!(state.recovery_key().unwrap() == Some(key));
    }

    #[test]
    fn state_survives_power_loss_at_any_write() {
        let (dir, copies) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let unlock_keys = [UnlockKey::generate().unwrap(), UnlockKey::generate().unwrap()];
        let (state, manager) = (StateDir::new(dir.path()), identity());
        let recorder = PowerLossRecorder::start(dir.path(), copies.path());
        state.save_identity(&manager).unwrap();
        state.save_settings(&settings()).unwrap();
        state.load_or_create_data_keys().unwrap();
        state.save_recovery_key(&RecoveryKey::from_slice(&[7; 32]).unwrap()).unwrap();
        for (version, key) in (1..).zip([Some(&unlock_keys[0]), Some(&unlock_keys[1]), None]) {
            state.vault().set_autolock(version, key).unwrap();
        }
        state.save_identity(&manager).unwrap();
        state.save_settings(&Settings { managers: Vec::new(), ..settings() }).unwrap();

        let mut previous = [false; 4];
        for copy in recorder.finish().unwrap() {
            let state = StateDir::new(&copy);
            let vault = state.vault();
            if vault.is_locked().unwrap() {
                assert!(unlock_keys.iter().any(|key| vault.unlock(key).is_ok()), "{copy:?}");
            }
            let present = [
                matches!(state.identity().unwrap(), Some(StoredIdentity::Unlocked(_))),
                state.settings().unwrap().is_some(),
                state.existing_data_keys().unwrap().is_some(),
                state.recovery_key().unwrap().is_some(),
            ];
            assert!(present >= previous, "{copy:?}: {present:?} after {previous:?}");
            previous = present;
        }
        assert_eq!(previous, [true; 4]);
    }

    #[test]
    fn slow_write_does_not_stall_other_tasks() {
        type Write = fn(&StateDir);
        let writes: [(&str, Write); 4] = [
            (settings::FILE, |state| state.save_settings(&settings()).unwrap()),
            (data_keys::FILE, |state| drop(state.load_or_create_data_keys().unwrap())),
            ("certificates/swarm-node.pem", |state| state.save_identity(&identity()).unwrap()),
            ("certificates/swarm-root-ca.crt", |state| state.save_roots(&identity()).unwrap()),
        ];
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).build().unwrap();

        for (name, write) in writes {
            let dir = tempfile::tempdir().unwrap();
            let state = StateDir::new(dir.path());
            state.save_identity(&identity()).unwrap();
            let stall = stall_writes(state.root(), name);

            let (sender, receiver) = mpsc::sync_channel(1);
            let writer = runtime.spawn(async move {
                let reader = state.clone();
                tokio::spawn(async move { sender.send(reader.vault().is_autolock_enabled()) });
                write(&state);
            });
            let other_task = receiver.recv_timeout(Duration::from_secs(20));
            drop(stall);

            runtime.block_on(writer).unwrap();
            assert!(other_task.is_ok(), "writing {name} stalled another task");
        }
    }

    #[test]
    fn settings_and_keys_persist_until_wiped() {
        let dir = tempfile::tempdir().unwrap();
        let state = StateDir::new(dir.path());
        assert!(state.settings().unwrap().is_none());
        state.save_settings(&settings()).unwrap();
        let key = state.load_or_create_data_keys().unwrap();
        let reopened = StateDir::new(dir.path());
        assert_eq!(reopened.settings().unwrap(), Some(settings()));
        assert_eq!(reopened.load_or_create_data_keys().unwrap().to_bytes(), key.to_bytes());
        reopened.wipe().unwrap();
        assert!(state.settings().unwrap().is_none());
    }
}
