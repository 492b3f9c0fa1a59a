//! Warnings for service changes that separate tasks from their data or end its backups.

use std::collections::BTreeSet;

use swarm_api::mount::Sharing;
use swarm_api::object::Stored;
use swarm_api::size::format_decimal;
use swarm_api::time::UnixTime;
use swarm_api::{LocalVolume, Mount, Node, Service, UpdateOrder, Volume};
use swarm_orchestrator::meets_constraints;
use swarm_orchestrator::volume::automatic_move::{ExpectedMove, expected_move};
use swarm_orchestrator::volume::{owner_hostname, sharing};
use swarm_raft_store::View;
use swarm_spec::volume::claim::{self, Claim};
use swarm_spec::volume::{policy, standby};

use crate::context::ControlContext;
use crate::in_use::bound_tasks;
use crate::operator;
use crate::task::find::{hostname, is_live};
use crate::volume::unprotected;
use crate::volume::users::{FIRST_SLOT, VolumeUsers, unmanaged_reason};

/// Warns about the replicas that start to share a managed volume. The write path accepts that only
/// if the service can run on no other node.
pub fn for_new_sharing(before: &View, after: &View) -> Vec<String> {
    let mut warnings = Vec::new();
    for conflict in sharing::new_conflicts(before, after) {
        if conflict.has_unconfirmed_writers() && !conflict.exceeds_node_limit() {
            let volume = &conflict.claim.name;
            warnings.push(format!(
                "{} replicas of service {} write to the same volume {volume}, which \
                 corrupts a database. For one volume per replica, name the volume \
                 {volume}{{{{.Task.SlotSuffix}}}}. If sharing is intended, add the volume label \
                 swarm.sharing=all.",
                conflict.replicas,
                conflict.service.spec_name()
            ));
        }
    }
    warnings
}

/// Returns the warnings for a service that was created or updated. `before` is the state that
/// preceded the change.
pub fn for_change(context: &ControlContext, before: &View, service: &Service) -> Vec<String> {
    let old = before.get::<Service>(service.id());
    let mut warnings = Vec::new();

    // The other services of a stack are written in the same transaction.
    let after = context.store.view();

    if old.is_none_or(|old| old.task_spec() != service.task_spec()) {
        warnings.extend(unprotected::image_volume_warnings(before, service));
        warnings.extend(unprotected::anonymous_volume_warnings(service));
        warnings.extend(move_warnings(&after, service, context.clock.now()));
    }
    warnings.extend(host_path_warning(before, service));
    warnings.extend(update_order_warning(service));

    let claims = claim::first_slot_claims(service);
    for mount in service.task_spec().into_iter().flat_map(claim::named_mounts) {
        let Some(name) = claim::volume_name(service, mount, FIRST_SLOT) else { continue };
        let claim = claims.iter().find(|claim| claim.name == name);
        warnings.extend(sharing_warning(&after, service, mount, &name, claim));

        let old_claims = old.map(claim::first_slot_claims).unwrap_or_default();
        if claim.is_some()
            && !old_claims.iter().any(|claim| claim.name == name)
            && operator::check_volume(context.client.as_ref(), before, &name).is_ok()
        {
            warnings.extend(bypassed_copy_warning(before, &name));
        }

        let old_mount = old.and_then(|old| claim::find_mount(old, &name));
        if old_mount.is_some_and(has_backup_schedule) && !has_backup_schedule(mount) {
            warnings.push(format!(
                "this update removes the backup schedule of volume {name}. To keep it, set x-backup \
                 in the Compose file, or the volume labels swarm.backup.* if you use --mount-add \
                 or the docker command."
            ));
        }
        if old_mount.is_some_and(has_standby) && !has_standby(mount) {
            warnings.push(format!(
                "this update removes the standby copy of volume {name}. To keep it, set x-standby \
                 in the Compose file, or the volume labels swarm.standby.* if you use --mount-add \
                 or the docker command."
            ));
        }
        if has_interrupting_backups(mount) && !old_mount.is_some_and(has_interrupting_backups) {
            warnings.push(format!(
                "each scheduled backup of volume {name} briefly stops service {} (on XFS and Btrfs, \
                 it pauses the service): for a database, a dump command in x-backup.before \
                 avoids that",
                service.name()
            ));
        }
    }

    let old_stateful = old.map(stateful_names).unwrap_or_default();
    for name in stateful_names(service) {
        if old_stateful.contains(&name) || is_managed(before, &name) {
            continue;
        }

        // These warnings reveal where data is, so the client must have access to the volume.
        if operator::check_volume(context.client.as_ref(), before, &name).is_ok() {
            warnings.extend(excluded_data_warning(before, service, &name));
            warnings.extend(several_copies_warning(before, &name));
            warnings.extend(removed_volume_warning(before, &name));
            warnings
                .extend(old.and_then(|old| replaced_volume_warning(before, old, service, &name)));
        }
    }
    warnings
}

/// Warns about the volumes that will move for the service, and about the other services that stop
/// for that.
fn move_warnings(view: &View, service: &Service, now: UnixTime) -> Vec<String> {
    let Some(ExpectedMove { volumes, destination }) = expected_move(view, service, now) else {
        return Vec::new();
    };

    let mut warnings = Vec::new();
    for volume in &volumes {
        let mut warning = format!(
            "volume {} ({}) will move from node {} to node {}, because service {} needs \
             it there.",
            volume.name(),
            format_decimal(volume.size_bytes),
            owner_hostname(view, volume),
            hostname(view, &destination),
            service.name()
        );

        let tasks = bound_tasks(view, volume).filter(|task| is_live(task));
        let stopped: BTreeSet<&str> = tasks.map(|task| task.service_name()).collect();
        if !stopped.is_empty() {
            let stopped = Vec::from_iter(stopped).join(", ");
            warning += &format!(" These services stop briefly and move with it: {stopped}.");
        }
        warnings.push(warning);
    }
    warnings
}

/// Warns if the tasks write to host paths and can move to another node. The warning omits the
/// paths, so that one line covers all services.
fn host_path_warning(view: &View, service: &Service) -> Option<String> {
    let spec = service.task_spec()?;
    let paths = unprotected::host_paths(spec);
    if paths.is_empty() || service.is_global() || !can_use_several_nodes(view, service) {
        return None;
    }

    Some(format!(
        "service {}: a task that moves to another node leaves behind the data in its host \
         directories: use a named volume or a placement constraint, unless all nodes share that \
         storage",
        service.name()
    ))
}

fn can_use_several_nodes(view: &View, service: &Service) -> bool {
    let Some(spec) = service.task_spec() else { return false };
    view.all::<Node>().filter(|node| meets_constraints(node, spec)).nth(1).is_some()
}

/// Warns if the configured update order would run two writers, and is therefore not used.
fn update_order_warning(service: &Service) -> Option<String> {
    if service.spec.as_ref()?.update.as_ref()?.order() != UpdateOrder::StartFirst {
        return None;
    }

    let claim = claim::first_slot_claims(service).into_iter().find(Claim::forbids_overlap)?;
    Some(format!(
        "service {}: updates use stop-first, so that two tasks do not write to volume {} at the \
         same time: to allow that, set the volume label swarm.sharing=all",
        service.name(),
        claim.name
    ))
}

/// Warns if the readers of the volume `name` must all run on one node, or if the tasks get separate
/// volumes. A sharing label shows that the user knows.
fn sharing_warning(
    view: &View,
    service: &Service,
    mount: &Mount,
    name: &str,
    claim: Option<&Claim<'_>>,
) -> Option<String> {
    if claim.is_some_and(|claim| claim.is_exclusive)
        || Sharing::of(mount).is_some()
        || !can_use_several_nodes(view, service)
    {
        return None;
    }

    let has_stateful_user =
        |user: &Service| stateful_names(user).iter().any(|stateful| stateful == name);
    let will_be_managed = is_managed(view, name)
        || VolumeUsers::new(view).of(name).into_iter().any(has_stateful_user);

    let effect = match (claim, will_be_managed) {
        (Some(_), true) if mount.read_only => {
            format!(
                "all tasks run on the node of the managed volume {name}, so that they can read it"
            )
        }
        (None, true) => format!(
            "tasks do not follow the managed volume {name}, and get a separate, possibly empty \
             volume on other nodes: {}",
            unmanaged_reason(service, mount)
        ),
        (Some(_), false) if !mount.read_only => format!(
            "each node has a separate volume {name}, whose data does not follow the tasks: add \
             {{{{.Task.SlotSuffix}}}} to its name, or the label swarm.sharing=per-node if that is \
             intended"
        ),
        _ => return None,
    };
    Some(format!("service {}: {effect}", service.name()))
}

/// Warns if tasks start to follow the managed volume `name` although another node has data under that
/// name. That data is newer if they have written it with `x-on-node-loss: recreate`.
fn bypassed_copy_warning(view: &View, name: &str) -> Option<String> {
    let volume = view.by_name::<Volume>(name)?;
    let other = unmanaged_nodes(view, name).into_iter().find(|node| node.id != volume.node_id)?;
    Some(format!(
        "the tasks will use the managed volume {name} on node {}, not the possibly newer data on \
         node {}: to select that instead, see 'swarmctl volume copy ls {name}'",
        volume.hostname,
        other.hostname()
    ))
}

/// Warns if a volume becomes managed although several nodes have data under its name.
fn several_copies_warning(view: &View, name: &str) -> Option<String> {
    let hosts: Vec<&str> = unmanaged_nodes(view, name).into_iter().map(Node::hostname).collect();
    let [first, second, ..] = hosts[..] else { return None };
    Some(format!(
        "several nodes have a volume {name}, including {first} and {second}, and the tasks will \
         use only one: to select it, see 'swarmctl volume copy ls {name}'"
    ))
}

/// Warns if the new volume `name` starts empty, although a removed volume still has its data.
fn removed_volume_warning(view: &View, name: &str) -> Option<String> {
    let mut removed = view.pending_delete::<Volume>().filter(|volume| volume.copy_name() == name);
    let has_data = removed.any(|volume| volume.retained.iter().any(|copy| !copy.expired));
    if !has_data || !unmanaged_nodes(view, name).is_empty() {
        return None;
    }

    Some(format!(
        "volume {name} starts empty because it was removed: to get its data back, see \
         'swarmctl volume copy ls {name}'"
    ))
}

/// Warns if the new, empty volume `name` takes the path at which `old` mounts a managed volume. For
/// example, the name has changed from `data` to `data-{{.Task.Slot}}`.
fn replaced_volume_warning(
    view: &View,
    old: &Service,
    service: &Service,
    name: &str,
) -> Option<String> {
    let target = &claim::find_mount(service, name)?.target;
    let old_claims = claim::first_slot_claims(old);
    let replaced = &old_claims.iter().find(|claim| claim.mount.target == *target)?.name;
    if !is_managed(view, replaced) || !unmanaged_nodes(view, name).is_empty() {
        return None;
    }

    Some(format!(
        "service {} starts with the new, empty volume {name} at {target}. Its data stays \
         in the volume {replaced}. To keep the data for the first replica, use the name \
         {replaced}{{{{.Task.SlotSuffix}}}}.",
        service.name()
    ))
}

fn is_managed(view: &View, name: &str) -> bool {
    view.by_name::<Volume>(name).is_some()
}

/// Returns the names of the volumes that the service's tasks follow from node to node. Templates in
/// the names are expanded for slot 1 only.
fn stateful_names(service: &Service) -> Vec<String> {
    claim::first_slot_claims(service)
        .into_iter()
        .filter(Claim::is_stateful)
        .map(|claim| claim.name)
        .collect()
}

fn has_standby(mount: &Mount) -> bool {
    standby::is_declared(&mount.volume_labels)
}

fn has_backup_schedule(mount: &Mount) -> bool {
    matches!(policy::backup(&mount.volume_labels), Ok(Some(policy)) if policy.schedule.is_some())
}

/// Returns whether the mount schedules backups that have no dump command.
fn has_interrupting_backups(mount: &Mount) -> bool {
    let Ok(Some(policy)) = policy::backup(&mount.volume_labels) else { return false };
    policy.schedule.is_some() && policy.before.is_empty()
}

/// Warns about an unmanaged volume that exists only on nodes that the service's constraints
/// exclude.
fn excluded_data_warning(view: &View, service: &Service, name: &str) -> Option<String> {
    let spec = service.task_spec()?;
    let nodes = unmanaged_nodes(view, name);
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

/// Returns the nodes that have an unmanaged volume `name`.
fn unmanaged_nodes<'v>(view: &'v View, name: &str) -> Vec<&'v Node> {
    let is_match = |copy: &LocalVolume| copy.name == name && is_unmanaged(view, copy);
    view.all::<Node>().filter(|node| node.volumes.iter().any(is_match)).collect()
}

/// Returns whether the data of `copy` is on its node, and no `Volume` object tracks it.
fn is_unmanaged(view: &View, copy: &LocalVolume) -> bool {
    let is_tracked = copy.volume_id().is_some_and(|id| view.get_including_deleted(id).is_some());
    !copy.external && !is_tracked
}
