//! Folders of clients as they were built last, so that only what has changed is sent again.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use swarm_engine::image::TempDir;

/// Most folders that are kept. Files that have not changed since are the same ones on the disk.
const MAX_CONTEXTS: usize = 8;

/// The folders by their keys, the newest last.
#[derive(Debug, Default)]
pub struct ContextCache(Mutex<VecDeque<(String, Arc<TempDir>)>>);

impl ContextCache {
    pub fn get(&self, key: &str) -> Option<Arc<TempDir>> {
        let entries = self.0.lock();
        entries.iter().find(|(entry_key, _)| entry_key == key).map(|(_, dir)| dir.clone())
    }

    /// Keeps a folder in the place of the one before it.
    pub fn insert(&self, key: String, dir: Arc<TempDir>) {
        let mut entries = self.0.lock();
        entries.retain(|(entry_key, _)| *entry_key != key);
        if entries.len() >= MAX_CONTEXTS {
            entries.pop_front();
        }
        entries.push_back((key, dir));
    }

    /// Lets all go.
    pub fn clear(&self) {
        self.0.lock().clear();
    }
}
