//! Unpacked layers, in `layers/<chain id>/diff` under the store's root. Containers mount them as overlayfs.
//!
//! A folder is complete and verified before it gets its name. Callers that need the same layer at the same time wait for the
//! first of them.

use std::collections::HashMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;

use super::blobs::{self, Blobs, MAX_BLOB, create_private_dir, sync_dir};
use super::compression;
use super::digest::{self, HashingReader};
use super::entries::MAX_UNPACKED;
use super::error::{ImageError, IoContext, Result};
use super::manifest::Layer;
use super::unpack;
use crate::removal;

/// The folder with the layer's files, which overlayfs mounts.
const DIFF_DIR: &str = "diff";
/// The file beside it that holds the number of bytes of all its files.
const SIZE_FILE: &str = "size";
/// The file beside it that exists until the layer is synced. It holds the id of the boot during which the layer was written.
const UNSYNCED_FILE: &str = "unsynced";
/// The kernel's id of the present boot.
const BOOT_ID_PATH: &str = "/proc/sys/kernel/random/boot_id";

/// One lock per name, forgotten when nobody holds it.
#[derive(Debug, Default)]
pub(super) struct KeyedLocks(Mutex<HashMap<String, Weak<tokio::sync::Mutex<()>>>>);

impl KeyedLocks {
    /// Waits for the others that hold `key`.
    pub(super) async fn lock(&self, key: &str) -> OwnedMutexGuard<()> {
        let lock = {
            let mut locks = self.0.lock();
            locks.retain(|_, lock| lock.strong_count() > 0);
            let existing = locks.get(key).and_then(Weak::upgrade);
            existing.unwrap_or_else(|| {
                let lock = Arc::default();
                locks.insert(key.to_owned(), Arc::downgrade(&lock));
                lock
            })
        };
        lock.lock_owned().await
    }
}

/// The folder of unpacked layers.
#[derive(Debug)]
pub(super) struct Layers {
    dir: PathBuf,
    tmp: PathBuf,
    pub(super) locks: KeyedLocks,
}

impl Layers {
    pub(super) fn open(root: &Path) -> Result<Self> {
        let layers =
            Self { dir: root.join("layers"), tmp: root.join("tmp"), locks: KeyedLocks::default() };
        create_private_dir(&layers.dir)?;
        create_private_dir(&layers.tmp)?;
        layers.remove_unsynced()?;
        Ok(layers)
    }

    /// Removes layers that were not synced before the node went down, because their files may be empty. They are unpacked
    /// again when they are needed.
    fn remove_unsynced(&self) -> Result<()> {
        let boot = fs::read_to_string(BOOT_ID_PATH).unwrap_or_default();
        for chain in self.chain_ids()? {
            let dir = self.dir.join(digest::hex_part(&chain)?);
            if fs::read_to_string(dir.join(UNSYNCED_FILE))
                .is_ok_and(|layer_boot| layer_boot != boot)
            {
                tracing::info!(
                    "removing layer {chain}, which was not synced before the node went down"
                );
                self.remove(&chain)?;
            }
        }
        Ok(())
    }

    /// The folder of a layer, which need not exist.
    pub(super) fn path(&self, chain_id: &str) -> Result<PathBuf> {
        Ok(self.dir.join(digest::hex_part(chain_id)?).join(DIFF_DIR))
    }

    /// An empty folder, for an image without layers: overlayfs needs one.
    pub(super) fn empty(&self) -> Result<PathBuf> {
        let path = self.dir.join("empty").join(DIFF_DIR);
        fs::create_dir_all(&path).context(|| format!("create folder {}", path.display()))?;
        Ok(path)
    }

    /// The number of bytes of a layer's files, or 0 if the layer is not unpacked.
    fn size(&self, chain_id: &str) -> Result<u64> {
        let path = self.dir.join(digest::hex_part(chain_id)?).join(SIZE_FILE);
        let text = fs::read_to_string(path).unwrap_or_default();
        Ok(text.trim().parse().unwrap_or(0))
    }

    /// Unpacks one of an image's layers, unless that was done before. The caller holds the chain's lock.
    pub(super) fn unpack(
        &self,
        blobs: &Blobs,
        image_layers: &[Layer],
        layer: &Layer,
    ) -> Result<PathBuf> {
        let path = self.path(&layer.chain_id)?;
        if path.is_dir() {
            return Ok(path);
        }
        let context = || format!("unpack layer {}", layer.digest);
        let temp = tempfile::TempDir::new_in(&self.tmp).context(context)?;
        let diff = temp.path().join(DIFF_DIR);
        fs::create_dir(&diff)
            .and_then(|()| fs::set_permissions(&diff, fs::Permissions::from_mode(0o755)))
            .context(context)?;
        let remaining = || -> Result<u64> {
            let sizes = image_layers.iter().map(|layer| self.size(&layer.chain_id));
            Ok(MAX_UNPACKED.saturating_sub(sizes.sum::<Result<_>>()?))
        };
        let size = unpack_verified(blobs, layer, &diff, remaining()?)?;
        // Others were unpacked meanwhile.
        if size > remaining()? {
            let subject = "the size of the image's files".to_owned();
            return Err(ImageError::LimitExceeded { subject, limit: MAX_UNPACKED });
        }
        fs::write(temp.path().join(SIZE_FILE), size.to_string())
            .and_then(|()| fs::copy(BOOT_ID_PATH, temp.path().join(UNSYNCED_FILE)))
            .context(context)?;
        let chain = path.parent().unwrap_or(&path);
        fs::rename(temp.path(), chain).context(context)?;
        // The folder has been renamed, so the guard has nothing to delete.
        let _moved = temp.keep();
        sync_dir(&self.dir)?;
        sync_in_background(chain.to_owned());
        Ok(path)
    }

    pub(super) fn remove(&self, chain_id: &str) -> Result<()> {
        let path = self.dir.join(digest::hex_part(chain_id)?);
        // Renamed first, so that a crash half way leaves no folder that looks complete.
        let trash = tempfile::TempDir::new_in(&self.tmp)
            .context(|| "create a temporary image folder".to_owned())?;
        match fs::rename(&path, trash.path().join("removed")) {
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => Ok(()),
            Err(e) => Err(e).context(|| format!("remove layer {chain_id}")),
            Ok(()) => removal::remove(&trash.keep()).context(|| format!("remove layer {chain_id}")),
        }
    }

    /// The chain ids of all unpacked layers.
    pub(super) fn chain_ids(&self) -> Result<Vec<String>> {
        let context = || "list the unpacked layers".to_owned();
        let mut chains = Vec::new();
        for entry in fs::read_dir(&self.dir).context(context)? {
            if let Some(name) = entry.context(context)?.file_name().to_str() {
                chains.push(format!("sha256:{name}"));
            }
        }
        chains.retain(|chain| digest::hex_part(chain).is_ok());
        Ok(chains)
    }
}

/// Syncs the disk on a thread of its own, because this takes long while others write much.
fn sync_in_background(layer: PathBuf) {
    let sync = move || {
        let synced = fs::File::open(&layer)
            .and_then(|dir| Ok(rustix::fs::syncfs(dir)?))
            .and_then(|()| fs::remove_file(layer.join(UNSYNCED_FILE)));
        if let Err(error) = synced {
            tracing::warn!(%error, "could not sync {}", layer.display());
        }
    };
    // If there is no thread, the layer stays marked and is unpacked again after the next boot.
    let _ = std::thread::Builder::new().name("sync-layer".to_owned()).spawn(sync);
}

/// Unpacks a layer and compares its digest with that in the image's configuration.
fn unpack_verified(blobs: &Blobs, layer: &Layer, diff: &Path, quota: u64) -> Result<u64> {
    let (file, _) = blobs.open_blob(&layer.digest).map_err(|error| match error {
        ImageError::NotFound(digest) => {
            ImageError::MissingBlob { image: format!("with layer {}", layer.diff_id), digest }
        }
        other => other,
    })?;
    let subject = format!("layer {}", layer.digest);
    let (decoded, _) = compression::decompress(file).context(|| format!("read {subject}"))?;
    let mut decoded = HashingReader::new(decoded, MAX_BLOB);
    let size = unpack::unpack(&mut decoded, diff, quota)?;
    let (diff_id, _) = decoded.finish().context(|| format!("read {subject}"))?;
    blobs::verify(&format!("the uncompressed {subject}"), &layer.diff_id, &diff_id)?;
    Ok(size)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removes_unsynced_layers_after_reboot() {
        let dir = tempfile::tempdir().unwrap();
        let layers = Layers::open(dir.path()).unwrap();
        let chains = ["a", "b", "c"].map(|ch| format!("sha256:{}", ch.repeat(64)));
        for chain in &chains {
            fs::create_dir_all(layers.path(chain).unwrap()).unwrap();
        }
        let marker = |chain| layers.path(chain).unwrap().with_file_name(UNSYNCED_FILE);
        fs::write(marker(&chains[0]), "another boot").unwrap();
        fs::copy(BOOT_ID_PATH, marker(&chains[1])).unwrap();
        let mut remaining = Layers::open(dir.path()).unwrap().chain_ids().unwrap();
        remaining.sort();
        assert_eq!(remaining, chains[1..]);
    }
}
