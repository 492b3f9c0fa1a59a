//! Opens the store, and creates the components that use the node's storage.

use std::sync::Arc;

use swarm_access::managers::peers::PeerChannels;
use swarm_controller::clock::Clock;
use swarm_raft_store::{Replica, ReplicaConfig, StoreError};

use super::{Mode, NodeStorage};
use crate::backup::upload::SnapshotUploader;
use crate::raft::join::new_raft_id;
use crate::raft::service::PeerTransport;
use crate::scanner::ClusterScanner;

impl NodeStorage {
    pub(super) fn cluster_scanner(
        &self,
        replica: &Replica,
        peers: PeerChannels,
        node_id: &str,
        clock: &Clock,
    ) -> ClusterScanner {
        ClusterScanner {
            host: self.scanner.clone(),
            replica: replica.clone(),
            peers,
            node_id: node_id.to_owned(),
            clock: clock.clone(),
            update_lock: Arc::default(),
        }
    }

    pub(super) fn uploader(&self, replica: &Replica, clock: &Clock) -> Arc<SnapshotUploader> {
        let (client, dir) = (self.repository_client.clone(), self.snapshot_dir.clone());
        Arc::new(SnapshotUploader::new(replica.clone(), clock.clone(), client, dir))
    }
}

/// Opens the store. A corrupted store is moved aside if other managers are known, because they can replicate the data
/// again. The manager then rejoins with a new Raft ID, because its previous votes are lost.
pub(super) async fn open_store(
    config: ReplicaConfig,
    transport: Arc<PeerTransport>,
    mode: &Mode,
) -> Result<Replica, StoreError> {
    let result = Replica::open(config.clone(), transport.clone()).await;
    let has_peers = matches!(mode, Mode::Restart { manager_addrs } if !manager_addrs.is_empty());
    let reason = match result {
        Err(StoreError::Corrupted(reason)) if has_peers => reason,
        result => return result,
    };
    let backup_dir = config.dir.with_extension(format!("corrupt-{}", new_raft_id()));
    let (from, to) = (config.dir.clone(), backup_dir.clone());
    let rename_result = tokio::task::spawn_blocking(move || swarm_disk::rename(&from, &to)).await;
    if let Err(error) = rename_result.map_err(std::io::Error::other).flatten() {
        return Err(StoreError::Corrupted(format!(
            "{reason}; failed to move the store aside: {error}"
        )));
    }
    let backup_dir = backup_dir.display();
    tracing::warn!(reason, %backup_dir,
        "moved corrupted store aside; restoring from other managers");
    Replica::open(config, transport).await
}
