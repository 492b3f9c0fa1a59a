//! Unpacked layers, stored in `layers/<chain id>/diff` under the store root and mounted into
//! containers with overlayfs.
//!
//! A layer directory is renamed to its final path only after it is complete and verified.
//! Concurrent requests for the same layer wait for the first to finish.
//!
//! The files of a new layer are synced in the background. After a power loss, layers that were not
//! synced yet are unpacked again.

use std::collections::HashMap;
use std::fs;
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;

use super::blobs::{self, Blobs, MAX_BLOB_SIZE, create_private_dir, sync_dir};
use super::compression;
use super::digest::{self, HashingReader};
use super::entries::MAX_UNPACKED_SIZE;
use super::error::{ImageError, IoContext, Limit, Result};
use super::manifest::Layer;
use super::unpack;

/// Directory containing the layer's files, used as an overlayfs lower directory.
const DIFF_DIR: &str = "diff";
/// File containing the total size of the layer's files in bytes.
const SIZE_FILE: &str = "size";
/// Marker file that exists until the layer is synced. Contains the ID of the boot in which the
/// layer was written.
const UNSYNCED_FILE: &str = "unsynced";
/// Path of the kernel's current boot ID.
const BOOT_ID_PATH: &str = "/proc/sys/kernel/random/boot_id";

/// Per-key async locks. Unused entries are pruned.
#[derive(Debug, Default)]
pub(super) struct KeyedLocks(Mutex<HashMap<String, Weak<tokio::sync::Mutex<()>>>>);

impl KeyedLocks {
    /// Acquires the lock for `key`.
    pub(super) async fn lock(&self, key: &str) -> OwnedMutexGuard<()> {
        self.get_or_create(key).lock_owned().await
    }

    fn get_or_create(&self, key: &str) -> Arc<tokio::sync::Mutex<()>> {
        let mut locks = self.0.lock();
        locks.retain(|_, lock| lock.strong_count() > 0);
        if let Some(lock) = locks.get(key).and_then(Weak::upgrade) {
            return lock;
        }

        let lock = Arc::default();
        locks.insert(key.to_owned(), Arc::downgrade(&lock));
        lock
    }
}

/// The files of a layer that is not visible yet. Dropping it deletes them, which blocks.
pub(super) struct StagedLayer {
    temp: tempfile::TempDir,
    /// Total size of the files in bytes.
    size: u64,
}

/// Store of unpacked layers.
#[derive(Debug)]
pub(super) struct Layers {
    dir: PathBuf,
    staging_dir: PathBuf,
    /// Has an empty file for each layer that was removed after a power loss and is not repaired yet.
    damaged_dir: PathBuf,
    pub(super) locks: KeyedLocks,
}

impl Layers {
    pub(super) fn open(root: &Path) -> Result<Self> {
        let layers = Self {
            dir: root.join("layers"),
            staging_dir: root.join("tmp"),
            damaged_dir: root.join("damaged"),
            locks: KeyedLocks::default(),
        };
        create_private_dir(&layers.dir)?;
        create_private_dir(&layers.staging_dir)?;
        create_private_dir(&layers.damaged_dir)?;
        Ok(layers)
    }

    /// Removes layers that were not synced before the last shutdown, because their files may be
    /// empty. Returns their chain IDs, and those of earlier calls until [`Self::set_repaired`].
    pub(super) fn remove_unsynced(&self) -> Result<Vec<String>> {
        let boot_id = fs::read_to_string(BOOT_ID_PATH).unwrap_or_default();
        for chain_id in self.chain_ids()? {
            let dir = self.dir.join(digest::hex_part(&chain_id)?);
            // A marker from the current boot is harmless: the files are still in the page cache.
            if let Ok(layer_boot_id) = fs::read_to_string(dir.join(UNSYNCED_FILE))
                && layer_boot_id != boot_id
            {
                tracing::info!("removing layer {chain_id}: not synced before the last shutdown");
                // Recorded first, because the repair may be interrupted or fail.
                fs::write(self.damaged_dir.join(digest::hex_part(&chain_id)?), "")
                    .context(|| format!("mark layer {chain_id} as damaged"))?;
                sync_dir(&self.damaged_dir)?;
                self.remove(&chain_id)?;
            }
        }
        list_chain_ids(&self.damaged_dir)
    }

    /// Records that a layer from [`Self::remove_unsynced`] is unpacked again or no longer needed.
    pub(super) fn set_repaired(&self, chain_id: &str) -> Result<()> {
        fs::remove_file(self.damaged_dir.join(digest::hex_part(chain_id)?))
            .context(|| format!("mark layer {chain_id} as repaired"))
    }

    /// Returns the layer's directory, which may not exist.
    pub(super) fn path(&self, chain_id: &str) -> Result<PathBuf> {
        Ok(self.dir.join(digest::hex_part(chain_id)?).join(DIFF_DIR))
    }

    /// Returns an empty directory for images without layers, because overlayfs requires a lower
    /// directory.
    pub(super) fn empty_dir(&self) -> Result<PathBuf> {
        let path = self.dir.join("empty").join(DIFF_DIR);
        fs::create_dir_all(&path).context(|| format!("create directory {}", path.display()))?;
        Ok(path)
    }

    /// Returns the total size of the layer's files in bytes, or 0 if the layer is not unpacked.
    pub(super) fn size(&self, chain_id: &str) -> Result<u64> {
        let path = self.dir.join(digest::hex_part(chain_id)?).join(SIZE_FILE);
        let text = fs::read_to_string(path).unwrap_or_default();
        Ok(text.trim().parse().unwrap_or(0))
    }

    /// Unpacks an image layer from its stored blob unless it is already unpacked. The caller should
    /// hold the lock for the chain ID, so that the work is done only once.
    pub(super) fn unpack(
        &self,
        blobs: &Blobs,
        image_layers: &[Layer],
        layer: &Layer,
    ) -> Result<()> {
        if self.path(&layer.chain_id)?.is_dir() {
            return Ok(());
        }

        let (blob, _) = blobs.open_blob(&layer.digest).map_err(|error| match error {
            ImageError::NotFound(digest) => {
                ImageError::MissingBlob { image: format!("with layer {}", layer.diff_id), digest }
            }
            other => other,
        })?;
        self.unpack_from(blob, image_layers, layer, u64::MAX)
    }

    /// Unpacks an image layer from the content of its blob. The layer becomes visible only if
    /// `blob` was read to its end without an error, and has the layer's diff ID. Fails if the
    /// archive or its files exceed `limit` bytes.
    pub(super) fn unpack_from(
        &self,
        blob: impl Read,
        image_layers: &[Layer],
        layer: &Layer,
        limit: u64,
    ) -> Result<()> {
        let quota = self.remaining_quota(image_layers)?.min(limit);
        let staged =
            self.stage(|diff| unpack_verified(blob, layer, diff, quota, limit.min(MAX_BLOB_SIZE)))?;

        // Check again because other layers may have been unpacked concurrently.
        if staged.size > self.remaining_quota(image_layers)? {
            let subject = "unpacked image size".to_owned();
            return Err(ImageError::LimitExceeded {
                subject,
                limit: Limit::Bytes(MAX_UNPACKED_SIZE),
            });
        }
        self.publish(staged, layer)
    }

    /// Unpacks the uncompressed archive of a layer that is being built on `parents`, and that has no
    /// digest yet.
    pub(super) fn stage_archive(
        &self,
        archive: impl Read,
        parents: &[Layer],
    ) -> Result<StagedLayer> {
        let quota = self.remaining_quota(parents)?;
        self.stage(|diff| unpack::unpack(archive, diff, quota))
    }

    /// Calls `fill` with a new directory. It must return the total size of the files.
    fn stage(&self, fill: impl FnOnce(&Path) -> Result<u64>) -> Result<StagedLayer> {
        let context = || "create a directory for a layer".to_owned();
        let temp = tempfile::TempDir::new_in(&self.staging_dir).context(context)?;
        let diff = temp.path().join(DIFF_DIR);
        fs::create_dir(&diff)
            .and_then(|()| fs::set_permissions(&diff, fs::Permissions::from_mode(0o755)))
            .context(context)?;

        let size = fill(&diff)?;
        Ok(StagedLayer { temp, size })
    }

    /// Makes `staged` the directory of `layer`, and starts to sync it.
    pub(super) fn publish(&self, staged: StagedLayer, layer: &Layer) -> Result<()> {
        let StagedLayer { temp, size } = staged;
        let context = || format!("store layer {}", layer.digest);
        fs::write(temp.path().join(SIZE_FILE), size.to_string()).context(context)?;

        // The marker must reach the disk before the rename does, or a power loss could leave a
        // layer that has empty files and appears to be synced.
        let marker = temp.path().join(UNSYNCED_FILE);
        fs::copy(BOOT_ID_PATH, &marker)
            .and_then(|_| fs::File::open(&marker)?.sync_all())
            .context(context)?;
        sync_dir(temp.path())?;

        let layer_dir = self.dir.join(digest::hex_part(&layer.chain_id)?);
        match fs::rename(temp.path(), &layer_dir) {
            // A concurrent pull has unpacked the same content first.
            Err(_) if layer_dir.join(DIFF_DIR).is_dir() => return Ok(()),
            result => result.context(context)?,
        }
        // Disarm the guard now that the directory has been renamed.
        let _moved = temp.keep();

        sync_dir(&self.dir)?;
        sync_in_background(layer_dir);
        Ok(())
    }

    /// Returns how many more bytes the image with these layers may unpack.
    fn remaining_quota(&self, image_layers: &[Layer]) -> Result<u64> {
        let mut used = 0;
        for layer in image_layers {
            used += self.size(&layer.chain_id)?;
        }
        Ok(MAX_UNPACKED_SIZE.saturating_sub(used))
    }

    pub(super) fn remove(&self, chain_id: &str) -> Result<()> {
        let Some(trash) = self.detach(chain_id)? else { return Ok(()) };
        swarm_disk::remove_tree(&trash).context(|| format!("remove layer {chain_id}"))
    }

    /// Moves a layer to a directory that the caller must delete, unless it is not unpacked. A crash
    /// therefore cannot leave a partially deleted layer that appears complete.
    pub(super) fn detach(&self, chain_id: &str) -> Result<Option<PathBuf>> {
        let path = self.dir.join(digest::hex_part(chain_id)?);
        if !path.exists() {
            return Ok(None);
        }

        let trash = tempfile::TempDir::new_in(&self.staging_dir)
            .context(|| "create a temporary image directory".to_owned())?;
        match fs::rename(&path, trash.path().join("removed")) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(e) => Err(e).context(|| format!("remove layer {chain_id}")),
            Ok(()) => Ok(Some(trash.keep())),
        }
    }

    /// Returns the chain IDs of all unpacked layers.
    pub(super) fn chain_ids(&self) -> Result<Vec<String>> {
        list_chain_ids(&self.dir)
    }
}

/// Returns the chain IDs after which the entries of `dir` are named.
fn list_chain_ids(dir: &Path) -> Result<Vec<String>> {
    let context = || "list the unpacked layers".to_owned();
    let mut chains = Vec::new();
    for entry in fs::read_dir(dir).context(context)? {
        if let Some(name) = entry.context(context)?.file_name().to_str() {
            chains.push(format!("sha256:{name}"));
        }
    }

    chains.retain(|chain| digest::hex_part(chain).is_ok());
    Ok(chains)
}

/// Syncs the filesystem on a background thread, because `syncfs` is slow under heavy write load.
fn sync_in_background(layer_dir: PathBuf) {
    // If the thread cannot be spawned, the marker remains and the layer is unpacked again after the
    // next boot.
    let _ = std::thread::Builder::new().name("sync-layer".to_owned()).spawn(move || {
        // The layer is gone if its image was rejected or removed in the meantime.
        if let Err(error) = sync_layer(&layer_dir)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(%error, "failed to sync {}", layer_dir.display());
        }
    });
}

/// Syncs the filesystem of a layer and removes its [`UNSYNCED_FILE`].
fn sync_layer(layer_dir: &Path) -> io::Result<()> {
    rustix::fs::syncfs(fs::File::open(layer_dir)?)?;
    fs::remove_file(layer_dir.join(UNSYNCED_FILE))
}

/// Unpacks a layer, verifies its diff ID against the image config, and returns the unpacked size.
/// Fails if the size exceeds `quota` bytes, or the archive `max_length` bytes.
fn unpack_verified(
    mut blob: impl Read,
    layer: &Layer,
    diff: &Path,
    quota: u64,
    max_length: u64,
) -> Result<u64> {
    let subject = format!("layer {}", layer.digest);
    let context = || format!("read {subject}");
    let (decoded, _) = compression::decompress(&mut blob).context(context)?;
    let mut decoded = HashingReader::new(decoded, max_length);
    let size = unpack::unpack(&mut decoded, diff, quota)?;
    let (diff_id, _) = decoded.finish().context(context)?;

    // A blob that is still being downloaded ends only after its digest has been verified.
    io::copy(&mut blob, &mut io::sink()).context(context)?;
    blobs::verify_digest(&format!("uncompressed {subject}"), &layer.diff_id, &diff_id)?;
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
        assert_eq!(layers.remove_unsynced().unwrap(), chains[..1]);

        // An interrupted repair is repeated.
        assert_eq!(layers.remove_unsynced().unwrap(), chains[..1]);
        layers.set_repaired(&chains[0]).unwrap();
        assert!(layers.remove_unsynced().unwrap().is_empty());

        let mut remaining = layers.chain_ids().unwrap();
        remaining.sort();
        assert_eq!(remaining, chains[1..]);
    }
}
