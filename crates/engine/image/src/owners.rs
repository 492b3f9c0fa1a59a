//! File owners above 65,535 in unpacked layers. A container's user namespace must map them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use super::error::Result;
use super::{Image, ImageStore};

/// Number of IDs per block. User namespaces map whole blocks, so one ID represents its block, which
/// bounds the result.
const BLOCK_SIZE: u32 = 1 << 16;
/// File next to a layer's directory that caches the result for the layer.
const CACHE_FILE: &str = "owners.json";

impl ImageStore {
    /// Returns user and group IDs above 65,535 that own files in the image, with at least one ID
    /// from each block of 65,536 IDs that is in use. Each layer is scanned only once.
    pub async fn high_owner_ids(&self, image: &Image) -> Result<BTreeSet<u32>> {
        let mut ids = BTreeSet::new();
        for (layer, dir) in image.layers.iter().rev().zip(self.layer_dirs(image).await?) {
            // Replicas that start concurrently wait for the first scan.
            let lock = self.inner.layers.locks.lock(&layer.chain_id).await;
            let scan = self.with_inner(move |_| {
                let _lock = lock;
                Ok(load_or_scan(&dir))
            });
            ids.extend(scan.await?);
        }
        Ok(ids)
    }
}

fn load_or_scan(layer: &Path) -> Vec<u32> {
    let cache = layer.with_file_name(CACHE_FILE);
    if let Ok(json) = fs::read(&cache)
        && let Ok(ids) = serde_json::from_slice(&json)
    {
        return ids;
    }

    let ids = scan(layer);
    if let Ok(json) = serde_json::to_vec(&ids) {
        // A missing or truncated cache file only causes another scan.
        let _ = fs::write(&cache, json);
    }
    ids
}

/// Scans a layer without following symlinks. Layers are immutable, so it is safe to access their
/// files by path.
fn scan(layer: &Path) -> Vec<u32> {
    let mut blocks = BTreeMap::new();
    if let Ok(meta) = fs::metadata(layer) {
        record_owners(&mut blocks, &meta);
    }

    let mut pending = vec![layer.to_owned()];
    while let Some(dir) = pending.pop() {
        let Ok(entries) = fs::read_dir(dir) else { continue };
        for entry in entries.flatten() {
            let Ok(meta) = entry.metadata() else { continue };
            record_owners(&mut blocks, &meta);
            if meta.is_dir() {
                pending.push(entry.path());
            }
        }
    }

    blocks.into_values().collect()
}

/// Adds the owners of a file to `blocks`, which maps a block number to the first ID found in it.
fn record_owners(blocks: &mut BTreeMap<u32, u32>, meta: &fs::Metadata) {
    for id in [meta.uid(), meta.gid()] {
        if id >= BLOCK_SIZE {
            blocks.entry(id / BLOCK_SIZE).or_insert(id);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{chown, symlink};

    use super::*;

    #[test]
    #[ignore = "needs root"]
    fn finds_and_caches_high_owners_without_following_symlinks() {
        let dir = tempfile::tempdir().unwrap();
        let (layer, outside) = (dir.path().join("diff"), dir.path().join("outside"));
        fs::create_dir_all(layer.join("a/b")).unwrap();
        fs::create_dir(&outside).unwrap();
        symlink(&outside, layer.join("link")).unwrap();
        chown(&outside, Some(900_000), None).unwrap();
        chown(layer.join("a"), Some(65_535), Some(70_000)).unwrap();
        chown(layer.join("a/b"), Some(u32::MAX - 1), Some(70_001)).unwrap();
        assert_eq!(load_or_scan(&layer), [70_000, u32::MAX - 1]);
        fs::remove_dir(layer.join("a/b")).unwrap();
        assert_eq!(load_or_scan(&layer), [70_000, u32::MAX - 1]);
        fs::write(dir.path().join(CACHE_FILE), "[700").unwrap();
        assert_eq!(load_or_scan(&layer), [70_000]);
    }
}
