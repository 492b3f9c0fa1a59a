//! Finds the data that exists under a volume's name before the volume is managed: that of running
//! or earlier tasks, and of volumes in the inventories of the nodes.
//!
//! The functions read a [`State`]. A pass uses them to place a task, and [`super::effect`] uses them
//! to predict that placement before a change is committed.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use swarm_api::id::Id;
use swarm_api::object::Stored;
use swarm_api::time::UnixTime;
use swarm_api::{LocalVolume, Node, Service, Task, TaskSpec, Volume};
use swarm_raft_store::View;
use swarm_scheduler::matches_placement;
use swarm_spec::volume::claim;

use crate::pass::Pass;
use crate::slot::bound_copy::{is_live, mounted_names};
use crate::slot::was_prepared;

/// Allowance for the difference between the clocks of a node and the leader.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(60);

/// A committed state of the cluster, or one with the pending changes of a pass.
pub(crate) trait State {
    /// Returns the committed state. A pass changes nothing that decides where a node's data is.
    fn view(&self) -> &View;
    fn service(&self, id: &Id<Service>) -> Option<&Service>;
    fn volume_by_name(&self, name: &str) -> Option<&Volume>;
    fn tasks_of_service(&self, id: &Id<Service>) -> impl Iterator<Item = &Task>;
    /// Returns the inventory entries with this name, and their nodes.
    fn local_volumes(&self, name: &str) -> Vec<(&Node, &LocalVolume)>;
}

impl State for Pass<'_> {
    fn view(&self) -> &View {
        self.view
    }

    fn service(&self, id: &Id<Service>) -> Option<&Service> {
        Pass::service(self, id)
    }

    fn volume_by_name(&self, name: &str) -> Option<&Volume> {
        Pass::volume_by_name(self, name)
    }

    fn tasks_of_service(&self, id: &Id<Service>) -> impl Iterator<Item = &Task> {
        Pass::tasks_of_service(self, id)
    }

    fn local_volumes(&self, name: &str) -> Vec<(&Node, &LocalVolume)> {
        Pass::local_volumes(self, name)
    }
}

impl State for View {
    fn view(&self) -> &View {
        self
    }

    fn service(&self, id: &Id<Service>) -> Option<&Service> {
        self.get(id)
    }

    fn volume_by_name(&self, name: &str) -> Option<&Volume> {
        self.by_name(name)
    }

    fn tasks_of_service(&self, id: &Id<Service>) -> impl Iterator<Item = &Task> {
        self.tasks_by_service(id)
    }

    fn local_volumes(&self, name: &str) -> Vec<(&Node, &LocalVolume)> {
        let nodes = self.all::<Node>();
        nodes.filter_map(|n| Some((n, n.volumes.iter().find(|v| v.name == name)?))).collect()
    }
}

/// Data of an unmanaged volume, as its node reports it.
pub(crate) struct UnmanagedCopy<'s> {
    pub(crate) node: &'s Node,
    size_bytes: u64,
    /// Whether the copy exists only because a reader or a global service has mounted the name.
    pub(crate) is_incidental: bool,
}

/// Returns whether a managed volume can be created for `name`. It cannot if a node reports an
/// external volume of that name, because nodes do not store the data of such a volume.
pub(crate) fn can_manage(state: &impl State, spec: &TaskSpec, name: &str) -> bool {
    // Only nodes on which the task can run count. Otherwise any worker could report an external
    // volume, and thereby disable the volume's protection and backups.
    let mut copies = state.local_volumes(name).into_iter();
    !copies.any(|(node, local)| local.external && matches_placement(node, spec))
}

/// Returns the node with the unmanaged data that the slot should use as the volume `name`.
pub(crate) fn data_node<'s>(
    state: &'s impl State,
    service: &Service,
    spec: &TaskSpec,
    slot: u64,
    name: &str,
) -> Option<&'s Node> {
    let view = state.view();
    let users = state.tasks_of_service(service.id()).filter(|task| {
        task.slot == slot && used_unmanaged(service, task, name) && view.node_of(task).is_some()
    });

    // A task that was only prepared has created an empty volume, so prefer one that has run.
    match users.max_by_key(|task| (task.running_since.is_some(), task.created_index())) {
        Some(latest) => view.node_of(latest),
        None => inventory_node(state, spec, name),
    }
}

/// Returns whether the service has used, or can run on a node with, an unmanaged volume `name`.
pub(crate) fn has_unmanaged_data(
    state: &impl State,
    service: &Service,
    spec: &TaskSpec,
    name: &str,
) -> bool {
    state.tasks_of_service(service.id()).any(|task| used_unmanaged(service, task, name))
        || inventory_node(state, spec, name).is_some()
}

/// Returns the nodes on which live tasks of the service use an unmanaged volume `name`.
pub(crate) fn nodes_in_use<'s>(
    state: &'s impl State,
    service: &Service,
    name: &str,
) -> BTreeSet<&'s Id<Node>> {
    let live = state.tasks_of_service(service.id()).filter(|task| is_live(task));
    live.filter(|task| used_unmanaged(service, task, name)).filter_map(Task::node_id).collect()
}

/// Returns whether the task has mounted the volume `name` without being bound to it.
pub(crate) fn used_unmanaged(service: &Service, task: &Task, name: &str) -> bool {
    (was_prepared(task) || task.running_since.is_some())
        && task.volumes.iter().all(|binding| binding.name != name)
        && mounted_names(service, task).any(|mounted| mounted == name)
}

/// Returns the reported volumes `name` whose data is on their node, and that no `Volume` tracks.
pub(crate) fn unmanaged_copies<'s>(state: &'s impl State, name: &str) -> Vec<UnmanagedCopy<'s>> {
    let view = state.view();
    let mut copies = Vec::new();
    for (node, local) in state.local_volumes(name) {
        let is_tracked =
            local.volume_id().is_some_and(|id| view.get_including_deleted(id).is_some());
        if !local.external && !is_tracked {
            let is_incidental = is_incidental(view, node, local);
            copies.push(UnmanagedCopy { node, size_bytes: local.size_bytes, is_incidental });
        }
    }
    copies
}

/// `docker stack deploy` creates one service after the other. A reader that comes first leaves an
/// empty volume on each of its nodes, and none of those is the data of the writer.
fn is_incidental(view: &View, node: &Node, local: &LocalVolume) -> bool {
    view.tasks_by_node(node.id()).any(|task| {
        let Some(service) = view.get::<Service>(task.service_id()) else { return false };
        let Some(mount) = claim::find_mount(service, &local.name) else { return false };

        let predates_service = match (local.created_at, service.meta.and_then(|m| m.created_at)) {
            (Some(copy), Some(service)) => {
                UnixTime::from(copy) + CLOCK_TOLERANCE < UnixTime::from(service)
            }
            _ => false,
        };
        (mount.read_only || service.is_global()) && !predates_service
    })
}

/// Returns the node with the best unmanaged volume `name` among those that `spec` allows. A change
/// that leaves several candidates needs an acceptance, so this order applies only after one.
fn inventory_node<'s>(state: &'s impl State, spec: &TaskSpec, name: &str) -> Option<&'s Node> {
    let copies = unmanaged_copies(state, name).into_iter();
    let allowed = copies.filter(|copy| matches_placement(copy.node, spec));

    // `false` sorts first, so an available node wins over a larger volume.
    let best = allowed.min_by_key(|copy| {
        (copy.is_incidental, !copy.node.is_available(), Reverse(copy.size_bytes))
    });
    best.map(|copy| copy.node)
}
