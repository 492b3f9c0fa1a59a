//! The secrets on a node's disk. While autolock is on, they are encrypted with keys that only the unlock key opens.
//!
//! The unlock key wraps the node's own lock keys, which are in one file. A lock key wraps the secrets, which have a file each.
//! So a new unlock key takes effect by replacing one file, and a crash at any step leaves every secret readable with the keys in
//! that file. Each secret's file tells whether it is wrapped. All calls block.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use swarm_ca::{CaError, Identity, StoredIdentity, UnlockKey, WrapKey};
use zeroize::Zeroizing;

use crate::state::file::{read, write};

const LOCK_FILE: &str = "lock.json";
/// First bytes of a file that is wrapped.
const MAGIC: &[u8; 8] = b"swlock\x001";
/// Binds the wrapped lock keys to their use.
const LOCK_CONTEXT: &str = "node lock key";

/// Why a secret cannot be read or written.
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

/// The file with the lock keys.
#[derive(Debug, Default, Serialize, Deserialize)]
struct LockFile {
    /// Version of the cluster's settings that were applied last.
    version: u64,
    /// The lock keys, wrapped by the unlock key, in hexadecimal. The one in use comes first. Empty if autolock is off.
    keys: Vec<String>,
    /// Set while a change is under way: some secrets may not be wrapped by the first key yet.
    rotating: bool,
}

/// The keys while autolock is on and the node is unlocked.
struct Lock {
    unlock: UnlockKey,
    /// The one in use comes first.
    keys: Vec<WrapKey>,
}

#[derive(Default)]
struct State {
    lock: Option<Lock>,
    /// Set while a change is under way or was interrupted.
    rotating: bool,
}

/// The secrets of a node's cluster folder.
pub struct Vault {
    dir: PathBuf,
    identity: PathBuf,
    secrets: &'static [&'static str],
    state: Mutex<State>,
}

impl Vault {
    /// Keeps `secrets` in `dir` and the node's identity in `identity`.
    pub fn new(dir: &Path, identity: &Path, secrets: &'static [&'static str]) -> Self {
        let (dir, identity) = (dir.to_owned(), identity.to_owned());
        Self { dir, identity, secrets, state: Mutex::default() }
    }

    /// Whether any secret cannot be read without the unlock key.
    pub fn is_locked(&self) -> Result<bool, VaultError> {
        match self.check(&[]) {
            Err(VaultError::Locked) if self.state.lock().lock.is_none() => Ok(true),
            Ok(()) | Err(VaultError::Locked) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Reads everything with `keys`.
    fn check(&self, keys: &[WrapKey]) -> Result<(), VaultError> {
        for name in self.secrets {
            self.open(name, keys)?;
        }
        match Identity::load_locked(&self.identity, keys)? {
            Some(StoredIdentity::Locked(_)) => Err(VaultError::Locked),
            _ => Ok(()),
        }
    }

    /// Makes the secrets readable, if `key` is the right one.
    pub fn unlock(&self, key: &UnlockKey) -> Result<(), VaultError> {
        let file = self.lock_file()?;
        let keys = self.unwrap_keys(&file, key)?;
        self.check(&keys).map_err(|error| match error {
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
        VaultError::Corrupt(format!("{} is damaged", self.dir.join(LOCK_FILE).display()))
    }

    /// Whether secrets are wrapped when they are written.
    pub fn is_autolock_enabled(&self) -> bool {
        self.state.lock().lock.is_some()
    }

    fn lock_file(&self) -> Result<LockFile, VaultError> {
        let Some(bytes) = read(&self.dir.join(LOCK_FILE))? else { return Ok(LockFile::default()) };
        match serde_json::from_slice(&bytes) {
            Ok(file) => Ok(file),
            Err(_) if self.is_locked()? => Err(self.corrupt_error()),
            // All secrets can be read without the file, and the manager writes it anew with the cluster's settings.
            Err(error) => {
                let path = self.dir.join(LOCK_FILE);
                tracing::warn!(
                    path = %path.display(), %error,
                    "ignored a damaged lock file: no secret needs it"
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

    /// Version of the cluster's settings that were applied last; 0 before the first.
    pub fn version(&self) -> Result<u64, VaultError> {
        Ok(self.lock_file()?.version)
    }

    /// Wraps all secrets so that `unlock` opens them, or unwraps them if it is `None`, as the cluster's settings of `version`
    /// ask. All is on disk when it returns. After a failure, the next call finishes the change.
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

    /// The node's identity, without its key if that is locked. `None` if there is no identity.
    pub fn identity(&self) -> Result<Option<StoredIdentity>, VaultError> {
        Ok(Identity::load_locked(&self.identity, &self.keys())?)
    }

    pub fn save_identity(&self, identity: &Identity) -> Result<(), CaError> {
        // The lock is held meanwhile, so that a change of the lock keys does not miss this file.
        let state = self.state.lock();
        identity.save_locked(&self.identity, state.lock.as_ref().and_then(|l| l.keys.first()))
    }

    /// Reads a secret; `None` if it was never written.
    pub fn read(&self, name: &str) -> Result<Option<Zeroizing<Vec<u8>>>, VaultError> {
        self.open(name, &self.keys())
    }

    pub fn write(&self, name: &str, plain: &[u8]) -> Result<(), VaultError> {
        let state = self.state.lock();
        self.put(name, plain, state.lock.as_ref().and_then(|l| l.keys.first()))
    }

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

    /// Forgets the keys in memory, after all files were deleted.
    pub fn clear_keys(&self) {
        *self.state.lock() = State::default();
    }
}

fn to_hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn from_hex(text: &str) -> Option<Vec<u8>> {
    let digits: Option<Vec<u32>> = text.chars().map(|c| c.to_digit(16)).collect();
    // Two digits make a byte.
    let byte = |pair: &[u32]| Some((pair.first()? * 16 + pair.get(1)?) as u8);
    digits?.chunks(2).map(byte).collect()
}

#[cfg(test)]
pub(in crate::state) mod tests;
