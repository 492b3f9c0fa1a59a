//! Decides whether this engine's volume may be the source or the destination of a copy. Performs no
//! I/O.
//!
//! The assignments can lag behind the store, and the disk behind the assignments. A state that
//! either of them is about to leave is a transient error.

use swarm_api::id::Id;
use swarm_api::{MigrationSide, Node, Volume, VolumeCondition};
use swarm_engine::volume::Volume as LocalVolume;

use super::CopySpec;
use crate::node::error::NodeError;
use crate::volume_owner::MIGRATION_LABEL;

/// A node's knowledge of the volumes with one name.
pub(super) struct Facts<'a> {
    pub node_id: &'a Id<Node>,
    pub local: Option<&'a LocalVolume>,
    /// The managed volumes in the node's assignments, including removed ones.
    pub assigned: Vec<&'a Volume>,
}

impl Facts<'_> {
    /// Fails unless the local volume can take its part in the copy. A destination may be absent.
    pub(super) fn check(&self, spec: &CopySpec) -> Result<(), NodeError> {
        if let Some(local) = self.local {
            check_contents(local, spec)?;
        }

        match spec.destination {
            MigrationSide::Cluster => self.check_destination(spec.name()),
            MigrationSide::Docker => self.check_source(spec.name()),
        }
    }

    fn check_destination(&self, name: &str) -> Result<(), NodeError> {
        let is_settled = match self.managed() {
            Some(volume) => volume.operation.is_none() && self.has_current_copy(volume),
            // The node is about to retire the copy of a removed volume.
            None => !self.assigned.iter().any(|removed| self.has_copy(removed)),
        };
        if is_settled { Ok(()) } else { Err(unsettled(name)) }
    }

    fn check_source(&self, name: &str) -> Result<(), NodeError> {
        let outdated = || {
            NodeError::Permanent(format!(
                "this node does not have the current copy of volume {name}: see 'swarmctl volume \
                 copy ls {name}'"
            ))
        };

        let Some(volume) = self.managed() else {
            // The owner of a managed volume has it in its assignments.
            return match self.local {
                Some(local) if local.copy.is_none() => Ok(()),
                _ => Err(outdated()),
            };
        };

        // A backup only reads the copy, but a move or restore replaces it.
        if volume.operation.as_ref().is_some_and(|operation| operation.kind().creates_generation())
        {
            return Err(unsettled(name));
        }
        if volume.node_id() != Some(self.node_id)
            || volume.condition() == VolumeCondition::Missing
            || volume.is_in_doubt()
        {
            return Err(outdated());
        }
        if self.has_current_copy(volume) { Ok(()) } else { Err(unsettled(name)) }
    }

    fn managed(&self) -> Option<&Volume> {
        self.assigned.iter().copied().find(|volume| !volume.pending_delete)
    }

    fn has_copy(&self, volume: &Volume) -> bool {
        self.local_generation(volume).is_some()
    }

    fn has_current_copy(&self, volume: &Volume) -> bool {
        volume.node_id() == Some(self.node_id)
            && self.local_generation(volume) == Some(volume.generation)
    }

    fn local_generation(&self, volume: &Volume) -> Option<u64> {
        let stamp = self.local?.copy.as_ref()?;
        (stamp.volume_id == volume.id().as_str()).then_some(stamp.generation)
    }
}

/// Fails if the volume has unrelated data. That must neither be overwritten, nor replace Docker's.
fn check_contents(local: &LocalVolume, spec: &CopySpec) -> Result<(), NodeError> {
    if local.labels.get(MIGRATION_LABEL) == Some(&spec.migration_id) && !local.is_external() {
        return Ok(());
    }

    let name = spec.name();
    let remedy = match spec.destination {
        MigrationSide::Cluster => "remove it, or rename the volume in Docker's stack",
        MigrationSide::Docker => "it is not copied over Docker's data",
    };
    Err(NodeError::Permanent(format!(
        "this node has a volume {name} that this migration has not created: {remedy}"
    )))
}

fn unsettled(name: &str) -> NodeError {
    NodeError::Transient(format!("waiting for a change of the managed volume {name} to complete"))
}

#[cfg(test)]
mod tests {
    use swarm_api::MigrationSide::{Cluster, Docker};
    use swarm_api::{MigratedVolume, VolumeOperation, VolumeOperationKind};
    use swarm_engine::volume::CopyId;

    use super::*;

    fn local(migration_id: &str, generation: Option<u64>) -> LocalVolume {
        LocalVolume {
            name: "data".into(),
            driver: "local".into(),
            labels: [(MIGRATION_LABEL.to_owned(), migration_id.to_owned())].into(),
            options: Default::default(),
            created_at: 0,
            anonymous: false,
            copy: generation.map(|generation| CopyId { volume_id: "v".into(), generation }),
            empty_maps: Default::default(),
            mountpoint: Default::default(),
        }
    }

    fn managed(node_id: &str, generation: u64) -> Volume {
        Volume { id: "v".into(), node_id: node_id.into(), generation, ..Volume::default() }
    }

    /// Returns the decisions of node `a` for a copy to the cluster and for one to Docker.
    fn decide(local: Option<LocalVolume>, assigned: Option<Volume>) -> [&'static str; 2] {
        let assigned = assigned.iter().collect();
        let facts = Facts { node_id: Id::new("a"), local: local.as_ref(), assigned };

        [Cluster, Docker].map(|destination| {
            let volume = MigratedVolume { name: "data".into(), ..MigratedVolume::default() };
            let spec =
                CopySpec { migration_id: "m".into(), move_id: "1".into(), volume, destination };
            match facts.check(&spec) {
                Ok(()) => "copy",
                Err(NodeError::Transient(_)) => "wait",
                Err(NodeError::Permanent(_)) => "fail",
            }
        })
    }

    #[test]
    fn uses_only_volumes_of_the_migration() {
        assert_eq!(decide(None, None), ["copy", "fail"]);
        assert_eq!(decide(Some(local("m", None)), None), ["copy", "copy"]);
        assert_eq!(decide(Some(local("other", None)), None), ["fail", "fail"]);

        let options = [("type".to_owned(), "nfs".to_owned())].into();
        assert_eq!(decide(Some(LocalVolume { options, ..local("m", None) }), None), ["fail"; 2]);
    }

    #[test]
    fn uses_only_the_current_copy() {
        let first = || Some(local("m", Some(1)));
        assert_eq!(decide(first(), Some(managed("a", 1))), ["copy", "copy"]);
        assert_eq!(decide(first(), Some(managed("a", 2))), ["wait", "wait"]);
        assert_eq!(decide(first(), Some(managed("b", 2))), ["wait", "fail"]);
        assert_eq!(decide(first(), None), ["copy", "fail"]);

        let in_doubt = Volume { awaits_inventories: true, ..managed("a", 1) };
        assert_eq!(decide(first(), Some(in_doubt))[1], "fail");

        let removed = || Some(Volume { pending_delete: true, ..managed("", 1) });
        assert_eq!(decide(first(), removed()), ["wait", "fail"]);
        assert_eq!(decide(Some(local("m", None)), removed()), ["copy", "copy"]);
    }

    #[test]
    fn waits_for_operations() {
        let during = |kind: VolumeOperationKind| {
            let operation = Some(VolumeOperation { kind: kind.into(), ..Default::default() });
            decide(Some(local("m", Some(1))), Some(Volume { operation, ..managed("a", 1) }))
        };
        assert_eq!(during(VolumeOperationKind::Move), ["wait", "wait"]);
        assert_eq!(during(VolumeOperationKind::Backup), ["wait", "copy"]);
    }
}
