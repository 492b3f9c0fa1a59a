//! Data that belongs to a replica although no volume name says so: its anonymous volumes and its host
//! directories. See `docs/design/volumes.md`.

use crate::cluster::feature_gate::Gate;
use crate::cluster::version::MinorVersion;
use crate::generated::{AnonymousVolume, Object, ObservedVolume, Service, Task, TaskData, object};
use crate::stack;

/// Service label whose value [`SHARED`] states that all nodes see the same files in the service's
/// bind mounts, or that the files are disposable.
pub const BIND_MOUNTS_LABEL: &str = "swarm.bind-mounts";
/// See [`BIND_MOUNTS_LABEL`].
pub const SHARED: &str = "shared";

/// Maximum number of anonymous volumes, and of host paths, that are tracked for a task.
pub const MAX_MOUNTS: usize = 32;
/// Maximum length of a path in the container, in bytes.
const MAX_TARGET_LEN: usize = 512;
/// Number of hexadecimal digits in a digest, and in the name of an anonymous volume.
const HEX_LEN: usize = 64;

/// The fields in which the leader records the data of replicas.
pub const GATE: Gate = Gate {
    name: "keeping data with its replica",
    since: MinorVersion::FIRST.next(),
    fields: &["Volume.anonymous", "VolumeBinding.anonymous", "Node.host_directories"],
    count_uses,
};

fn count_uses(stored: &Object) -> usize {
    match &stored.object {
        Some(object::Object::Volume(volume)) => volume.anonymous.iter().count(),
        Some(object::Object::Task(task)) => {
            task.volumes.iter().filter(|binding| binding.anonymous.is_some()).count()
        }
        Some(object::Object::Node(node)) => node.host_directories.len(),
        _ => 0,
    }
}

impl AnonymousVolume {
    /// Returns whether a replica of `service` owns the volume. That may be a later deployment of the
    /// service that created it.
    pub fn belongs_to(&self, service: &Service) -> bool {
        let is_in_same_stack = !self.stack.is_empty() && self.stack == stack::stack_of(service);
        self.service_id == service.id
            || (is_in_same_stack && self.service_name == service.spec_name())
    }

    /// Returns the volume's path in the container.
    pub fn target(&self) -> &str {
        self.mount.as_ref().map_or("", |mount| &mount.target)
    }
}

impl Task {
    /// Returns the anonymous volumes and host paths that the task's node has reported.
    pub fn data(&self) -> Option<&TaskData> {
        self.observations()?.data.as_deref()
    }

    /// Returns the anonymous volumes that the task has reported to hold data.
    pub fn volumes_with_data(&self) -> impl Iterator<Item = &ObservedVolume> {
        let volumes = self.data().into_iter().flat_map(|data| &data.anonymous_volumes);
        volumes.filter(|volume| volume.has_data)
    }
}

impl TaskData {
    /// Bounds the size, and drops invalid entries. The names become those of managed volumes, so a
    /// node must not be able to choose one that a service may mount.
    pub fn truncate(&mut self) {
        self.anonymous_volumes.retain(|volume| {
            let digest = volume.image_files.as_deref().unwrap_or_default();
            is_hex(&volume.name)
                && is_target(&volume.target)
                && (digest.is_empty() || is_hex(digest))
        });
        self.anonymous_volumes.truncate(MAX_MOUNTS);

        self.local_mounts.retain(|target| is_target(target));
        self.local_mounts.truncate(MAX_MOUNTS);
    }
}

fn is_hex(text: &str) -> bool {
    text.len() == HEX_LEN && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn is_target(path: &str) -> bool {
    path.starts_with('/') && path.len() <= MAX_TARGET_LEN && !path.contains(char::is_control)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_cannot_report_a_named_volume_as_anonymous() {
        let volume = |name: &str, target: &str| ObservedVolume {
            name: name.into(),
            target: target.into(),
            ..ObservedVolume::default()
        };
        let valid = volume(&"a".repeat(HEX_LEN), "/data");
        let anonymous_volumes =
            vec![volume("shop_db", "/data"), volume(&valid.name, "data"), valid.clone()];

        let mut data = TaskData { anonymous_volumes, ..TaskData::default() };
        data.truncate();
        assert_eq!(data.anonymous_volumes, [valid]);
    }
}
