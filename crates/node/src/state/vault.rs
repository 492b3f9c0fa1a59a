//! On-disk storage for node secrets. While autolock is enabled, secrets are encrypted with keys that are protected by
//! the unlock key.
//!
//! The unlock key wraps the node's lock keys, which are stored in a single file. A lock key wraps the secrets, which are
//! stored in one file each. A new unlock key therefore takes effect by replacing a single file, and after a crash at any
//! step every secret is readable with the keys in that file. Each secret file indicates whether it is wrapped. All
//! functions perform blocking I/O.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use swarm_ca::{CaError, Identity, StoredIdentity, UnlockKey, WrapKey};
use zeroize::Zeroizing;

use crate::state::file::{read, write};

const LOCK_FILE: &str = "lock.json";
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
struct LockFile {
    /// Version of the last applied cluster settings.
    version: u64,
    /// Hex-encoded lock keys, wrapped by the unlock key. The current key is first. Empty if autolock is disabled.
    keys: Vec<String>,
    /// Whether a key change is in progress, so that some secrets may not be wrapped by the first key yet.
    rotating: bool,
}

/// Keys held in memory while autolock is enabled and the node is unlocked.
struct Lock {
    unlock: UnlockKey,
    /// Lock keys. The current key is first.
    keys: Vec<WrapKey>,
}

#[derive(Default)]
struct State {
    lock: Option<Lock>,
    /// Whether a key change is in progress or was interrupted.
    rotating: bool,
}

/// Secret storage in the node's cluster directory.
pub struct Vault {
    dir: PathBuf,
    identity: PathBuf,
    secrets: &'static [&'static str],
    state: Mutex<State>,
}

impl Vault {
    /// Creates a vault that stores `secrets` in `dir` and the node identity in `identity`.
    pub fn new(dir: &Path, identity: &Path, secrets: &'static [&'static str]) -> Self {
        let (dir, identity) = (dir.to_owned(), identity.to_owned());
        Self { dir, identity, secrets, state: Mutex::default() }
    }

    /// Returns whether any secret requires the unlock key to be read.
    pub fn is_locked(&self) -> Result<bool, VaultError> {
        match self.check_readable(&[]) {
            Err(VaultError::Locked) if self.state.lock().lock.is_none() => Ok(true),
            Ok(()) | Err(VaultError::Locked) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Verifies that all secrets can be read with `keys`.
    fn check_readable(&self, keys: &[WrapKey]) -> Result<(), VaultError> {
        for name in self.secrets {
            self.open(name, keys)?;
        }
        match Identity::load_locked(&self.identity, keys)? {
            Some(StoredIdentity::Locked(_)) => Err(VaultError::Locked),
            _ => Ok(()),
        }
    }

    /// Unlocks the secrets. Returns [`VaultError::InvalidKey`] if `key` is incorrect.
    pub fn unlock(&self, key: &UnlockKey) -> Result<(), VaultError> {
        let file = self.lock_file()?;
        let keys = self.unwrap_keys(&file, key)?;
        self.check_readable(&keys).map_err(|error| match error {
            VaultError::Locked => VaultError::InvalidKey,
            other => other,
        })?;
        let lock = Some(Lock { unlock: key.clone(), keys });
        *self.state.lock() = State { lock, rotating: file.rotating };
        Ok(())
    }

    fn unwrap_keys(&self, file: &LockFile, key: &UnlockKey) -> Result<Vec<WrapKey>, VaultError> {
        let wrap_key = WrapKey::from(key);
        let unwrap = |text: &String| {
            let wrapped = from_hex(text).ok_or_else(|| self.corrupt_error())?;
            let plain =
                wrap_key.open(LOCK_CONTEXT, &wrapped).map_err(|_| VaultError::InvalidKey)?;
            WrapKey::from_slice(&plain).ok_or_else(|| self.corrupt_error())
        };
        file.keys.iter().map(unwrap).collect()
    }

    fn corrupt_error(&self) -> VaultError {
        VaultError::Corrupt(format!("{} is corrupt", self.dir.join(LOCK_FILE).display()))
    }

    /// Returns whether secrets are wrapped when written.
    pub fn is_autolock_enabled(&self) -> bool {
        self.state.lock().lock.is_some()
    }

    fn lock_file(&self) -> Result<LockFile, VaultError> {
        let Some(bytes) = read(&self.dir.join(LOCK_FILE))? else { return Ok(LockFile::default()) };
        match serde_json::from_slice(&bytes) {
            Ok(file) => Ok(file),
            Err(_) if self.is_locked()? => Err(self.corrupt_error()),
            // All secrets are readable without the file, and the manager rewrites it from the cluster settings.
            Err(error) => {
                let path = self.dir.join(LOCK_FILE);
                tracing::warn!(
                    path = %path.display(), %error,
                    "ignoring corrupt lock file because no secrets are encrypted"
                );
                Ok(LockFile::default())
            }
        }
    }

    fn save_lock(
        &self,
        version: u64,
        lock: Option<(&UnlockKey, &[WrapKey])>,
        rotating: bool,
    ) -> Result<(), VaultError> {
        let mut file = LockFile { version, keys: Vec::new(), rotating };
        if let Some((unlock, keys)) = lock {
            let wrap_key = WrapKey::from(unlock);
            for key in keys {
                file.keys.push(to_hex(&wrap_key.wrap(LOCK_CONTEXT, key.bytes())?));
            }
        }
        let json = serde_json::to_vec_pretty(&file).map_err(io::Error::other)?;
        Ok(write(&self.dir, LOCK_FILE, &json)?)
    }

    /// Returns the version of the last applied cluster settings, or 0 if none were applied.
    pub fn version(&self) -> Result<u64, VaultError> {
        Ok(self.lock_file()?.version)
    }

    /// Applies the autolock setting of cluster settings `version`: wraps all secrets under `unlock`, or unwraps them if
    /// it is `None`. The change is durable on return. After a failure, the next call completes the change.
    pub fn set_lock(&self, version: u64, unlock: Option<&UnlockKey>) -> Result<(), VaultError> {
        let old: Vec<WrapKey> = self.keys();
        let unchanged = {
            let state = self.state.lock();
            state.lock.as_ref().map(|l| &l.unlock) == unlock && !state.rotating
        };
        if unchanged {
            return self.save_lock(version, unlock.map(|u| (u, &*old)), false);
        }
        let Some(unlock) = unlock else {
            self.rewrite(None, &old)?;
            self.save_lock(version, None, false)?;
            *self.state.lock() = State::default();
            return Ok(());
        };
        let new_key = WrapKey::generate()?;
        let all_keys: Vec<WrapKey> = std::iter::once(new_key.clone()).chain(old).collect();
        let old_version = self.version()?;
        self.save_lock(old_version, Some((unlock, &all_keys)), true)?;
        let lock = |keys| Some(Lock { unlock: unlock.clone(), keys });
        *self.state.lock() = State { lock: lock(all_keys.clone()), rotating: true };
        self.rewrite(Some(&new_key), &all_keys)?;
        let new_keys = vec![new_key];
        self.save_lock(version, Some((unlock, &new_keys)), false)?;
        *self.state.lock() = State { lock: lock(new_keys), rotating: false };
        Ok(())
    }

    fn rewrite(&self, wrap_key: Option<&WrapKey>, keys: &[WrapKey]) -> Result<(), VaultError> {
        for name in self.secrets {
            if let Some(plain) = self.open(name, keys)? {
                self.put(name, &plain, wrap_key)?;
            }
        }
        match Identity::load_locked(&self.identity, keys)? {
            Some(StoredIdentity::Unlocked(identity)) => {
                Ok(identity.save_locked(&self.identity, wrap_key)?)
            }
            Some(StoredIdentity::Locked(_)) => Err(VaultError::Locked),
            None => Ok(()),
        }
    }

    fn keys(&self) -> Vec<WrapKey> {
        self.state.lock().lock.as_ref().map(|l| l.keys.clone()).unwrap_or_default()
    }

    /// Loads the node identity, without its private key if the key is locked. Returns `None` if there is no identity.
    pub fn identity(&self) -> Result<Option<StoredIdentity>, VaultError> {
        Ok(Identity::load_locked(&self.identity, &self.keys())?)
    }

    pub fn save_identity(&self, identity: &Identity) -> Result<(), CaError> {
        // Hold the mutex while writing so that a concurrent key change does not miss this file.
        let state = self.state.lock();
        identity.save_locked(&self.identity, state.lock.as_ref().and_then(|l| l.keys.first()))
    }

    /// Reads a secret. Returns `None` if it does not exist.
    pub fn read(&self, name: &str) -> Result<Option<Zeroizing<Vec<u8>>>, VaultError> {
        self.open(name, &self.keys())
    }

    /// Writes a secret atomically. The secret is wrapped if autolock is enabled.
    pub fn write(&self, name: &str, plain: &[u8]) -> Result<(), VaultError> {
        let state = self.state.lock();
        self.put(name, plain, state.lock.as_ref().and_then(|l| l.keys.first()))
    }

    /// Deletes a secret. Succeeds if it does not exist.
    pub fn remove(&self, name: &str) -> Result<(), VaultError> {
        match fs::remove_file(self.dir.join(name)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error.into()),
            _ => Ok(()),
        }
    }

    fn open(&self, name: &str, keys: &[WrapKey]) -> Result<Option<Zeroizing<Vec<u8>>>, VaultError> {
        let Some(bytes) = read(&self.dir.join(name))? else { return Ok(None) };
        let Some(wrapped) = bytes.strip_prefix(MAGIC.as_slice()) else { return Ok(Some(bytes)) };
        let plain = keys.iter().find_map(|key| key.open(name, wrapped).ok());
        plain.map(Some).ok_or(VaultError::Locked)
    }

    fn put(&self, name: &str, plain: &[u8], wrap_key: Option<&WrapKey>) -> Result<(), VaultError> {
        let Some(key) = wrap_key else { return Ok(write(&self.dir, name, plain)?) };
        let wrapped = [MAGIC.as_slice(), &key.wrap(name, plain)?].concat();
        Ok(write(&self.dir, name, &wrapped)?)
    }

    /// Clears the in-memory keys after all files have been deleted.
    pub fn clear_keys(&self) {
        *self.state.lock() = State::default();
    }
}

fn to_hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn from_hex(text: &str) -> Option<Vec<u8>> {
    let digits: Option<Vec<u32>> = text.chars().map(|c| c.to_digit(16)).collect();
    // Two hex digits form one byte.
    let byte = |pair: &[u32]| Some((pair.first()? * 16 + pair.get(1)?) as u8);
    digits?.chunks(2).map(byte).collect()
}

#[cfg(test)]
pub(in crate::state) mod tests;
