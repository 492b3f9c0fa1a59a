//! Scheduling of tasks with managed volumes or a host directory. They are placed one at a time,
//! because each placement can create a volume or start a move that constrains the next.
//!
//! A *writer* is a task with a stateful claim, which creates the volume if it does not exist. A
//! *reader* is only bound to volumes that exist. To *hold* a task is to leave it pending with a
//! reason. The other terms are defined in [`crate::volume`].

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use swarm_api::id::{Id, IdBuf};
use swarm_api::object::Stored;
use swarm_api::{Network, Node, NodeAvailability, Service, Task, TaskState, Volume};
use swarm_scheduler::{ClusterView, Decision, Outcome, TaskGroup, explain, schedule};
use swarm_spec::volume::claim::{self, Claim};

use super::{PendingTasks, apply_decision, predecessor, rejection, task_group};
use crate::allocate::IpPools;
use crate::pass::Pass;
use crate::pass::wake::WakeupTime;
use crate::slot::bound_copy::{
    bound_generation, is_live, mounted_names, next_generation, next_node,
};
use crate::slot::siblings;
use crate::volume::automatic_move::VolumeGroup;
use crate::volume::binding::{bind, ensure_volume, managed_claims};
use crate::volume::host_directory::{self, Directory};
use crate::volume::site::{
    Site, describe, fence_reason, find_site, pending_restart_node, resume_node,
};
use crate::volume::{anonymous, locate, rebuild, recovery, replica};

/// Leaves the choice of the node to the scheduler.
const ANY_NODE: Option<&Id<Node>> = None;

/// State shared by the placements of one pass.
pub(super) struct StatefulScheduler<'s> {
    pub(super) pools: &'s mut Option<IpPools>,
    pub(super) cluster: &'s mut ClusterView,
    pub(super) services: &'s BTreeMap<IdBuf<Service>, Service>,
    pub(super) drivers: &'s BTreeMap<IdBuf<Network>, String>,
}

/// A scheduling outcome, and the move that must start if the task is assigned.
struct Placement {
    outcome: Outcome,
    required_move: Option<RequiredMove>,
}

impl Placement {
    fn without_move(outcome: Outcome) -> Placement {
        Placement { outcome, required_move: None }
    }
}

/// Volumes that must follow a task to its node.
struct RequiredMove {
    volumes: VolumeGroup,
    /// The reason that the task cannot run where the volumes are.
    cause: String,
}

impl StatefulScheduler<'_> {
    /// Places or holds the tasks that depend on managed volumes, and removes them from `pending`.
    /// Returns the decisions to preempt other tasks. The caller applies them after all other tasks
    /// have been placed, so that the capacity reserved for the preempting tasks stays taken until
    /// then.
    pub(super) fn place_all(
        &mut self,
        pass: &mut Pass<'_>,
        pending: &mut PendingTasks,
    ) -> Vec<Decision> {
        let services = self.services;
        let mut queue: Vec<(&Service, Task)> = Vec::new();
        for task in pending.values().flatten() {
            if let Some(spec) = task.spec.as_deref()
                && let Some(service) = services.get(task.service_id())
                && (claim::named_mounts(spec).next().is_some()
                    || replica::has_data(pass, service, task))
            {
                queue.push((service, task.clone()));
            }
        }

        // Writers go first, because they create the volumes to which readers are bound. Within a
        // priority, replacements go first, so that they keep the place of their predecessors.
        queue.sort_by_cached_key(|(service, task)| {
            let claims = task.spec.as_deref().map(|spec| claim::claims(service, spec, task.slot));
            let is_writer = claims.iter().flatten().any(Claim::is_stateful);
            (!is_writer, Reverse(service.priority()), task.desired_state() != TaskState::Ready)
        });

        let mut preemptions = Vec::new();
        let mut handled = BTreeSet::new();
        for (service, task) in &queue {
            let is_handled = self.place(pass, service, task, &mut preemptions);
            if is_handled {
                handled.insert(task.id());
            }
        }

        pending.retain(|_, tasks| {
            tasks.retain(|task| !handled.contains(task.id()));
            !tasks.is_empty()
        });
        preemptions
    }

    /// Places or holds one task. Returns `false` if it does not depend on a managed volume.
    fn place(
        &mut self,
        pass: &mut Pass<'_>,
        service: &Service,
        task: &Task,
        preemptions: &mut Vec<Decision>,
    ) -> bool {
        if let Some(reason) = fence_reason(pass, service, task) {
            pass.set_observed_state(task.id(), TaskState::Pending, &reason);
            return true;
        }

        if would_overlap(pass, service, task) {
            pass.raise_desired_state(task.id(), TaskState::Remove);
            return true;
        }
        if service.is_global() {
            bind_on_own_node(pass, task);
            return false;
        }

        let Some(spec) = task.spec.as_deref() else { return false };
        let (rebuilt, mut claims): (Vec<Claim<'_>>, Vec<Claim<'_>>) =
            managed_claims(pass, service, spec, task.slot)
                .into_iter()
                .partition(|claim| rebuild::is_due(pass, service, claim));
        let (lost, reachable): (Vec<&Volume>, Vec<&Volume>) = anonymous::of_replica(pass, task)
            .into_iter()
            .partition(|volume| anonymous::is_lost(pass, volume, &mut WakeupTime::default()));
        let lost: Vec<Volume> = lost.into_iter().cloned().collect();
        claims.extend(reachable.into_iter().map(anonymous::claim));
        if claims.is_empty() && rebuilt.is_empty() && !replica::has_data(pass, service, task) {
            return false;
        }

        // A volume whose creation a recovery has undone must not start empty.
        if let Some(new) = claims.iter().find(|claim| pass.volume_by_name(&claim.name).is_none())
            && pass.all_nodes().any(Node::delays_volumes)
        {
            let reason = recovery::waiting_reason(pass.view, &new.name);
            pass.set_observed_state(task.id(), TaskState::Pending, &reason);
            return true;
        }

        // If a node already has data under the name of a new volume, the volume is created there,
        // so that the task follows its data instead of starting empty on another node.
        for claim in &claims {
            if pass.volume_by_name(&claim.name).is_none()
                && let Some(node) = locate::data_node(pass, service, spec, task.slot, &claim.name)
            {
                let node_id = node.id().to_owned();
                ensure_volume(pass, claim, &node_id);
            }
        }

        let restart = self.schedule_restart(pass, service, task, &claims);
        let is_restart = restart.is_some();
        let placement = restart.or_else(|| self.decide(pass, service, task, &claims));
        let Some(Placement { outcome, required_move }) = placement else { return false };

        let decision = Decision { task_id: task.id().to_owned(), outcome };
        if matches!(decision.outcome, Outcome::Preempt(_)) {
            preemptions.push(decision);
            return true;
        }
        // A task that could not be assigned has been given a pending message, and is held.
        let Some(node_id) = apply_decision(pass, self.pools, self.cluster, service, decision)
        else {
            return true;
        };

        // The move starts first, so that the task is bound to the copies that it creates.
        if let Some(RequiredMove { volumes, cause }) = required_move {
            let reason = format!("required by service {}: {cause}", service.name());
            volumes.start_move(pass, &node_id, &reason);
        }
        // A lost volume is given up only now, because a task that has no other node gains nothing.
        for volume in &lost {
            anonymous::replace_lost(pass, volume.id());
            claims.push(anonymous::claim(volume));
        }
        for claim in rebuilt {
            rebuild::abandon(pass, &claim);
            claims.push(claim);
        }
        for claim in &claims {
            ensure_volume(pass, claim, &node_id);
            let Some(volume) = pass.volume_by_name(&claim.name).cloned() else { continue };

            // During a move or restore, a task is bound to the copy that is being created, unless
            // it restarts on the current copy in the meantime.
            let generation = if is_restart { volume.generation } else { next_generation(&volume) };
            if claim.forbids_overlap() && !service.is_job() {
                stop_writers_of_other_slots(pass, task, &volume);
            }
            bind(pass, task, volume, generation);
        }
        true
    }

    /// Schedules a task that restarts on the current copies during a move or restore. Returns
    /// `None` for any other task, or if it does not fit on their node.
    fn schedule_restart(
        &mut self,
        pass: &Pass<'_>,
        service: &Service,
        task: &Task,
        claims: &[Claim<'_>],
    ) -> Option<Placement> {
        let volumes: Option<Vec<&Volume>> =
            claims.iter().map(|c| pass.volume_by_name(&c.name)).collect();
        let node_id = pending_restart_node(pass, task, &volumes?)?;

        let group = task_group(service, &[task], self.drivers)?;
        match self.schedule_on(pass, &group, &node_id)? {
            Outcome::Unschedulable(_) => None,
            outcome => Some(Placement::without_move(outcome)),
        }
    }

    /// Schedules the task on the node that its volumes require, or plans their move.
    fn decide(
        &mut self,
        pass: &Pass<'_>,
        service: &Service,
        task: &Task,
        claims: &[Claim<'_>],
    ) -> Option<Placement> {
        let volumes: Vec<&Volume> =
            claims.iter().filter_map(|c| pass.volume_by_name(&c.name)).collect();
        let mut group = task_group(service, &[task], self.drivers)?;
        predecessor::set_predecessors(pass, &mut group);

        if let Some(node_id) = resume_node(pass, service, task, &volumes) {
            let outcome = self.schedule_ignoring_availability(pass, &group, &node_id)?;
            return Some(Placement::without_move(with_location(pass, &volumes, outcome)));
        }

        let directory = host_directory::holding(pass, service, task);
        if directory.is_none()
            && let Some(placement) =
                self.leave_rejecting_node(pass, service, task, &group, &volumes)
        {
            return Some(placement);
        }

        let outcome = match (find_site(pass, group.spec, &volumes), directory) {
            (Site::Anywhere, None) => self.schedule_task(pass, &group, ANY_NODE)?,
            (Site::Anywhere, Some(directory)) => {
                with_directory(directory, self.schedule_on(pass, &group, directory.node.id())?)
            }
            (Site::Node(node_id), Some(directory)) if node_id != directory.node.id() => {
                with_directory(directory, Outcome::Unschedulable(describe(pass, &volumes)))
            }
            (Site::Node(node_id), _) => {
                with_location(pass, &volumes, self.schedule_on(pass, &group, &node_id)?)
            }
            (Site::Unavailable(reason), _) => Outcome::Unschedulable(reason),
            (Site::AnotherNode(cause), _) => {
                return self.plan_move(pass, service, &group, &volumes, directory, cause);
            }
        };
        Some(Placement::without_move(outcome))
    }

    /// Plans the move of unused volumes whose node has rejected the task, to a node that has not.
    fn leave_rejecting_node(
        &mut self,
        pass: &Pass<'_>,
        service: &Service,
        task: &Task,
        group: &TaskGroup<'_>,
        volumes: &[&Volume],
    ) -> Option<Placement> {
        if !rejection::has_rejected_unused(pass, task, volumes) {
            return None;
        }
        let connected = VolumeGroup::connected_to(pass, volumes);
        if connected.wait_reason(pass).is_some() {
            return None;
        }

        let rejecting = rejection::rejecting_nodes(pass, task);
        let mut fits = explain(self.cluster, group, pass.now);
        fits.retain(|fit| !rejecting.contains(fit.node_id.as_str()));
        let node_id = connected.destination(pass, service, &fits)?;

        let outcome = self.schedule_on(pass, group, &node_id)?;
        let cause = "the node has rejected its task".to_owned();
        Some(Placement { outcome, required_move: Some(RequiredMove { volumes: connected, cause }) })
    }

    /// Selects a new node for the volumes and all that share tasks with them, and schedules there.
    fn plan_move(
        &mut self,
        pass: &Pass<'_>,
        service: &Service,
        group: &TaskGroup<'_>,
        volumes: &[&Volume],
        directory: Option<Directory<'_>>,
        cause: String,
    ) -> Option<Placement> {
        let connected = VolumeGroup::connected_to(pass, volumes);
        if let Some(reason) = connected.wait_reason(pass) {
            return Some(Placement::without_move(Outcome::Unschedulable(reason)));
        }

        let mut fits = explain(self.cluster, group, pass.now);
        fits.retain(|fit| directory.is_none_or(|directory| fit.node_id == directory.node.id()));
        let Some(node_id) = connected.destination(pass, service, &fits) else {
            let name = volumes.first()?.name();
            let reason = format!(
                "volume {name} must move because {cause}, but no node is suitable for all of \
                 its services: check their constraints, reservations and replicas per node, or \
                 drain the node with --maintenance"
            );
            return Some(Placement::without_move(Outcome::Unschedulable(reason)));
        };

        let outcome = self.schedule_on(pass, group, &node_id)?;
        Some(Placement { outcome, required_move: Some(RequiredMove { volumes: connected, cause }) })
    }

    /// Schedules the group's only task on the node.
    fn schedule_on(
        &mut self,
        pass: &Pass<'_>,
        group: &TaskGroup<'_>,
        node_id: &Id<Node>,
    ) -> Option<Outcome> {
        self.schedule_task(pass, group, Some(node_id))
    }

    /// Schedules the group's only task on `node_id`, which can be [`ANY_NODE`].
    fn schedule_task(
        &mut self,
        pass: &Pass<'_>,
        group: &TaskGroup<'_>,
        node_id: Option<&Id<Node>>,
    ) -> Option<Outcome> {
        let mut group = group.clone();
        for task in &mut group.tasks {
            task.node_id = node_id;
        }
        schedule(self.cluster, &[group], pass.now).pop().map(|decision| decision.outcome)
    }

    /// Like [`Self::schedule_on`], but treats a paused or draining node as active.
    fn schedule_ignoring_availability(
        &mut self,
        pass: &Pass<'_>,
        group: &TaskGroup<'_>,
        node_id: &Id<Node>,
    ) -> Option<Outcome> {
        let stored = pass.view.get::<Node>(node_id)?;
        let mut active = stored.clone();
        active.spec.get_or_insert_default().set_availability(NodeAvailability::Active);

        self.cluster.put_node(active);
        let outcome = self.schedule_on(pass, group, node_id);
        self.cluster.put_node(stored.clone());
        outcome
    }
}

/// Returns whether the task would start next to its predecessor, because a drain created it before
/// the replica had reported data. The drain then creates one that waits.
fn would_overlap(pass: &Pass<'_>, service: &Service, task: &Task) -> bool {
    task.desired_state() > TaskState::Ready
        && replica::has_data(pass, service, task)
        && siblings(pass, task).any(|other| is_live(other) && other.occupies_node())
}

/// Binds the task of a global service to the anonymous volumes on its node, which never move.
fn bind_on_own_node(pass: &mut Pass<'_>, task: &Task) {
    let volumes = anonymous::of_replica(pass, task).into_iter();
    let unbound = volumes.filter(|volume| bound_generation(task, volume).is_none());
    for volume in unbound.cloned().collect::<Vec<Volume>>() {
        let generation = volume.generation;
        bind(pass, task, volume, generation);
    }
}

/// Stops the outdated tasks of other slots that write to a volume which now belongs to the slot of
/// `task`. The node starts `task` once they have exited.
///
/// Example: the only replica has slot 3 and the volume `data`. An update changes the name to
/// `data{{.Task.SlotSuffix}}` and adds slot 1. The update would replace slot 3 only after slot 1 has
/// started, so both would write to `data` in the meantime.
fn stop_writers_of_other_slots(pass: &mut Pass<'_>, task: &Task, volume: &Volume) {
    let users = pass.tasks_of_volume(volume.id()).filter(|t| t.service_id == task.service_id);
    let (own, mut others): (Vec<&Task>, Vec<&Task>) = users.partition(|t| t.slot == task.slot);

    // A replacement adds no writer.
    if !own.is_empty() {
        return;
    }

    // A task with the label `per-node` is not bound, but writes to the same files on that node.
    if let Some(service) = pass.service(task.service_id()) {
        others.extend(pass.tasks_of_service(service.id()).filter(|other| {
            other.slot != task.slot
                && other.node_id() == next_node(volume)
                && mounted_names(service, other).any(|name| name == volume.name())
        }));
    }

    let outdated = others.iter().filter(|t| is_live(t) && t.spec_version != task.spec_version);
    let ids: Vec<IdBuf<Task>> = outdated.map(|other| other.id().to_owned()).collect();
    for id in &ids {
        pass.raise_desired_state(id, TaskState::Shutdown);
    }
}

/// Adds the location of the volumes and the user's options to the reason that their node is
/// unsuitable.
fn with_location(pass: &Pass<'_>, volumes: &[&Volume], outcome: Outcome) -> Outcome {
    let (Outcome::Unschedulable(reason), Some(volume)) = (&outcome, volumes.first()) else {
        return outcome;
    };

    let mut message = format!("{}: {reason}", describe(pass, volumes));
    if volumes.iter().all(|volume| volume.operation.is_none()) {
        let name = volume.name();
        message += &format!("; wait for the node, or run 'swarmctl volume move {name} NODE'");
    }
    Outcome::Unschedulable(message)
}

/// Adds the location of the directory and the user's options to the reason that the task cannot run
/// there.
fn with_directory(directory: Directory<'_>, outcome: Outcome) -> Outcome {
    let Outcome::Unschedulable(reason) = outcome else { return outcome };
    Outcome::Unschedulable(format!(
        "{}: {reason}; wait for the node, or continue without the directory by draining the node",
        directory.describe()
    ))
}
