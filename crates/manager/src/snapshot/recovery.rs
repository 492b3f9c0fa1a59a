//! Offline disaster recovery from a manager's state directory or a snapshot. One node becomes the
//! only manager and the other managers become workers. Credentials are suspended, and all other
//! state is preserved.
//!
//! All operations are blocking. Because certificates may have expired, a new certificate is issued
//! with the root CA key stored in the state. The node writes its remaining files.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::BufReader;
use std::path::Path;
use std::time::SystemTime;

use swarm_api::cluster::version::MinorVersion;
use swarm_api::id::{Id, IdBuf};
use swarm_api::object::Stored;
use swarm_api::time::UnixTime;
use swarm_api::*;
use swarm_ca::{CaError, Identity, RecoveryKey, new_csr};
use swarm_raft_store::{
    DataKeys, Member, OfflineReplica, StoreError, Transaction, View, amend_view, create_group,
    read_archive,
};

pub use swarm_raft_store::ArchiveError;

use crate::raft::join::{RAFT_DIR, new_raft_id};
use crate::raft::membership::apply_role;
use swarm_access::authorize::is_removed;
use swarm_access::error::ApiError;
use swarm_control::cluster::suspension::suspend_access;
use swarm_identity::ca::{new_node, sign, trusted_roots};
use swarm_orchestrator::volume::recovery::{await_confirmation, await_inventories};

/// Minimum number of generations that each volume skips, whatever the clock says.
const MIN_SKIPPED_GENERATIONS: u64 = 1 << 20;

/// Error returned when cluster recovery fails.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// Reading or writing the state directory failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// Reading the snapshot failed.
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    /// The state does not contain a complete cluster.
    #[error("state does not contain a cluster: {0}")]
    IncompleteState(&'static str),
    /// Installing the new manager failed.
    #[error(transparent)]
    Install(#[from] ApiError),
    /// Creating the new manager's identity failed.
    #[error(transparent)]
    Identity(#[from] CaError),
}

/// Cluster state loaded for recovery.
#[derive(Debug, Clone)]
pub struct RecoveredState {
    /// Complete store contents.
    pub view: View,
    /// Raft term of the last entry.
    pub term: u64,
    /// Highest index known to be committed. Only set when loaded from a state directory.
    pub committed_index: Option<u64>,
    /// Snapshot creation time. Only set when loaded from a snapshot.
    pub saved_at: Option<UnixTime>,
    /// Raft members before recovery.
    pub members: Vec<Member>,
    /// ID of the node that owns the state directory. Not set for snapshots.
    pub node_id: Option<String>,
    // Raft term for the recovered group, higher than any known term.
    next_term: u64,
}

impl RecoveredState {
    /// Loads the state directory of a stopped manager. Opening the database may repair it, so pass
    /// a copy if the directory must not be modified.
    pub fn from_dir(dir: &Path, data_keys: &DataKeys) -> Result<Self, RecoveryError> {
        let replica = OfflineReplica::read(&dir.join(RAFT_DIR), data_keys)?;
        Self {
            next_term: replica.term.max(replica.last_log_term) + 1,
            term: replica.last_log_term,
            committed_index: Some(replica.commit_index.min(replica.view.version())),
            saved_at: None,
            members: replica.members,
            node_id: Some(replica.node_id.into()),
            view: replica.view,
        }
        .validated()
    }

    /// Reads and verifies a snapshot.
    pub fn from_snapshot(file: &Path, key: &RecoveryKey) -> Result<Self, RecoveryError> {
        let file = File::open(file).map_err(ArchiveError::Io)?;
        let (metadata, view) = read_archive(BufReader::new(file), key.bytes())?;
        Self {
            view,
            term: metadata.term,
            committed_index: None,
            saved_at: Some(metadata.saved_at),
            members: metadata.members,
            node_id: None,
            // Later terms are unknown. This is safe because the new group uses a different Raft ID.
            next_term: metadata.term + 1,
        }
        .validated()
    }

    fn validated(self) -> Result<Self, RecoveryError> {
        let cluster = self
            .view
            .cluster()
            .ok_or(RecoveryError::IncompleteState("the cluster was not initialized"))?;
        if cluster.root_ca.as_ref().is_none_or(|root| root.key_pem.is_empty()) {
            return Err(RecoveryError::IncompleteState("the root CA key is missing"));
        }
        Ok(self)
    }

    /// Returns the Raft index of the last entry.
    pub fn last_index(&self) -> u64 {
        self.view.version()
    }

    /// Returns the cluster version at the time of the last entry.
    pub fn cluster_version(&self) -> MinorVersion {
        self.view.cluster().map_or(MinorVersion::FIRST, swarm_api::Cluster::active_version)
    }

    /// Returns the cluster ID.
    pub fn cluster_id(&self) -> String {
        self.view.cluster().map(|c| c.id.clone()).unwrap_or_default()
    }

    /// Returns the UDP data path port.
    pub fn data_path_port(&self) -> u32 {
        self.view.cluster().map_or(0, |c| c.data_path_port)
    }

    /// Returns the time of the last change, or the epoch if unknown.
    pub fn changed_at(&self) -> UnixTime {
        fn last_updated<T: Stored>(view: &View) -> UnixTime {
            let times =
                view.all::<T>().filter_map(|o| o.meta()?.updated_at.as_ref().map(UnixTime::from));
            times.max().unwrap_or_default()
        }

        let view = &self.view;
        let timestamps = [
            last_updated::<Cluster>(view),
            last_updated::<Node>(view),
            last_updated::<Service>(view),
            last_updated::<Task>(view),
            last_updated::<Network>(view),
            last_updated::<Secret>(view),
            last_updated::<Config>(view),
        ];
        timestamps.into_iter().max().unwrap_or(UnixTime::EPOCH)
    }

    /// Returns object counts keyed by the plural name of each kind.
    pub fn object_counts(&self) -> BTreeMap<&'static str, usize> {
        BTreeMap::from([
            ("nodes", self.view.count::<Node>()),
            ("services", self.view.count::<Service>()),
            ("tasks", self.view.count::<Task>()),
            ("networks", self.view.count::<Network>()),
            ("secrets", self.view.count::<Secret>()),
            ("configs", self.view.count::<Config>()),
        ])
    }

    /// Returns whether `node_id` is a cluster member that can become the new manager.
    pub fn contains_node(&self, node_id: &Id<Node>) -> bool {
        self.view.get::<Node>(node_id).is_some() && !is_removed(&self.view, node_id)
    }

    /// Returns the node's hostname, falling back to its ID.
    pub fn hostname(&self, node_id: &Id<Node>) -> String {
        self.view.get::<Node>(node_id).map_or(node_id.into(), |n| n.hostname().to_owned())
    }
}

/// The node that becomes the only manager.
#[derive(Debug, Clone)]
pub struct NewManager {
    /// ID of an existing node, or a new ID.
    pub node_id: String,
    /// Hostname, used only for a new node.
    pub hostname: String,
    /// Advertised address in `host:port` form.
    pub addr: String,
    /// Whether the user has agreed that volumes may return with older data. If not, they wait for
    /// that after the recovery.
    pub has_consent: bool,
    /// Nodes that are removed before the manager serves its first request.
    pub removed_nodes: Vec<IdBuf<Node>>,
}

/// Durably writes the recovered store to the empty directory `dir`, encrypted with `data_keys`.
/// Returns the manager's identity, which the caller must persist.
pub fn restore(
    recovered: &RecoveredState,
    new_manager: &NewManager,
    dir: &Path,
    data_keys: &DataKeys,
    now: SystemTime,
) -> Result<Identity, RecoveryError> {
    let raft_id = new_raft_id();
    let view = amend_view(&recovered.view, UnixTime::from(now), |tx| {
        if recovered.saved_at.is_some() {
            cancel_volume_operations(tx, UnixTime::from(now))?;
            stop_tasks_with_volumes(tx)?;
        }
        skip_volume_generations(tx, UnixTime::from(now))?;
        install_sole_manager(tx, new_manager, raft_id)?;
        for id in &new_manager.removed_nodes {
            if let Some(node) = tx.view().get::<Node>(id).cloned() {
                swarm_control::node::revoke(tx, &node, now)?;
            }
        }
        set_recovery_id(tx, raft_id, now)?;
        suspend_access(tx, UnixTime::from(now))?;
        if !new_manager.has_consent {
            await_confirmation(tx, Id::new(&new_manager.node_id))?;
        }

        // The uncommitted end of a log may differ from that of the managers that went on.
        let committed_index = recovered.committed_index.unwrap_or(recovered.last_index());
        await_inventories(tx, committed_index).map_err(ApiError::from)
    })?;

    let cluster =
        view.cluster().ok_or(RecoveryError::IncompleteState("the cluster was not initialized"))?;

    let (key, csr) = new_csr()?;
    let pem = sign(&view, cluster, &csr, Id::new(&new_manager.node_id), NodeRole::Manager, now)?;
    let roots = cluster.root_ca.as_ref().map(trusted_roots).unwrap_or_default();
    let identity = Identity::new(pem, key, roots)?;

    let member = Member {
        raft_id,
        node_id: IdBuf::new(&new_manager.node_id),
        addr: new_manager.addr.clone(),
    };
    create_group(&dir.join(RAFT_DIR), data_keys, &member, recovered.next_term, &view)?;
    Ok(identity)
}

/// Cancels the volume operations in a snapshot. They may have ended long ago, and repeating a
/// restore would replace newer data. If one was committed, the orchestrator finds its copy in the
/// inventory of the node.
fn cancel_volume_operations(tx: &mut Transaction, now: UnixTime) -> Result<(), ApiError> {
    let busy = tx.view().all::<Volume>().filter(|volume| volume.operation.is_some());
    let volumes: Vec<Volume> = busy.cloned().collect();
    for mut volume in volumes {
        let reason = "the cluster was recovered from a snapshot";
        volume.end_operation(VolumePhase::Canceled, reason, now);
        tx.update(volume)?;
    }
    Ok(())
}

/// Skips the generations that may have been allocated after the state was saved. They continue from
/// the time in microseconds, so that two recoveries from the same state do not allocate the same
/// ones either. A copy with a skipped generation can still replace a lost copy, because it is not
/// ahead of `last_generation`.
fn skip_volume_generations(tx: &mut Transaction, now: UnixTime) -> Result<(), ApiError> {
    let micros = u64::try_from(now.as_nanos() / 1000).unwrap_or(0);
    let volumes: Vec<Volume> = tx.view().all::<Volume>().cloned().collect();
    for mut volume in volumes {
        let last = volume.last_generation.max(volume.generation);
        volume.last_generation = last.saturating_add(MIN_SKIPPED_GENERATIONS).max(micros);
        if volume.recovered_generation == 0 {
            volume.recovered_generation = volume.generation;
        }
        tx.update(volume)?;
    }
    Ok(())
}

/// Gives the cluster its own identity in backup targets. The original cluster, or a rehearsal from
/// the same snapshot, may be running too, and retention must not delete its backups.
fn set_recovery_id(tx: &mut Transaction, random: u64, now: SystemTime) -> Result<(), ApiError> {
    const RANDOM_BITS: u32 = 24;
    let Some(mut cluster) = tx.view().cluster().cloned() else { return Ok(()) };

    // The IDs increase, so that a node can reveal a revert that has undone a recovery. A counter
    // would repeat when the same snapshot is restored twice.
    let seconds = now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
    let order = seconds.max((cluster.recovery_id >> RANDOM_BITS) + 1);
    cluster.recovery_id = (order << RANDOM_BITS) | (random % (1 << RANDOM_BITS));
    tx.update(cluster)?;
    Ok(())
}

/// Stops the tasks in a snapshot that use managed volumes. One may still run on a node that was
/// unreachable when its volume was restored on another, and must not receive requests again.
fn stop_tasks_with_volumes(tx: &mut Transaction) -> Result<(), ApiError> {
    let view = tx.view().clone();
    for task in view.all::<Task>() {
        if task.should_run() && !task.is_terminal() && !task.volumes.is_empty() {
            tx.update(Task {
                desired_state: TaskState::Shutdown.into(),
                eviction_reason: "the cluster was recovered from a snapshot".into(),
                ..task.clone()
            })?;
        }
    }
    Ok(())
}

/// Installs `new_manager` as the only manager. Former managers are demoted and can be promoted
/// again.
fn install_sole_manager(
    tx: &mut Transaction,
    new_manager: &NewManager,
    raft_id: u64,
) -> Result<(), ApiError> {
    let nodes: Vec<Node> = tx.view().all::<Node>().cloned().collect();
    for mut node in nodes {
        if node.id == new_manager.node_id {
            continue;
        }
        let is_manager = node.role() == NodeRole::Manager
            || node.spec.as_ref().is_some_and(|s| s.desired_role() == NodeRole::Manager);
        if is_manager {
            apply_role(&mut node, NodeRole::Worker);
            node.was_manager = true;
            node.spec.get_or_insert_default().set_desired_role(NodeRole::Worker);
            tx.update(node)?;
        }
    }

    let status =
        Some(ManagerStatus { raft_id, addr: new_manager.addr.clone(), ..ManagerStatus::default() });
    match tx.view().get::<Node>(Id::new(&new_manager.node_id)).cloned() {
        Some(mut node) => {
            apply_role(&mut node, NodeRole::Manager);
            node.spec.get_or_insert_default().set_desired_role(NodeRole::Manager);
            node.manager_status = status;
            tx.update(node)?;
        }
        None => {
            let spec = NodeSpec {
                annotations: Some(Annotations::default()),
                desired_role: NodeRole::Manager.into(),
                availability: NodeAvailability::Active.into(),
            };
            let mut node = new_node(Id::new(&new_manager.node_id), &new_manager.hostname, spec);
            node.manager_status = status;
            tx.create(node)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
