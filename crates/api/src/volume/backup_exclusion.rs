//! The paths that the backups of a volume leave out. Version 0.1 would skip the backups of a volume
//! with the label, which it cannot parse.

use crate::cluster::feature_gate::Gate;
use crate::cluster::version::MinorVersion;
use crate::generated::{Object, object};

/// Volume label with the paths, one per line.
pub const LABEL: &str = "swarm.backup.exclude";

/// The label, and the field that passes its paths to a node.
pub const GATE: Gate = Gate {
    name: "x-backup.exclude",
    since: MinorVersion::FIRST.next(),
    fields: &["VolumeOperation.exclude"],
    count_uses,
};

fn count_uses(stored: &Object) -> usize {
    match &stored.object {
        Some(object::Object::Volume(volume)) => {
            let refresh = volume.standby.iter().flat_map(|standby| &standby.refresh);
            let operations = volume.operation.iter().chain(&volume.history).chain(refresh);
            operations.filter(|operation| !operation.exclude.is_empty()).count()
        }
        Some(object::Object::Service(service)) => {
            let mounts = service.container().into_iter().flat_map(|container| &container.mounts);
            mounts.filter(|mount| mount.volume_labels.contains_key(LABEL)).count()
        }
        _ => 0,
    }
}
