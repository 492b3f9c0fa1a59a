//! Warnings for service changes that separate tasks from their data or end its backups.

use swarm_api::{LocalVolume, Mount, Node, Service, Volume};
use swarm_orchestrator::meets_constraints;
use swarm_raft_store::View;
use swarm_spec::volume::{claim, policy};

use crate::context::ControlContext;
use crate::operator;
use crate::volume::users::FIRST_SLOT;

/// Returns the warnings for a service that was created or updated. `before` is the state that
/// preceded the change.
pub fn for_change(context: &ControlContext, before: &View, service: &Service) -> Vec<String> {
    let old = before.get::<Service>(service.id());
    let old_stateful = old.map(stateful_names).unwrap_or_default();
    let new_stateful = stateful_names(service);
    let mut warnings = Vec::new();

    for name in &old_stateful {
        let Some(mount) = claim::find_mount(service, name) else { continue };
        let is_still_stateful = new_stateful.contains(name);
        if is_managed(before, name) && !mount.read_only && !is_still_stateful {
            warnings.push(format!(
                "tasks no longer follow the managed volume {name}: each node gets a separate \
                 volume, which may be empty"
            ));
        }

        let old_mount = old.and_then(|old| claim::find_mount(old, name));
        if old_mount.is_some_and(has_backup_schedule) && !has_backup_schedule(mount) {
            warnings.push(format!(
                "this update removes the backup schedule of volume {name}; the docker CLI drops \
                 x-backup, so use swarm.backup.* volume labels with it"
            ));
        }
    }

    for name in &new_stateful {
        if old_stateful.contains(name) || is_managed(before, name) {
            continue;
        }

        // The warning reveals where the volume is, so the client must have access to it.
        if let Some(warning) = excluded_data_warning(before, service, name)
            && operator::check_volume(context.client.as_ref(), before, name).is_ok()
        {
            warnings.push(warning);
        }
    }
    warnings
}

fn is_managed(view: &View, name: &str) -> bool {
    view.by_name::<Volume>(name).is_some()
}

/// Returns the names of the volumes that the service's tasks follow from node to node. Templates in
/// the names are expanded for slot 1 only.
fn stateful_names(service: &Service) -> Vec<String> {
    let Some(spec) = service.task_spec() else { return Vec::new() };
    claim::claims(service, spec, FIRST_SLOT)
        .into_iter()
        .filter(claim::Claim::is_stateful)
        .map(|claim| claim.name)
        .collect()
}

fn has_backup_schedule(mount: &Mount) -> bool {
    matches!(policy::backup(&mount.volume_labels), Ok(Some(policy)) if policy.schedule.is_some())
}

/// Warns about an unmanaged volume that exists only on nodes that the service's constraints
/// exclude.
fn excluded_data_warning(view: &View, service: &Service, name: &str) -> Option<String> {
    let spec = service.task_spec()?;
    let nodes: Vec<&Node> = view
        .all::<Node>()
        .filter(|node| {
            node.volumes.iter().any(|copy| copy.name == name && is_unmanaged(view, copy))
        })
        .collect();
    if nodes.iter().any(|node| meets_constraints(node, spec)) {
        return None;
    }

    let host = nodes.first()?.hostname();
    Some(format!(
        "volume {name} is on node {host}, which the constraints exclude: the task will start with \
         an empty volume; to use the data, remove the service and the empty volume, and run \
         'swarmctl volume move {name} NODE' first"
    ))
}

/// Returns whether the data of `copy` is on its node, and no `Volume` object tracks it.
fn is_unmanaged(view: &View, copy: &LocalVolume) -> bool {
    let is_tracked = copy.volume_id().is_some_and(|id| view.get_including_deleted(id).is_some());
    !copy.external && !is_tracked
}
