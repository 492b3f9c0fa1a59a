//! Delays a task until the copies to which it is bound are on this node and not fenced.

use std::collections::BTreeMap;
use std::time::Duration;

use swarm_api::{Volume, VolumeBinding, VolumeCondition, VolumeOperationKind, VolumePhase};
use swarm_engine::EngineError;
use swarm_engine::volume::CopyId;

use super::context::Context;
use crate::assignment::Assignments;

/// Interval between checks without any notification, which recovers from I/O errors.
const RECHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The status of a task that waits for a volume.
pub struct Waiting {
    pub message: String,
    /// Whether the task waits only for moves or restores to be committed.
    pub is_awaiting_commit: bool,
}

/// Reason that a task cannot use a copy yet.
#[derive(Debug, PartialEq, Eq)]
enum Wait {
    /// An operation is creating the copy.
    Commit(String),
    /// The reconciler is about to provide the copy. Not reported, because each status is a Raft
    /// write.
    Activation,
    /// Any other reason, such as a missing copy or a failure of the reconciler.
    Blocked(String),
}

impl Wait {
    /// Returns the rank of the reason. If there are several, the lowest one is reported.
    fn rank(&self) -> u8 {
        match self {
            Self::Blocked(_) => 0,
            Self::Commit(_) => 1,
            Self::Activation => 2,
        }
    }
}

/// Returns the copies that a container requires, by volume name.
pub fn required_copies(bindings: &[VolumeBinding]) -> BTreeMap<String, CopyId> {
    bindings.iter().map(|binding| (binding.name.clone(), bound_copy(binding))).collect()
}

fn bound_copy(binding: &VolumeBinding) -> CopyId {
    CopyId { volume_id: binding.volume_id.clone(), generation: binding.generation }
}

/// Waits until all `bindings` are usable. See [`super::Volumes::wait_for`].
pub async fn wait(context: &Context, bindings: &[VolumeBinding], mut on_wait: impl FnMut(Waiting)) {
    let mut assignments = context.assignments.clone();
    let mut changes = context.engine.volumes().subscribe_changes();
    let mut errors = context.errors.subscribe();

    loop {
        let mut waits = Vec::new();
        for binding in bindings {
            waits.extend(check(context, binding).await);
        }

        match waits.into_iter().min_by_key(Wait::rank) {
            None => return,
            Some(Wait::Blocked(message)) => on_wait(Waiting { message, is_awaiting_commit: false }),
            Some(Wait::Commit(message)) => on_wait(Waiting { message, is_awaiting_commit: true }),
            Some(Wait::Activation) => {}
        }

        tokio::select! {
            Ok(()) = assignments.changed() => {}
            Ok(()) = changes.changed() => {}
            Ok(()) = errors.changed() => {}
            () = tokio::time::sleep(RECHECK_INTERVAL) => {}
        }
    }
}

/// Returns the reason to wait for a copy, or `None` if it is usable.
async fn check(context: &Context, binding: &VolumeBinding) -> Option<Wait> {
    let name = &binding.name;
    let access = context.engine.volumes().check_access(name, Some(bound_copy(binding))).await;

    let live = context.live_assignments();
    let volume = match find_usable_volume(live.as_deref(), binding) {
        Ok(volume) => volume,
        Err(wait) => return Some(wait),
    };

    let Err(error) = access else { return None };

    // The copy may have been deleted from the disk, which only a pass of the reconciler detects.
    context.rescan.notify_one();
    if let Some(reconcile_error) = context.errors.borrow().get(&Some(name.clone())) {
        return Some(Wait::Blocked(format!("waiting for volume {name}: {reconcile_error}")));
    }

    let will_be_activated = volume.is_some_and(|volume| {
        volume.node_id() == Some(&context.node_id) && volume.condition() != VolumeCondition::Missing
    });
    Some(match error {
        EngineError::WrongCopy(_) | EngineError::VolumeFenced(_) if will_be_activated => {
            Wait::Activation
        }
        EngineError::WrongCopy(_) if volume.is_some() => Wait::Blocked(format!(
            "volume {name} is missing on this node: restore a backup if it has one, or run \
             'swarmctl volume abandon {name}'"
        )),
        error => Wait::Blocked(format!("waiting for volume {name}: {error}")),
    })
}

/// Returns the assigned volume, if any, unless the managers do not allow its use. `live` is `None` if
/// this daemon has not heard from them, and the volume may then have been restored on another node.
fn find_usable_volume<'a>(
    live: Option<&'a Assignments>,
    binding: &VolumeBinding,
) -> Result<Option<&'a Volume>, Wait> {
    let Some(live) = live else {
        let name = &binding.name;
        return Err(Wait::Blocked(format!("waiting for a manager to confirm volume {name}")));
    };

    let assigned = live.volumes.get(binding.volume_id());
    let volume = assigned.and_then(|assigned| assigned.volume.as_ref());
    match volume.and_then(|volume| check_assignment(volume, binding)) {
        Some(wait) => Err(wait),
        None => Ok(volume),
    }
}

/// Returns the reason to wait that follows from the volume's state in the cluster, whatever is on
/// the disk.
fn check_assignment(volume: &Volume, binding: &VolumeBinding) -> Option<Wait> {
    let name = &binding.name;
    let operation = volume.operation.as_ref();

    if binding.generation == volume.generation && volume.is_reverted() {
        return Some(Wait::Blocked(format!("volume {name} is outdated: the disk was reverted")));
    }

    if binding.generation == volume.generation && volume.is_in_doubt() {
        return Some(Wait::Blocked(format!("another copy of volume {name} may be newer")));
    }

    // The current copy is usable until an operation stops its tasks.
    if binding.generation == volume.generation {
        let finalizing =
            operation.filter(|operation| operation.phase() == VolumePhase::Finalizing)?;
        let noun = finalizing.kind().noun();
        return Some(Wait::Blocked(format!("waiting for the {noun} of volume {name}")));
    }

    // The task is bound to another generation: one that an operation is creating, or an old one.
    let creator = operation.filter(|operation| operation.generation == binding.generation);
    Some(match creator.map(|operation| operation.kind()) {
        Some(VolumeOperationKind::Move) => {
            Wait::Commit(format!("waiting for volume {name}: moving from {}", volume.hostname))
        }
        Some(VolumeOperationKind::Failover) => Wait::Commit(format!(
            "waiting for volume {name}: failing over from {}",
            volume.hostname
        )),
        Some(_) => Wait::Commit(format!("waiting for volume {name}: restoring a backup")),
        None => Wait::Blocked(format!("the task is bound to an outdated copy of volume {name}")),
    })
}

#[cfg(test)]
mod tests {
    use swarm_api::VolumeOperation;

    use super::*;

    #[test]
    fn task_does_not_start_before_the_daemon_has_heard_from_a_manager() {
        let result = find_usable_volume(None, &VolumeBinding::default());
        assert!(matches!(result, Err(Wait::Blocked(_))));
    }

    #[test]
    fn only_current_generation_outside_finalization_can_start() {
        let operation = VolumeOperation { generation: 3, ..VolumeOperation::default() };
        let mut volume = Volume { generation: 2, operation: Some(operation), ..Volume::default() };
        let check = |volume: &Volume, generation| {
            check_assignment(volume, &VolumeBinding { generation, ..VolumeBinding::default() })
        };
        assert!(matches!(check(&volume, 1), Some(Wait::Blocked(_))));
        assert_eq!(check(&volume, 2), None);
        assert!(matches!(check(&volume, 3), Some(Wait::Commit(_))));
        volume.operation.as_mut().unwrap().set_phase(VolumePhase::Finalizing);
        assert!(matches!(check(&volume, 2), Some(Wait::Blocked(_))));
        assert!(matches!(check(&volume, 3), Some(Wait::Commit(_))));
    }
}
