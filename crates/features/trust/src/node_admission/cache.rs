//! Evidence about local images, kept on disk so that containers start while the registry is down.
//! The entries are facts that do not depend on the policy. The file is read on first use.

use std::path::PathBuf;

use prost::Message;
use swarm_api::time::UnixTime;
use swarm_api::{EvidenceCache, ImageEvidence};
use swarm_disk::checksum;
use tokio::sync::{MappedMutexGuard, Mutex, MutexGuard};

/// Maximum number of entries. The one that was verified first is evicted.
const MAX_ENTRIES: usize = 2048;

/// Persistent map from `REPOSITORY@DIGEST` to evidence.
#[derive(Debug)]
pub(super) struct Cache {
    path: PathBuf,
    content: Mutex<Option<EvidenceCache>>,
}

impl Cache {
    pub(super) fn new(path: PathBuf) -> Self {
        Self { path, content: Mutex::default() }
    }

    pub(super) async fn get(&self, key: &str) -> Option<ImageEvidence> {
        self.load().await.entries.get(key).cloned()
    }

    /// Stores an entry. If the write fails, the next daemon verifies the image again.
    pub(super) async fn insert(&self, key: String, evidence: ImageEvidence) {
        let mut content = self.load().await;
        if content.entries.get(&key) == Some(&evidence) {
            return;
        }

        content.entries.remove(&key);
        evict_if_full(&mut content);
        content.entries.insert(key, evidence);

        let path = self.path.clone();
        let bytes = checksum::prepend_field(&content.encode_to_vec());
        let result = tokio::task::spawn_blocking(move || {
            swarm_disk::write_atomic(&path, 0o600, &bytes).map(drop)
        })
        .await;
        if let Err(error) = result.unwrap_or_else(|error| Err(error.into())) {
            tracing::warn!(%error, "failed to store image evidence");
        }
    }

    /// Returns the entries. A missing or corrupt file has none.
    async fn load(&self) -> MappedMutexGuard<'_, EvidenceCache> {
        let mut content = self.content.lock().await;
        if content.is_none() {
            let bytes = tokio::fs::read(&self.path).await.unwrap_or_default();
            *content =
                checksum::strip_field(&bytes).and_then(|bytes| EvidenceCache::decode(bytes).ok());
        }

        MutexGuard::map(content, |content| content.get_or_insert_default())
    }
}

fn evict_if_full(cache: &mut EvidenceCache) {
    if cache.entries.len() < MAX_ENTRIES {
        return;
    }
    let oldest =
        cache.entries.iter().min_by_key(|(_, e)| e.verified_at.as_ref().map(UnixTime::from));
    if let Some(key) = oldest.map(|(key, _)| key.clone()) {
        cache.entries.remove(&key);
    }
}

#[cfg(test)]
mod tests {
    use swarm_api::time::from_nanos;

    use super::*;

    #[tokio::test]
    async fn persists_entries_and_evicts_the_oldest() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("cache");
        let evidence = |nanos: usize| ImageEvidence {
            verified_at: Some(from_nanos(nanos as i64)),
            ..ImageEvidence::default()
        };
        let entries = (0..MAX_ENTRIES).map(|n| (n.to_string(), evidence(MAX_ENTRIES - n)));
        let content = EvidenceCache { entries: entries.collect() }.encode_to_vec();
        std::fs::write(&path, checksum::prepend_field(&content)).unwrap();
        Cache::new(path.clone()).insert("new".into(), evidence(0)).await;

        let cache = Cache::new(path);
        assert_eq!(cache.get("new").await, Some(evidence(0)));
        assert_eq!(cache.get("0").await, Some(evidence(MAX_ENTRIES)));
        assert_eq!(cache.get(&(MAX_ENTRIES - 1).to_string()).await, None);
    }

    #[tokio::test]
    async fn damaged_file_has_no_entries() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("cache");
        let evidence = ImageEvidence { digest: "sha256:aa".into(), ..ImageEvidence::default() };
        Cache::new(path.clone()).insert("image".into(), evidence).await;

        // The file still decodes, but has the evidence of another digest.
        let mut contents = std::fs::read(&path).unwrap();
        let position = contents.windows(2).position(|bytes| bytes == b"aa").unwrap();
        contents[position] = b'b';
        std::fs::write(&path, contents).unwrap();

        assert_eq!(Cache::new(path).get("image").await, None);
    }
}
