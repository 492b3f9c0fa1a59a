//! The state that the leader's controller and its RPC handlers share in memory.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use swarm_api::StackMigration;
use tokio::sync::RwLock;

/// Lost with the leadership, which is harmless.
#[derive(Default)]
pub(crate) struct SharedState {
    /// `migrate finish` holds this exclusively, so that nothing recreates or needs what it deletes.
    pub finish_lock: RwLock<()>,
    /// The reason why the current step waits, keyed by the ID of the move. Has at most one entry.
    progress: Mutex<BTreeMap<String, String>>,
}

impl SharedState {
    pub fn set_progress(&self, migration: &StackMigration, progress: String) {
        *self.progress.lock() = BTreeMap::from([(migration.move_id.clone(), progress)]);
    }

    pub fn progress(&self, migration: &StackMigration) -> String {
        self.progress.lock().get(&migration.move_id).cloned().unwrap_or_default()
    }
}
