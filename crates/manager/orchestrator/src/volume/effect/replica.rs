//! Finds the changes that separate a replica from its host directories or its anonymous volumes.

use std::collections::BTreeSet;

use swarm_api::container::mount;
use swarm_api::object::Stored;
use swarm_api::{Mount, Node, NodeAvailability, Service, Task, TaskSpec, Volume};
use swarm_raft_store::View;
use swarm_scheduler::matches_placement;

use super::data::mounts_of;
use super::mounts::{mount_at, undoes_update};
use super::{Change, Data, Effect, EffectKind, may_run};
use crate::slot::bound_copy::is_live;
use crate::volume::{anonymous, host_directory};

pub(super) fn find(change: &Change<'_>) -> Vec<Effect> {
    let mut found = left_directories(change);
    for &(old, service) in &change.services {
        found.extend(hidden_volumes(change.after, old, service));
    }
    if !anonymous::is_enabled(change.after) {
        found.extend(untracked_data(change));
    }

    // All replicas have their volumes at the same paths.
    let mut effects = Vec::new();
    for effect in found {
        if !effects.contains(&effect) {
            effects.push(effect);
        }
    }
    effects
}

/// Returns an effect for each directory that held its service before the change, but not after it.
/// The service need not have a task: it may be deployed again, or scaled up from zero.
fn left_directories(change: &Change<'_>) -> Vec<Effect> {
    let before: Vec<&Node> = change.before.all::<Node>().collect();
    let directories = before.iter().flat_map(|node| &node.host_directories);
    let names: BTreeSet<&str> = directories.map(|dir| dir.service_name.as_str()).collect();
    if names.is_empty() || (change.services.is_empty() && change.nodes.is_empty()) {
        return Vec::new();
    }

    let after = change.all_nodes();
    let mut effects = Vec::new();
    for service in change.all_services().filter(|service| names.contains(service.name())) {
        let old = change.before.get::<Service>(service.id());
        let were_left = old.map(|old| left_by(old, &before)).unwrap_or_default();

        for (node, path) in left_by(service, &after).difference(&were_left).cloned() {
            let kind = EffectKind::LeavesNode { node };
            effects.push(Effect::new(service, Data::directory(&path), kind));
        }
    }
    effects
}

/// Returns the hostname and the path of each directory that the service would run without.
fn left_by(service: &Service, nodes: &[&Node]) -> BTreeSet<(String, String)> {
    let Some(spec) = service.task_spec().filter(|_| may_run(service)) else {
        return BTreeSet::new();
    };

    let directories = host_directory::find(nodes.iter().copied(), service, spec).into_iter();
    let left = directories.filter(|dir| !dir.holds(spec) && can_leave(spec, dir.node, nodes));
    left.map(|dir| (dir.node.hostname().to_owned(), dir.path.to_owned())).collect()
}

/// Returns whether a task can get to another node than `node`. Without constraints, that includes a
/// node that joins later, which nothing could reject.
fn can_leave(spec: &TaskSpec, node: &Node, nodes: &[&Node]) -> bool {
    spec.placement.as_ref().is_none_or(|placement| placement.constraints.is_empty())
        || nodes.iter().any(|other| other.id != node.id && matches_placement(other, spec))
}

/// Returns an effect for each anonymous volume with data whose path gets another mount.
fn hidden_volumes(view: &View, old: Option<&Service>, service: &Service) -> Vec<Effect> {
    let is_known = |old| mounts_of(old) == mounts_of(service) || undoes_update(old, service);
    if mounts_of(service).is_empty() || old.is_some_and(is_known) {
        return Vec::new();
    }

    let mut effects = Vec::new();
    for volume in view.all::<Volume>().filter_map(|volume| volume.anonymous.as_ref()) {
        let target = volume.target();
        if volume.belongs_to(service)
            && let Some(mount) = other_mount_at(service, target)
            && old.is_none_or(|old| other_mount_at(old, target).is_none())
        {
            let successor = Data::of(service, mount, volume.slot);
            let kind = EffectKind::Unmounts { target: target.to_owned(), successor };
            effects.push(Effect::new(service, Data::Anonymous(target.to_owned()), kind));
        }
    }
    effects
}

/// Returns the mount at `target`, unless it is one that the replica's anonymous volume fills.
fn other_mount_at<'s>(service: &'s Service, target: &str) -> Option<&'s Mount> {
    mount_at(service, target).filter(|mount| {
        mount.r#type() != mount::Type::Volume
            || !mount.source.is_empty()
            || !mount.volume_driver_opts.is_empty()
            || !mount::is_local_driver(&mount.volume_driver)
    })
}

/// Returns an effect for the data of each task that the change replaces, in a cluster whose version
/// does not allow the leader to track that data.
fn untracked_data(change: &Change<'_>) -> Vec<Effect> {
    let view = change.before;
    let mut replaced: Vec<&Task> = Vec::new();
    for &(old, service) in &change.services {
        let is_update = |old: &Service| {
            (old.task_spec() != service.task_spec() || !may_run(service))
                && !undoes_update(old, service)
        };
        if old.is_some_and(is_update) {
            replaced.extend(view.tasks_by_service(service.id()));
        }
    }
    for &(old, node) in &change.nodes {
        if [old, node].map(|node| node.availability() == NodeAvailability::Drain) == [false, true] {
            replaced.extend(view.tasks_by_node(node.id()));
        }
    }

    let nodes = change.all_nodes();
    let mut effects = Vec::new();
    for task in replaced.into_iter().filter(|task| is_live(task)) {
        let service = view.get::<Service>(task.service_id()).filter(|service| !service.is_job());
        let Some(service) = service else { continue };

        let mut data: Vec<Data> =
            task.volumes_with_data().map(|volume| Data::Anonymous(volume.target.clone())).collect();
        if let Some(spec) = task.spec.as_deref()
            && nodes.iter().any(|node| node.id != task.node_id && matches_placement(node, spec))
        {
            data.extend(host_directory::reported(service, task).into_iter().map(Data::directory));
        }
        effects.extend(data.into_iter().map(|d| Effect::new(service, d, EffectKind::IsUntracked)));
    }
    effects
}
