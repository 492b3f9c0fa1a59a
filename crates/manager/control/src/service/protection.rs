//! Keeps the backups and the standby copy of a volume through a rollback. They protect data, which a
//! rollback does not restore either.

use swarm_api::container::mount::Type;
use swarm_api::{Mount, Service, ServiceSpec, UpdateState};
use swarm_spec::volume::{policy, standby};

/// Returns whether `target` undoes an update of `service` that has not completed. Such an update goes
/// as a whole, as in an automatic rollback.
pub fn undoes_update(service: &Service, target: &ServiceSpec) -> bool {
    matches!(service.update_state(), UpdateState::Updating | UpdateState::UpdatePaused)
        && service.previous_spec.as_ref().is_some_and(|previous| mounts(previous) == mounts(target))
}

/// Copies to `target` the policies that the volumes of `current` would lose. Returns a warning for
/// each.
pub fn keep(current: &Service, target: &mut ServiceSpec) -> Vec<String> {
    let mut warnings = Vec::new();
    if undoes_update(current, target) {
        return warnings;
    }

    let old_mounts = current.spec.as_ref().map(mounts).unwrap_or_default();
    let writable = || old_mounts.iter().filter(|old| is_writable_volume(old));
    let container = target.task.as_mut().and_then(|task| task.container.as_mut());
    let new_mounts = container.into_iter().flat_map(|container| &mut container.mounts);

    for mount in new_mounts.filter(|mount| is_writable_volume(mount)) {
        let old = writable().find(|old| old.source == mount.source);
        let old = old.or_else(|| writable().find(|old| old.target == mount.target));
        let Some(old) = old else { continue };

        if has_schedule(old) && !has_schedule(mount) {
            copy_policy(old, mount, policy::BACKUP_SWITCH_LABEL);
            warnings.push(warning(mount, "backups", "x-backup"));
        }
        if standby::is_declared(&old.volume_labels) && !standby::is_declared(&mount.volume_labels) {
            copy_policy(old, mount, standby::SWITCH_LABEL);
            warnings.push(warning(mount, "standby copy", "x-standby"));
        }
    }
    warnings
}

fn mounts(spec: &ServiceSpec) -> &[Mount] {
    spec.container().map_or(&[], |container| &container.mounts)
}

fn is_writable_volume(mount: &Mount) -> bool {
    mount.r#type() == Type::Volume && !mount.read_only && !mount.source.is_empty()
}

fn has_schedule(mount: &Mount) -> bool {
    mount.volume_labels.contains_key(policy::SCHEDULE_LABEL)
}

/// Copies the labels that start with `prefix`, and the behavior on node loss, which has to fit them.
fn copy_policy(from: &Mount, to: &mut Mount, prefix: &str) {
    let is_part = |key: &str| key.starts_with(prefix) || key == policy::NODE_LOSS_LABEL;
    to.volume_labels.retain(|key, _| !is_part(key));
    to.volume_labels.extend(from.volume_labels.clone().into_iter().filter(|(key, _)| is_part(key)));
}

fn warning(mount: &Mount, protection: &str, key: &str) -> String {
    format!(
        "volume {} keeps its {protection}, although the restored revision had none: keep {key} in \
         the Compose file",
        mount.source
    )
}
