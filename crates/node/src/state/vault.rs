//! On-disk storage for node secrets. While autolock is enabled, secrets are encrypted with keys
//! that are protected by the unlock key.
//!
//! The unlock key wraps the node's lock keys, which are stored in a single file. A lock key wraps
//! the secrets, which are stored in one file each. A new unlock key therefore takes effect by
//! replacing a single file, and after a crash at any step every secret is readable with the keys in
//! that file. Each secret file indicates whether it is wrapped. All functions perform blocking I/O.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use swarm_budget::block_in_place;
use swarm_ca::{CaError, Identity, StoredIdentity, UnlockKey, WrapKey};
use zeroize::Zeroizing;

use crate::state::file::{read, write};

const LOCK_KEYS_FILE: &str = "lock.json";
/// Prefix that identifies a wrapped file.
const MAGIC: &[u8; 8] = b"swlock\x001";
/// Encryption context that binds the wrapped lock keys to their purpose.
const LOCK_CONTEXT: &str = "node lock key";

/// Error from reading or writing a secret.
#[derive(Debug, thiserror::Error)]
pub enum VaultError {
    #[error("this node is locked")]
    Locked,
    #[error("invalid key provided")]
    InvalidKey,
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("{0}")]
    Corrupt(String),
    #[error(transparent)]
    Identity(#[from] CaError),
}

/// Contents of the lock key file.
#[derive(Debug, Default, Serialize, Deserialize)]
struct LockKeysFile {
    /// Version of the last applied cluster settings.
    version: u64,
    /// Hex-encoded lock keys, wrapped by the unlock key. The current key is first. Empty if
    /// autolock is disabled.
    keys: Vec<String>,
    /// Whether a key change is in progress, so that some secrets may not be wrapped by the first
    /// key yet.
    rotating: bool,
}

/// Keys held in memory while autolock is enabled and the node is unlocked.
struct AutolockKeys {
    unlock_key: UnlockKey,
    /// Lock keys. The current key is first.
    lock_keys: Vec<WrapKey>,
}

#[derive(Default)]
struct State {
    autolock: Option<AutolockKeys>,
    /// Whether a key change is in progress or was interrupted.
    rotating: bool,
}

/// Secret storage in the node's cluster directory.
pub struct Vault {
    dir: PathBuf,
    identity_dir: PathBuf,
    secret_names: &'static [&'static str],
    state: Mutex<State>,
    /// Held during each write, and during all steps of a key change. Otherwise a secret could be
    /// wrapped by a lock key that the change is about to delete, or be undone by the rewrapping.
    write_lock: Mutex<()>,
}

impl Vault {
    /// Creates a vault that stores the files `secret_names` in `dir` and the node identity in
    /// `identity_dir`.
    pub fn new(dir: &Path, identity_dir: &Path, secret_names: &'static [&'static str]) -> Self {
        Self {
            dir: dir.to_owned(),
            identity_dir: identity_dir.to_owned(),
            secret_names,
            state: Mutex::default(),
            write_lock: Mutex::default(),
        }
    }

    /// Runs `change` while no other thread writes to the vault.
    fn with_write_lock<T>(&self, change: impl FnOnce() -> T) -> T {
        block_in_place(|| {
            let _guard = self.write_lock.lock();
            change()
        })
    }

    /// Returns whether any secret requires the unlock key to be read.
    pub fn is_locked(&self) -> Result<bool, VaultError> {
        match self.check_readable(&[]) {
            Err(VaultError::Locked) if self.state.lock().autolock.is_none() => Ok(true),
            Ok(()) | Err(VaultError::Locked) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Verifies that all secrets can be read with `keys`.
    fn check_readable(&self, keys: &[WrapKey]) -> Result<(), VaultError> {
        for name in self.secret_names {
            self.read_with_keys(name, keys)?;
        }

        match Identity::load_locked(&self.identity_dir, keys)? {
            Some(StoredIdentity::Locked(_)) => Err(VaultError::Locked),
            _ => Ok(()),
        }
    }

    /// Returns the unlock key, if autolock is enabled and the node is unlocked.
    pub fn unlock_key(&self) -> Option<UnlockKey> {
        self.state.lock().autolock.as_ref().map(|autolock| autolock.unlock_key.clone())
    }

    /// Unlocks the secrets. Returns [`VaultError::InvalidKey`] if `key` is incorrect.
    pub fn unlock(&self, key: &UnlockKey) -> Result<(), VaultError> {
        let file = self.read_lock_keys_file()?;
        let lock_keys = self.unwrap_keys(&file, key)?;
        self.check_readable(&lock_keys).map_err(|error| match error {
            VaultError::Locked => VaultError::InvalidKey,
            other => other,
        })?;

        let autolock = Some(AutolockKeys { unlock_key: key.clone(), lock_keys });
        *self.state.lock() = State { autolock, rotating: file.rotating };
        Ok(())
    }

    fn unwrap_keys(
        &self,
        file: &LockKeysFile,
        key: &UnlockKey,
    ) -> Result<Vec<WrapKey>, VaultError> {
        let wrap_key = WrapKey::from(key);

        let mut lock_keys = Vec::new();
        for text in &file.keys {
            let wrapped = hex::decode(text).map_err(|_| self.corrupt_error())?;
            let plain = wrap_key
                .unwrap_secret(LOCK_CONTEXT, &wrapped)
                .map_err(|_| VaultError::InvalidKey)?;
            lock_keys.push(WrapKey::from_slice(&plain).ok_or_else(|| self.corrupt_error())?);
        }
        Ok(lock_keys)
    }

    fn corrupt_error(&self) -> VaultError {
        VaultError::Corrupt(format!("{} is corrupt", self.dir.join(LOCK_KEYS_FILE).display()))
    }

    /// Returns whether secrets are wrapped when written.
    pub fn is_autolock_enabled(&self) -> bool {
        self.state.lock().autolock.is_some()
    }

    fn read_lock_keys_file(&self) -> Result<LockKeysFile, VaultError> {
        let Some(bytes) = read(&self.dir.join(LOCK_KEYS_FILE))? else {
            return Ok(LockKeysFile::default());
        };

        match serde_json::from_slice(&bytes) {
            Ok(file) => Ok(file),
            Err(_) if self.is_locked()? => Err(self.corrupt_error()),
            // All secrets are readable without the file, and the manager rewrites it from the
            // cluster settings.
            Err(error) => {
                let path = self.dir.join(LOCK_KEYS_FILE);
                tracing::warn!(
                    path = %path.display(), %error,
                    "ignoring corrupt lock file because no secrets are encrypted"
                );
                Ok(LockKeysFile::default())
            }
        }
    }

    /// Replaces the lock key file. `lock` is the unlock key and the lock keys that it wraps.
    fn write_lock_keys_file(
        &self,
        version: u64,
        lock: Option<(&UnlockKey, &[WrapKey])>,
        rotating: bool,
    ) -> Result<(), VaultError> {
        let mut file = LockKeysFile { version, keys: Vec::new(), rotating };
        if let Some((unlock, keys)) = lock {
            let wrap_key = WrapKey::from(unlock);
            for key in keys {
                file.keys.push(hex::encode(wrap_key.wrap(LOCK_CONTEXT, key.bytes())?));
            }
        }

        let json = serde_json::to_vec_pretty(&file).map_err(io::Error::other)?;
        Ok(write(&self.dir, LOCK_KEYS_FILE, &json)?)
    }

    /// Returns the version of the last applied cluster settings, or 0 if none were applied.
    pub fn version(&self) -> Result<u64, VaultError> {
        Ok(self.read_lock_keys_file()?.version)
    }

    /// Applies the autolock setting from version `version` of the cluster settings: wraps all
    /// secrets under `unlock_key`, or unwraps them if it is `None`. The change is durable on
    /// return. After a failure, the next call completes the change.
    pub fn set_autolock(
        &self,
        version: u64,
        unlock_key: Option<&UnlockKey>,
    ) -> Result<(), VaultError> {
        self.with_write_lock(|| self.change_keys(version, unlock_key))
    }

    fn change_keys(&self, version: u64, unlock_key: Option<&UnlockKey>) -> Result<(), VaultError> {
        let old_keys = self.lock_keys();
        if self.is_applied(unlock_key) {
            let lock = unlock_key.map(|unlock_key| (unlock_key, old_keys.as_slice()));
            return self.write_lock_keys_file(version, lock, false);
        }

        let Some(unlock_key) = unlock_key else {
            // Keep the lock keys on disk until no secret needs them.
            self.rewrap_secrets(None, &old_keys)?;

            // A write that fails can still have deleted the lock keys, so stop using them first.
            *self.state.lock() = State { autolock: None, rotating: true };
            self.write_lock_keys_file(version, None, false)?;
            *self.state.lock() = State::default();
            return Ok(());
        };

        // Store the new lock key together with the old ones before it wraps anything. If the daemon
        // crashes while it rewraps the secrets, each of them is still readable with one of the
        // keys.
        let new_key = WrapKey::generate()?;
        let all_keys: Vec<WrapKey> = std::iter::once(new_key.clone()).chain(old_keys).collect();
        self.store_lock_keys(self.version()?, unlock_key, all_keys.clone(), true)?;

        self.rewrap_secrets(Some(&new_key), &all_keys)?;
        self.store_lock_keys(version, unlock_key, vec![new_key], false)
    }

    /// Returns whether all secrets are already protected by `unlock_key`, or by none.
    pub fn is_applied(&self, unlock_key: Option<&UnlockKey>) -> bool {
        let state = self.state.lock();
        let current = state.autolock.as_ref().map(|autolock| &autolock.unlock_key);
        current == unlock_key && !state.rotating
    }

    /// Writes the lock keys to disk, and then starts to use them.
    fn store_lock_keys(
        &self,
        version: u64,
        unlock_key: &UnlockKey,
        lock_keys: Vec<WrapKey>,
        rotating: bool,
    ) -> Result<(), VaultError> {
        self.write_lock_keys_file(version, Some((unlock_key, &lock_keys)), rotating)?;

        let autolock = AutolockKeys { unlock_key: unlock_key.clone(), lock_keys };
        *self.state.lock() = State { autolock: Some(autolock), rotating };
        Ok(())
    }

    /// Reads every secret with `keys` and writes it back wrapped with `wrap_key`, or unwrapped if
    /// that is `None`.
    fn rewrap_secrets(
        &self,
        wrap_key: Option<&WrapKey>,
        keys: &[WrapKey],
    ) -> Result<(), VaultError> {
        for name in self.secret_names {
            if let Some(plain) = self.read_with_keys(name, keys)? {
                self.write_with_key(name, &plain, wrap_key)?;
            }
        }

        match Identity::load_locked(&self.identity_dir, keys)? {
            Some(StoredIdentity::Unlocked(identity)) => {
                Ok(identity.save_locked(&self.identity_dir, wrap_key)?)
            }
            Some(StoredIdentity::Locked(_)) => Err(VaultError::Locked),
            None => Ok(()),
        }
    }

    /// Returns the lock key that wraps new secrets, or `None` if autolock is disabled.
    fn current_lock_key(&self) -> Option<WrapKey> {
        self.lock_keys().into_iter().next()
    }

    fn lock_keys(&self) -> Vec<WrapKey> {
        let state = self.state.lock();
        state.autolock.as_ref().map(|autolock| autolock.lock_keys.clone()).unwrap_or_default()
    }

    /// Loads the node identity, without its private key if the key is locked. Returns `None` if
    /// there is no identity.
    pub fn identity(&self) -> Result<Option<StoredIdentity>, VaultError> {
        Ok(Identity::load_locked(&self.identity_dir, &self.lock_keys())?)
    }

    pub fn save_identity(&self, identity: &Identity) -> Result<(), CaError> {
        self.with_write_lock(|| {
            identity.save_locked(&self.identity_dir, self.current_lock_key().as_ref())
        })
    }

    /// Saves only the trusted root CA certificates of `identity`.
    pub fn save_roots(&self, identity: &Identity) -> Result<(), CaError> {
        self.with_write_lock(|| identity.save_roots(&self.identity_dir))
    }

    /// Reads a secret. Returns `None` if it does not exist.
    pub fn read(&self, name: &str) -> Result<Option<Zeroizing<Vec<u8>>>, VaultError> {
        self.read_with_keys(name, &self.lock_keys())
    }

    /// Writes a secret atomically. The secret is wrapped if autolock is enabled.
    pub fn write(&self, name: &str, plain: &[u8]) -> Result<(), VaultError> {
        self.with_write_lock(|| self.write_with_key(name, plain, self.current_lock_key().as_ref()))
    }

    /// Deletes a secret. Succeeds if it does not exist.
    pub fn remove(&self, name: &str) -> Result<(), VaultError> {
        match self.with_write_lock(|| fs::remove_file(self.dir.join(name))) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error.into()),
            _ => Ok(()),
        }
    }

    fn read_with_keys(
        &self,
        name: &str,
        keys: &[WrapKey],
    ) -> Result<Option<Zeroizing<Vec<u8>>>, VaultError> {
        let Some(bytes) = read(&self.dir.join(name))? else { return Ok(None) };
        let Some(wrapped) = bytes.strip_prefix(MAGIC.as_slice()) else { return Ok(Some(bytes)) };

        let plain = keys.iter().find_map(|key| key.unwrap_secret(name, wrapped).ok());
        plain.map(Some).ok_or(VaultError::Locked)
    }

    fn write_with_key(
        &self,
        name: &str,
        plain: &[u8],
        wrap_key: Option<&WrapKey>,
    ) -> Result<(), VaultError> {
        let Some(key) = wrap_key else { return Ok(write(&self.dir, name, plain)?) };
        let wrapped = [MAGIC.as_slice(), &key.wrap(name, plain)?].concat();
        Ok(write(&self.dir, name, &wrapped)?)
    }

    /// Clears the in-memory keys after all files have been deleted.
    pub fn clear_keys(&self) {
        *self.state.lock() = State::default();
    }
}

#[cfg(test)]
pub(in crate::state) mod tests;
