//! The managed volumes of a migration in the store. See `docs/design/volumes.md`.
//!
//! A copy to this cluster is written to the local volume of its node. That is either the current
//! copy of an earlier move's managed volume, or an unmanaged volume that a new one then adopts.

use std::collections::BTreeMap;

use swarm_access::error::ApiError;
use swarm_api::id::Id;
use swarm_api::object::Stored;
use swarm_api::{Annotations, CopyRef, MigratedVolume, Node, Volume, VolumeCondition};
use swarm_control::ControlContext;
use swarm_control::volume::operation::ensure_idle;
use swarm_control::volume::removal::{self, Copies};
use swarm_raft_store::View;

/// Label of the volumes that a migration has created in this cluster. The value is its ID.
pub(crate) const MIGRATION_LABEL: &str = "swarm.migration.id";

/// Returns the labels of the managed volume, and of the node's local volume.
pub(crate) fn labels_in_cluster(
    migration_id: &str,
    volume: &MigratedVolume,
) -> BTreeMap<String, String> {
    let mut labels = volume.labels.clone();
    labels.insert(MIGRATION_LABEL.to_owned(), migration_id.to_owned());
    labels
}

/// Removes the managed volume of an earlier move, unless the node that is about to get the copy has
/// its data. The copies are retained, as after `volume rm`.
///
/// Fails if the name belongs to another volume, or if the volume is in use.
pub(crate) async fn release_if_remote(
    context: &ControlContext,
    migration_id: &str,
    volume: &MigratedVolume,
) -> Result<(), ApiError> {
    let now = context.clock.now();

    context
        .write(|tx| {
            let Some(stored) = find(tx.view(), migration_id, volume)? else { return Ok(()) };
            if can_reuse(stored, volume) {
                return Ok(());
            }

            let mut stored = stored.clone();
            ensure_idle(&mut stored, now)?;
            removal::remove(tx, stored, Copies::Retain, now)
        })
        .await
}

/// Makes the finished copy the current one of a managed volume. An existing volume is unchanged,
/// because it may have moved since an earlier call.
pub(crate) async fn assign(
    context: &ControlContext,
    migration_id: &str,
    volume: &MigratedVolume,
) -> Result<(), ApiError> {
    if volume.is_per_node {
        return Ok(());
    }

    let id = swarm_api::id::random_id();
    context
        .write(|tx| {
            if find(tx.view(), migration_id, volume)?.is_some() {
                return Ok(());
            }

            let Some(node) = tx.view().get::<Node>(Id::new(&volume.node_id)) else {
                let name = &volume.name;
                return Err(ApiError::NotFound(format!("the node of volume {name} was removed")));
            };
            let adopting = adopting_volume(id.clone(), migration_id, volume, node);
            tx.create(adopting)?;
            Ok(())
        })
        .await
}

/// Returns the managed volume with this name. Fails unless the migration has created it.
fn find<'v>(
    view: &'v View,
    migration_id: &str,
    volume: &MigratedVolume,
) -> Result<Option<&'v Volume>, ApiError> {
    let name = &volume.name;
    let Some(stored) = view.by_name::<Volume>(name) else { return Ok(None) };

    let label = stored.labels().and_then(|labels| labels.get(MIGRATION_LABEL));
    if label.is_some_and(|label| label == migration_id) {
        return Ok(Some(stored));
    }
    Err(ApiError::AlreadyExists(format!(
        "this cluster has a volume {name} that this migration has not created: remove it, or \
         rename the volume in Docker's stack"
    )))
}

/// Returns whether the node can overwrite the current copy in place.
fn can_reuse(stored: &Volume, volume: &MigratedVolume) -> bool {
    !volume.is_per_node
        && stored.node_id == volume.node_id
        && stored.condition() != VolumeCondition::Missing
}

/// Returns a volume that takes over the node's unmanaged one, as after `volume copy promote`. If that has
/// disappeared, the node reports an error instead of creating an empty volume.
fn adopting_volume(id: String, migration_id: &str, volume: &MigratedVolume, node: &Node) -> Volume {
    let labels = labels_in_cluster(migration_id, volume);
    let mut adopting = Volume {
        id,
        annotations: Some(Annotations { name: volume.name.clone(), labels }),
        node_id: node.id.clone(),
        hostname: node.hostname().to_owned(),
        promoted_from: Some(CopyRef { node_id: node.id.clone(), ..CopyRef::default() }),
        ..Volume::default()
    };
    adopting.generation = adopting.allocate_generation();
    adopting.set_condition(VolumeCondition::New);
    adopting
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reuses_only_a_present_copy_on_the_same_node() {
        let volume = MigratedVolume { node_id: "a".into(), ..MigratedVolume::default() };
        let node = Node { id: "a".into(), ..Node::default() };
        let stored = adopting_volume("v".into(), "m", &volume, &node);
        assert!(can_reuse(&stored, &volume));

        assert!(!can_reuse(&Volume { node_id: "b".into(), ..stored.clone() }, &volume));
        let condition = VolumeCondition::Missing.into();
        assert!(!can_reuse(&Volume { condition, ..stored.clone() }, &volume));
        assert!(!can_reuse(&stored, &MigratedVolume { is_per_node: true, ..volume }));
    }
}
