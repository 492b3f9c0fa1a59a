//! Images that are being admitted. No service references them yet, but the registry must keep them
//! for the duration of a scan.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;

/// Image references that remain pending until every clone is dropped.
pub(super) type PendingGuard = Arc<[String]>;

/// The images of all admissions in progress on this manager.
#[derive(Default)]
pub(super) struct PendingImages(Mutex<Vec<Weak<[String]>>>);

impl PendingImages {
    pub fn register(&self, references: impl Iterator<Item = String>) -> PendingGuard {
        let guard: PendingGuard = references.collect();

        let mut entries = self.0.lock();
        entries.retain(|entry| entry.strong_count() > 0);
        entries.push(Arc::downgrade(&guard));
        guard
    }

    pub fn references(&self) -> Vec<String> {
        self.0.lock().iter().filter_map(Weak::upgrade).flat_map(|guard| guard.to_vec()).collect()
    }
}
