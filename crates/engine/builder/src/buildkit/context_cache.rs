//! Cache of recently transferred build contexts, so that clients only resend changed files.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use swarm_image::TempDir;

/// Maximum number of cached contexts. Unchanged files share their storage on disk.
const MAX_CONTEXTS: usize = 8;

/// Contexts by the client's shared key, which identifies a client directory across builds. Ordered
/// oldest first.
#[derive(Debug, Default)]
pub struct ContextCache(Mutex<VecDeque<(String, Arc<TempDir>)>>);

impl ContextCache {
    pub fn get(&self, key: &str) -> Option<Arc<TempDir>> {
        let entries = self.0.lock();
        entries.iter().find(|(entry_key, _)| entry_key == key).map(|(_, dir)| dir.clone())
    }

    /// Inserts a context, replacing any previous context with the same key.
    pub fn insert(&self, key: String, dir: Arc<TempDir>) {
        let mut entries = self.0.lock();
        entries.retain(|(entry_key, _)| *entry_key != key);
        if entries.len() >= MAX_CONTEXTS {
            entries.pop_front();
        }
        entries.push_back((key, dir));
    }

    /// Removes all contexts.
    pub fn clear(&self) {
        self.0.lock().clear();
    }
}
