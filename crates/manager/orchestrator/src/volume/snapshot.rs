//! The leader's part in a snapshot: it makes the nodes capture their volumes at one instant.
//!
//! 1. Each node copies its volumes while the tasks run, and reports `AwaitingStop`.
//! 2. The leader sets the time of the capture. Each node freezes the containers, copies the last
//!    changes, and reports `Finished`.
//! 3. The leader ends the operation. Only then does a node thaw its containers, so there is an instant
//!    at which all of them were frozen.
//!
//! No task stops, so the operation stays in its first phase. For the backup of a stack, an upload of
//! the copies follows. For a restore, the nodes download the copies, and only the last step remains.

use swarm_api::object::Stored;
use swarm_api::snapshot_ref::Cause;
use swarm_api::stack::snapshots::{CAPTURE_TIMEOUT, upload_id};
use swarm_api::time::UnixTime;
use swarm_api::{
    RetainedCopy, Stack, Volume, VolumeOperation, VolumeOperationKind, VolumePhase, VolumeStage,
};

use super::{hostname, unavailable_reason};
use crate::pass::Pass;
use crate::pass::wake::WakeupTime;

/// Advances the snapshot that `volumes` are taking.
pub(super) fn advance(pass: &mut Pass<'_>, volumes: &[Volume], wakeup: &mut WakeupTime) {
    let Some(snapshot) = volumes.first().and_then(Volume::pending_snapshot) else { return };
    let captured_at = snapshot.captured_at.as_ref().map(UnixTime::from);
    let has_reached = |stage| {
        volumes.iter().flat_map(|volume| &volume.operation).all(|state| state.stage() >= stage)
    };

    let mut failure = volumes.iter().find_map(|volume| obstacle(pass, volume));
    if usize::try_from(snapshot.volume_count) != Ok(volumes.len()) {
        failure = Some("a volume of the stack was removed or replaced".to_owned());
    }
    // The manifest has the services from the start, which may not work with the data of later ones.
    let revision = pass.view.by_name::<Stack>(&snapshot.stack).map_or(0, Stack::latest_revision);
    if captured_at.is_none() && revision != snapshot.revision {
        failure = Some("the stack was deployed while its volumes were being copied".to_owned());
    }
    // A node thaws its containers automatically soon after the deadline, so later reports prove nothing.
    if let Some(start) = captured_at.filter(|_| snapshot.cause() != Cause::Restore) {
        if !(start..start + CAPTURE_TIMEOUT).contains(&pass.now) {
            failure.get_or_insert(format!(
                "the last changes were not copied within {CAPTURE_TIMEOUT:?}: store the volumes on \
                 XFS or Btrfs, or try again when there are fewer writes"
            ));
        }
        wakeup.request_at(start + CAPTURE_TIMEOUT);
    }

    for mut volume in volumes.iter().cloned() {
        if let Some(error) = &failure {
            volume.end_operation(VolumePhase::Failed, error, pass.now);
        } else if captured_at.is_some() && has_reached(VolumeStage::Finished) {
            if snapshot.cause() == Cause::Backup {
                begin_upload(&mut volume, pass.now);
            } else {
                retain_copy(&mut volume, pass.now);
            }
        } else if captured_at.is_none() && has_reached(VolumeStage::AwaitingStop) {
            let operation = volume.operation.get_or_insert_default();
            operation.snapshot.get_or_insert_default().captured_at = Some(pass.now.into());
            wakeup.request_at(pass.now + CAPTURE_TIMEOUT);
        }
        pass.put_volume(volume);
    }
}

/// Returns the reason that the volume's copy cannot become part of the snapshot.
fn obstacle(pass: &Pass<'_>, volume: &Volume) -> Option<String> {
    let operation = volume.operation.as_ref()?;
    let (name, host) = (volume.name(), hostname(pass, operation.node_id()));

    if let Some(progress) = operation.progress.as_ref().filter(|p| p.stage() == VolumeStage::Failed)
    {
        return Some(format!("volume {name} on node {host}: {}", progress.error));
    }
    if pass.node(operation.node_id()).is_none_or(|node| node.is_down()) {
        return Some(format!("node {host}, which has volume {name}, is down"));
    }
    // A download is the remedy for a lost volume.
    unavailable_reason(pass.view, volume).filter(|_| operation.backup_id.is_empty())
}

/// Replaces the operation with a backup of its copy. Only that backup refers to the copy, which
/// therefore expires however the backup ends.
fn begin_upload(volume: &mut Volume, now: UnixTime) {
    let Some(taken) = volume.operation.clone() else { return };
    let no_error = "";
    volume.end_operation(VolumePhase::Succeeded, no_error, now);

    volume.operation = Some(VolumeOperation {
        id: upload_id(&taken.id),
        kind: VolumeOperationKind::Backup.into(),
        progress: None,
        ..taken
    });
}

fn retain_copy(volume: &mut Volume, now: UnixTime) {
    let Some(VolumeOperation { node_id, generation, snapshot, progress, .. }) =
        volume.operation.clone()
    else {
        return;
    };

    let copy = RetainedCopy::new(node_id, generation, now);
    let captured_at = snapshot.as_ref().and_then(|snapshot| snapshot.captured_at);
    let downloaded = progress.and_then(|progress| progress.backup);
    let size_bytes = downloaded.map_or(volume.size_bytes, |backup| backup.size_bytes);
    volume.retained.push(RetainedCopy { snapshot, captured_at, size_bytes, ..copy });

    let no_error = "";
    volume.end_operation(VolumePhase::Succeeded, no_error, now);
}
