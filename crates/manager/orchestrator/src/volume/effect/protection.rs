//! Finds the volumes that a service keeps using, but whose backups or standby copy an update ends.

use swarm_api::{Mount, Service};
use swarm_spec::volume::{claim, policy, standby};

use super::data::written;
use super::mounts::{mount_at, undoes_update};
use super::{Data, Effect, EffectKind, Users};

type IsProtected = fn(&Mount) -> bool;

pub(super) fn find(users: &Users<'_, '_>, old: &Service, service: &Service) -> Vec<Effect> {
    // A policy that an update has added goes if that update fails.
    if undoes_update(old, service) {
        return Vec::new();
    }

    let protections: [(IsProtected, EffectKind); 2] =
        [(has_backup_schedule, EffectKind::EndsBackups), (has_standby, EffectKind::EndsStandby)];

    let mut effects = Vec::new();
    for (is_protected, kind) in protections {
        for (mount, data) in written(old).filter(|(mount, _)| is_protected(mount)) {
            let Some(data) = successor(service, mount, data) else { continue };

            // Any service of a volume can declare its policy.
            let name = data.name();
            let declares_policy = |user: &Service| {
                written(user).any(|(mount, written)| written == data && is_protected(mount))
            };
            if !declares_policy(service) && !users.of(name).into_iter().any(declares_policy) {
                effects.push(Effect::new(service, data, kind.clone()));
            }
        }
    }
    effects
}

/// Returns `data` if the service still mounts it, and otherwise the data that has taken its path.
fn successor(service: &Service, old_mount: &Mount, data: Data) -> Option<Data> {
    if claim::find_mount(service, data.name()).is_some() {
        return Some(data);
    }
    Data::of(service, mount_at(service, &old_mount.target)?, 1)
}

fn has_backup_schedule(mount: &Mount) -> bool {
    mount.volume_labels.contains_key(policy::SCHEDULE_LABEL)
}

fn has_standby(mount: &Mount) -> bool {
    standby::is_declared(&mount.volume_labels)
}
