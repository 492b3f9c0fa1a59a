//! Assignments of managed volumes.

use swarm_api::id::Id;
use swarm_api::object::Stored;
use swarm_api::{Node, Volume, VolumeAssignment, VolumeOperationKind};
use swarm_identity::backup_target;
use swarm_raft_store::View;
use swarm_spec::backup_location;

/// Returns the assignment for one of the volume's nodes. Only the node that uploads or
/// downloads a backup receives the repository.
pub(crate) fn assignment(view: &View, volume: &Volume, node_id: &Id<Node>) -> VolumeAssignment {
    let operation = volume.operation.as_ref().filter(|operation| operation.node_id() == node_id);
    let repository = operation.and_then(|operation| {
        let name = match operation.kind() {
            VolumeOperationKind::Snapshot if !operation.backup_id.is_empty() => {
                operation.source_volume.as_str()
            }
            VolumeOperationKind::Move
            | VolumeOperationKind::Standby
            | VolumeOperationKind::Failover
            | VolumeOperationKind::Snapshot => return None,
            VolumeOperationKind::Backup => volume.name(),
            VolumeOperationKind::Restore | VolumeOperationKind::Verify => &operation.source_volume,
        };
        // Without a repository, the node fails the operation.
        backup_target::repository(
            view,
            &operation.target,
            &backup_location::volume_repository(name),
        )
        .ok()
    });
    VolumeAssignment { volume: Some(assigned_fields(volume)), repository }
}

/// Returns the volume without the fields that only record results, so that their changes are not
/// sent to nodes.
pub(crate) fn assigned_fields(volume: &Volume) -> Volume {
    let mut volume = Volume { meta: None, history: Vec::new(), backup: None, ..volume.clone() };
    for operation in volume.operations_mut() {
        operation.progress = None;
    }
    volume
}
