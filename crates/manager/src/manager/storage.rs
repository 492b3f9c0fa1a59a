//! Opens the store, and preserves states that the other managers may lack.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use swarm_api::id::Id;
use swarm_api::{Node, NodeRole};
use swarm_raft_store::{ArchiveError, Replica, ReplicaConfig, StoreError};

use super::{Manager, Mode};
use crate::raft::join::new_raft_id;
use crate::raft::service::PeerTransport;
use crate::snapshot::schedule::save_to;

/// Start of the extension of a store that was moved aside with writes that the cluster has lost.
const DIVERGED: &str = "diverged";

/// Returns a former store in `raft_dir` with writes that the other managers have lost. Blocking.
pub fn find_diverged_store(raft_dir: &Path) -> io::Result<Option<PathBuf>> {
    let entries = match raft_dir.read_dir() {
        // A worker has no such directory.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        result => result?,
    };

    for entry in entries {
        let path = entry?.path();
        if is_diverged_store(&path) {
            return Ok(Some(path));
        }
    }
    Ok(None)
}

fn is_diverged_store(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension.to_string_lossy().starts_with(DIVERGED))
}

/// Opens the store. An unusable store is moved aside if other managers are known, because they can
/// replicate the data again. The manager then rejoins with a new Raft ID, because its previous
/// votes are lost.
pub(super) async fn open_store(
    config: ReplicaConfig,
    transport: Arc<PeerTransport>,
    mode: &Mode,
) -> Result<Replica, StoreError> {
    let result = Replica::open(config.clone(), transport.clone()).await;
    let has_peers = matches!(mode, Mode::Restart { manager_addrs } if !manager_addrs.is_empty());
    let (extension, reason) = match result {
        Err(StoreError::Corrupted(reason)) if has_peers => ("corrupt", reason),
        Err(StoreError::Diverged(reason)) if has_peers => (DIVERGED, reason),
        result => return result,
    };

    let backup_dir = config.dir.with_extension(format!("{extension}-{}", new_raft_id()));
    let from = config.dir.clone();
    let to = backup_dir.clone();
    let rename_result = tokio::task::spawn_blocking(move || swarm_disk::rename(&from, &to)).await;
    if let Err(error) = rename_result.map_err(std::io::Error::other).flatten() {
        return Err(StoreError::Corrupted(format!(
            "{reason}; failed to move the store aside: {error}"
        )));
    }

    let backup_dir = backup_dir.display();
    tracing::warn!(reason, %backup_dir,
        "moved unusable store aside; restoring from other managers");
    Replica::open(config, transport).await
}

impl Manager {
    /// Saves a snapshot in `dir` and returns its path, unless this store has the demotion of this
    /// node. Otherwise that can come from another history, such as a recovery on an outdated
    /// manager, and this store may be the only one with some acknowledged writes.
    pub async fn save_before_demotion(
        &self,
        dir: PathBuf,
    ) -> Result<Option<PathBuf>, ArchiveError> {
        let view = self.store().view();
        let node_id = self.0.credentials.identity().node_id.clone();
        let desired_role = view.get::<Node>(Id::new(&node_id)).map(Node::desired_role);
        if desired_role != Some(NodeRole::Manager) {
            return Ok(None);
        }

        save_to(&self.0.replica, &self.0.clock, view, dir).await.map(Some)
    }
}
