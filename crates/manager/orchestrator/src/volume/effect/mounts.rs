//! Finds the paths at which an update replaces the data of a service.
//!
//! Examples are a renamed volume, a mount that a Compose file omits, and a volume that moves to
//! another path. The old data is not deleted, but a database would start without it.

use std::collections::BTreeSet;
use std::path::Path;

use swarm_api::container::mount;
use swarm_api::object::Stored;
use swarm_api::{Mount, Service, UpdateState, Volume};
use swarm_raft_store::View;
use swarm_spec::volume::claim;
use swarm_spec::volume::policy::{self, NodeLoss};

use super::data::{expected_slots, mounts_of, written};
use super::{Data, Effect, EffectKind};
use crate::slot::bound_copy::mounted_names;
use crate::slot::was_prepared;
use crate::volume::locate::State;

pub(super) fn find(before: &View, old: &Service, service: &Service) -> Vec<Effect> {
    // A name can contain the value of a label.
    if mounts_of(old) == mounts_of(service) && old.labels() == service.labels() {
        return Vec::new();
    }

    let mut effects = Vec::new();
    for (mount, _) in written(old) {
        if policy::node_loss(&mount.volume_labels) == Ok(NodeLoss::Recreate) {
            continue;
        }

        let slots = expected_slots(before, service);
        let replaced = replaced_data(before, old, service, mount, &slots);
        let Some(effect) = replaced.or_else(|| hidden_data(before, old, service, mount)) else {
            continue;
        };

        // Undoing a failed update loses nothing if the update has only added the mount, or if none
        // of its tasks has run.
        let was_added = matches!(effect.kind, EffectKind::Unmounts { successor: None, .. });
        let is_harmless = undoes_update(old, service) && (was_added || !has_run(before, old));
        if !is_harmless {
            effects.push(effect);
        }
    }
    effects
}

/// Returns the effect if the path of `mount`, which belongs to `old`, shows other data.
fn replaced_data(
    before: &View,
    old: &Service,
    service: &Service,
    mount: &Mount,
    slots: &BTreeSet<u64>,
) -> Option<Effect> {
    let successor = mount_at(service, &mount.target);
    let data_of = |slot: u64| Data::of(service, successor?, slot);

    // Any slot can take the data over: `data` becomes the first of `data{{.Task.SlotSuffix}}`.
    let is_same_storage = successor.is_some_and(|new| storage(new) == storage(mount));
    let kept: BTreeSet<Data> =
        slots.iter().filter(|_| is_same_storage).filter_map(|&slot| data_of(slot)).collect();

    let (slot, lost) = slots.iter().find_map(|&slot| {
        let data = Data::of(old, mount, slot)?;
        (!kept.contains(&data) && exists(before, old, mount, &data)).then_some((slot, data))
    })?;
    let kind = EffectKind::Unmounts { target: mount.target.clone(), successor: data_of(slot) };
    Some(Effect::new(service, lost, kind))
}

/// Returns the effect if a new volume covers a subdirectory of `mount`, which belongs to `old`.
fn hidden_data(before: &View, old: &Service, service: &Service, mount: &Mount) -> Option<Effect> {
    let (inner, successor) = written(service).find(|(inner, _)| {
        let is_above = |outer: &&Mount| Path::new(&inner.target).starts_with(&outer.target);
        let parent = mounts_of(old).iter().filter(is_above).max_by_key(|outer| outer.target.len());

        inner.r#type() == mount::Type::Volume
            && parent == Some(mount)
            && mount_at(old, &inner.target).is_none()
    })?;

    let data = Data::of(old, mount, 1).filter(|data| exists(before, old, mount, data))?;
    let kind = EffectKind::Unmounts { target: inner.target.clone(), successor: Some(successor) };
    Some(Effect::new(service, data, kind))
}

pub(super) fn mount_at<'s>(service: &'s Service, target: &str) -> Option<&'s Mount> {
    mounts_of(service).iter().find(|mount| Path::new(&mount.target) == Path::new(target))
}

/// Returns the settings other than the source that select the files of a mount. The remaining
/// driver options, such as the address and the password of a share, change while the data stays.
fn storage(mount: &Mount) -> (&str, Option<&String>, &Path) {
    let is_local = mount::is_local_driver(&mount.volume_driver);
    let driver = if is_local { "" } else { mount.volume_driver.as_str() };
    (driver, mount.volume_driver_opts.get("device"), Path::new(&mount.volume_subpath))
}

/// Returns whether `data` may hold files of the service.
fn exists(before: &View, old: &Service, mount: &Mount, data: &Data) -> bool {
    let mut tasks = before.tasks_by_service(old.id()).peekable();
    let name = data.name();

    if claim::first_slot_claims(old).iter().any(|claim| claim.mount == mount) {
        return before.by_name::<Volume>(name).is_some()
            || !before.local_volumes(name).is_empty()
            || tasks.any(|task| was_prepared(task) && mounted_names(old, task).any(|n| n == name));
    }

    // The managers cannot see other storage. But if no task has ever started, the user is
    // correcting a mount that does not work.
    tasks.peek().is_none() || tasks.any(|task| task.running_since.is_some())
}

/// Returns whether the change returns from an update that has not completed.
pub(super) fn undoes_update(old: &Service, service: &Service) -> bool {
    let previous = old.previous_spec.as_ref().and_then(|spec| spec.task.as_ref());
    matches!(old.update_state(), UpdateState::Updating | UpdateState::UpdatePaused)
        && previous == service.task_spec()
}

/// Returns whether a task with the service's current spec has run.
fn has_run(view: &View, service: &Service) -> bool {
    let mut tasks = view.tasks_by_service(service.id());
    tasks.any(|task| task.spec_version == service.spec_version && task.running_since.is_some())
}
