//! Host directories, which keep a single replica on their node.
//!
//! Only a node knows whether a path is on its own disk, so its tasks report that. The record is part
//! of the node, so that it outlives the tasks and the service. The cluster cannot move a directory: a
//! drain or a placement that excludes its node lets the replica go, and needs the user's acceptance.

use std::path::Path;

use swarm_api::container::mount;
use swarm_api::id::Id;
use swarm_api::object::Stored;
use swarm_api::volume::replica_data::{BIND_MOUNTS_LABEL, SHARED};
use swarm_api::{HostDirectory, Mount, Node, NodeAvailability, Service, Task, TaskSpec, TaskState};
use swarm_raft_store::View;
use swarm_scheduler::matches_placement;
use swarm_spec::volume::claim;

use super::anonymous;
use crate::pass::Pass;
use crate::slot::mounts;

/// Maximum number of entries in `Node.host_directories`.
const MAX_DIRECTORIES: usize = 512;

/// A directory in which the replica of a service has data.
#[derive(Clone, Copy)]
pub struct Directory<'a> {
    pub node: &'a Node,
    pub path: &'a str,
}

impl Directory<'_> {
    /// Returns whether a task with `spec` runs on the directory's node, or waits for it.
    pub fn holds(&self, spec: &TaskSpec) -> bool {
        let is_drained =
            self.node.availability() == NodeAvailability::Drain && !self.node.is_in_maintenance();
        !is_drained && matches_placement(self.node, spec)
    }

    /// Describes where the directory is, such as `directory /srv/db is on node w1`.
    pub(crate) fn describe(&self) -> String {
        format!("directory {} is on node {}", self.path, self.node.hostname())
    }
}

/// Returns the recorded directories that a task of `service` with `spec` mounts.
pub fn find<'a>(
    nodes: impl Iterator<Item = &'a Node>,
    service: &Service,
    spec: &TaskSpec,
) -> Vec<Directory<'a>> {
    let paths: Vec<&str> = mounts(spec).iter().filter_map(writable_path).collect();
    if paths.is_empty() || !stays_with_directories(service) {
        return Vec::new();
    }

    let mut found = Vec::new();
    for node in nodes {
        for HostDirectory { service_name, path } in &node.host_directories {
            if service_name == service.name() && paths.iter().any(|p| is_same_path(p, path)) {
                found.push(Directory { node, path });
            }
        }
    }
    found
}

/// Returns the directory on whose node the task must run.
pub(crate) fn holding<'p>(
    pass: &'p Pass<'_>,
    service: &Service,
    task: &Task,
) -> Option<Directory<'p>> {
    let spec = task.spec.as_deref()?;
    find(pass.all_nodes(), service, spec).into_iter().find(|directory| directory.holds(spec))
}

/// Returns whether the service has a single replica, and has not declared its bind mounts as shared.
pub(super) fn stays_with_directories(service: &Service) -> bool {
    let label = service.labels().and_then(|labels| labels.get(BIND_MOUNTS_LABEL));
    !service.is_job()
        && claim::max_tasks(service).is_some_and(|count| count <= 1)
        && label.is_none_or(|value| value != SHARED)
}

/// Returns the host path of a writable bind mount, or of a volume with the option `o=bind`.
fn writable_path(mount: &Mount) -> Option<&str> {
    if mount.read_only {
        return None;
    }
    if mount.r#type() == mount::Type::Bind {
        return Some(&mount.source);
    }

    let mut options = mount.volume_driver_opts.get("o")?.split(',');
    let is_bind = mount::is_local_driver(&mount.volume_driver)
        && options.any(|option| matches!(option, "bind" | "rbind"));
    mount.volume_driver_opts.get("device").filter(|_| is_bind).map(String::as_str)
}

fn is_same_path(first: &str, second: &str) -> bool {
    Path::new(first) == Path::new(second)
}

/// Returns the paths that keep the service on the task's node, according to that node.
pub(super) fn reported<'t>(service: &Service, task: &'t Task) -> Vec<&'t str> {
    let Some((spec, data)) = task.spec.as_deref().zip(task.data()) else { return Vec::new() };
    if !stays_with_directories(service) {
        return Vec::new();
    }

    let is_local =
        |mount: &&Mount| data.local_mounts.iter().any(|t| is_same_path(t, &mount.target));
    mounts(spec).iter().filter(is_local).filter_map(writable_path).collect()
}

/// Records the directories that the service's latest task has used, and forgets those of the same
/// path on other nodes.
pub(crate) fn record(pass: &mut Pass<'_>, service_id: &Id<Service>) {
    let Some(service) = pass.service(service_id).filter(|s| stays_with_directories(s)) else {
        return;
    };
    let Some(task) = latest_started(pass, service_id) else { return };
    let Some(spec) = task.spec.as_deref().filter(|_| task.data().is_some()) else { return };
    let paths: Vec<&str> = mounts(spec).iter().filter_map(writable_path).collect();
    if paths.is_empty() || !anonymous::is_enabled(pass.view) {
        return;
    }

    let local = reported(service, task);
    let mut changed = Vec::new();
    for node in pass.all_nodes() {
        let mut directories = node.host_directories.clone();
        for &path in &paths {
            let is_here = node.id == task.node_id && local.contains(&path);
            let directory =
                HostDirectory { service_name: service.name().into(), path: path.into() };
            set_recorded(pass.view, &mut directories, directory, is_here);
        }
        if directories != node.host_directories {
            changed.push(Node { host_directories: directories, ..node.clone() });
        }
    }

    for node in changed {
        pass.put_node(node);
    }
}

/// Returns the task that has written last. One that was only prepared has written nothing.
fn latest_started<'p>(pass: &'p Pass<'_>, service_id: &Id<Service>) -> Option<&'p Task> {
    let started = pass.tasks_of_service(service_id).filter(|task| {
        let has_started = task.running_since.is_some() || task.state() == TaskState::Starting;
        has_started && !task.canary && task.desired_state() < TaskState::Remove
    });
    started.max_by_key(|task| (task.should_run(), pass.creation_order(task)))
}

fn set_recorded(
    view: &View,
    directories: &mut Vec<HostDirectory>,
    directory: HostDirectory,
    is_recorded: bool,
) {
    if !is_recorded {
        return directories.retain(|other| *other != directory);
    }
    if directories.contains(&directory) {
        return;
    }

    if directories.len() >= MAX_DIRECTORIES {
        // Drop the directory of a service that no longer exists, or else the oldest one.
        let is_unused = |old: &HostDirectory| view.by_name::<Service>(&old.service_name).is_none();
        directories.remove(directories.iter().position(is_unused).unwrap_or(0));
    }
    directories.push(directory);
}
