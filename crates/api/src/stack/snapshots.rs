//! Snapshots of stacks. The volumes are their only record. See `docs/design/snapshots.md`.

use std::time::Duration;

use crate::cluster::feature_gate::Gate;
use crate::cluster::version::MinorVersion;
use crate::generated::{Object, RetainedCopy, SnapshotRef, Volume, object};

/// Time for all nodes to freeze their containers and copy the last changes.
pub const CAPTURE_TIMEOUT: Duration = Duration::from_secs(30);
/// Time for which a change waits for its snapshot.
pub const MAX_DURATION: Duration = Duration::from_secs(6 * 3600);
/// Maximum number of snapshots that a stack takes before its updates, and also of its other ones.
pub const MAX_SNAPSHOTS: u32 = 20;

/// The fields that record snapshots, and the setting that takes them.
pub const GATE: Gate = Gate {
    name: "a snapshot of a stack",
    since: MinorVersion::FIRST.next(),
    fields: &[
        "RetainedCopy.snapshot",
        "VolumeOperation.snapshot",
        "Stack.update_snapshots",
        "StackManifest.is_snapshot",
    ],
    count_uses,
};

fn count_uses(stored: &Object) -> usize {
    match &stored.object {
        Some(object::Object::Volume(volume)) => {
            let refresh = volume.standby.iter().flat_map(|standby| &standby.refresh);
            let operations = volume.operation.iter().chain(&volume.history).chain(refresh);
            let copies = volume.retained.iter().flat_map(|copy| &copy.snapshot);
            copies.chain(operations.flat_map(|operation| &operation.snapshot)).count()
        }
        Some(object::Object::Stack(stack)) => usize::from(stack.update_snapshots != 0),
        Some(object::Object::StackManifest(manifest)) => usize::from(manifest.is_snapshot),
        _ => 0,
    }
}

/// Returns the ID of the backup operation that uploads the snapshot `id`.
pub fn upload_id(id: &str) -> String {
    format!("{id}upload")
}

impl Volume {
    /// Returns the copies that are part of a snapshot, oldest first.
    pub fn snapshots(&self) -> impl Iterator<Item = (&SnapshotRef, &RetainedCopy)> {
        let copies = self.retained.iter().filter(|copy| !copy.expired);
        copies.filter_map(|copy| Some((copy.snapshot.as_ref()?, copy)))
    }

    /// Returns the snapshot that is being taken, uploaded or downloaded.
    pub fn pending_snapshot(&self) -> Option<&SnapshotRef> {
        self.operation.as_ref()?.snapshot.as_ref()
    }
}
