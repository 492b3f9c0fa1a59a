//! Moves that the managers start because a task cannot run on the node of its volumes.

use std::collections::BTreeMap;

use swarm_api::id::{Id, IdBuf};
use swarm_api::object::Stored;
use swarm_api::time::UnixTime;
use swarm_api::{
    Node, Service, Task, TaskSpec, Volume, VolumeOperation, VolumeOperationKind, VolumePhase,
};
use swarm_raft_store::View;
use swarm_scheduler::{NodeFit, matches_placement};
use swarm_spec::volume::claim;

use super::binding::{managed_claims, sharing_services};
use super::retry::{retry_time, unsuccessful_moves};
use super::site::{move_cause, waiting_message};
use super::{hostname, unavailable_reason};
use crate::pass::Pass;
use crate::pass::cache::PassCache;
use crate::schedule::rejection::has_rejected_unused;
use crate::slot::bound_copy::{bound_volumes, is_live, uses_staged_copy};
use crate::slot::up_to_date::effective_spec;

/// A move that the tasks of a service will cause.
#[derive(Debug)]
pub struct ExpectedMove {
    /// The volumes that leave their nodes.
    pub volumes: Vec<Volume>,
    pub destination: IdBuf<Node>,
}

/// Returns the move that a new task in the service's first slot needs, by the scheduler's rules.
pub fn expected_move(view: &View, service: &Service, now: UnixTime) -> Option<ExpectedMove> {
    // Almost every service can run where its volumes are, which is cheap to find out.
    let spec = service.task_spec()?;
    let claims = claim::first_slot_claims(service);
    let stored: Vec<&Volume> = claims.iter().filter_map(|c| view.by_name(&c.name)).collect();
    let owner = view.get::<Node>(stored.iter().find_map(|volume| volume.node_id())?)?;
    if stored.iter().all(|volume| volume.node_id == owner.id) && matches_placement(owner, spec) {
        return None;
    }

    // The pass is only read. It creates no tasks, so it needs no ID generator.
    let mut no_ids = String::new;
    let cache = PassCache::new(view);
    let pass = Pass::new(&cache, now, &mut no_ids);

    let bound = managed_claims(&pass, service, spec, 1);
    let volumes: Vec<&Volume> = bound.iter().filter_map(|c| pass.volume_by_name(&c.name)).collect();
    move_cause(&pass, spec, &volumes)?;

    let group = VolumeGroup::connected_to(&pass, &volumes);
    let running = view.tasks_by_service(service.id()).find(|task| is_live(task));
    let replacement = running.map(|task| Task { spec: Some(spec.clone().into()), ..task.clone() });
    let fits = crate::explain(view, service, replacement.as_ref(), now);
    let destination = group.destination(&pass, service, &fits)?;

    let VolumeGroup(mut volumes) = group;
    volumes.retain(|volume| volume.node_id() != Some(&destination));
    Some(ExpectedMove { volumes, destination })
}

/// Volumes that must stay on one node because tasks share them.
pub(crate) struct VolumeGroup(Vec<Volume>);

impl VolumeGroup {
    /// Returns `volumes` and all volumes connected to them through live tasks, excluding those
    /// without a copy.
    pub(crate) fn connected_to(pass: &Pass<'_>, volumes: &[&Volume]) -> VolumeGroup {
        let mut found: BTreeMap<&Id<Volume>, &Volume> = BTreeMap::new();
        let mut queue = volumes.to_vec();
        while let Some(volume) = queue.pop() {
            if volume.node_id().is_none() || found.contains_key(volume.id()) {
                continue;
            }

            found.insert(volume.id(), volume);
            let tasks = pass.tasks_of_volume(volume.id()).filter(|task| is_live(task));
            queue.extend(tasks.flat_map(|task| bound_volumes(pass, task)));
        }
        VolumeGroup(found.into_values().cloned().collect())
    }

    /// Returns the reason that a move cannot start yet.
    pub(crate) fn wait_reason(&self, pass: &Pass<'_>) -> Option<String> {
        self.0.iter().find_map(|volume| move_obstacle(pass, volume))
    }

    /// Selects the destination among the nodes that are eligible for a task of `service`. It must
    /// also suit the other services of the volumes.
    pub(crate) fn destination(
        &self,
        pass: &Pass<'_>,
        service: &Service,
        fits: &[NodeFit],
    ) -> Option<IdBuf<Node>> {
        // A service that is scaled to zero has no say, unless a request can wake it.
        let others = self.0.iter().flat_map(|volume| sharing_services(pass, volume));
        let others = others.filter(|other| {
            other.id != service.id && (other.replicas() != Some(0) || other.is_sleeping())
        });
        let specs: Vec<&TaskSpec> = others.filter_map(Service::task_spec).collect();

        // Rank 0 marks a node on which the task cannot run.
        let eligible = fits.iter().filter(|fit| fit.rank > 0);
        let nodes = eligible.filter_map(|fit| pass.node(&fit.node_id));
        let suitable = nodes.filter(|node| specs.iter().all(|spec| matches_placement(node, spec)));

        // Among equal nodes, the first is the scheduler's choice.
        suitable.min_by_key(|node| self.cost(node)).map(|node| node.id().to_owned())
    }

    fn cost(&self, node: &Node) -> MoveCost {
        let mut cost = MoveCost { failed_moves: 0, name_conflicts: 0, moves_all: true, bytes: 0 };
        for volume in &self.0 {
            cost.failed_moves += unsuccessful_moves(volume)
                .filter(|op| op.node_id == node.id && op.phase() == VolumePhase::Failed)
                .count();

            if volume.node_id == node.id {
                cost.moves_all = false;
                continue;
            }

            let mut namesakes = node.volumes.iter().filter(|local| local.name == volume.name());
            if namesakes.any(|local| local.volume_id != volume.id) {
                cost.name_conflicts += 1;
            }
            cost.bytes = cost.bytes.saturating_add(volume.size_bytes);
        }
        cost
    }

    /// Starts moving the volumes that are not on the node yet, and cancels their verifications.
    pub(crate) fn start_move(self, pass: &mut Pass<'_>, node_id: &Id<Node>, reason: &str) {
        // The shared ID makes the volumes change phases together.
        let id = pass.new_id();
        let now = Some(pass.now.into());

        for mut volume in self.0.into_iter().filter(|volume| volume.node_id() != Some(node_id)) {
            volume.end_operation(VolumePhase::Canceled, "the volume is being moved", pass.now);
            volume.operation = Some(VolumeOperation {
                id: id.clone(),
                kind: VolumeOperationKind::Move.into(),
                node_id: node_id.into(),
                generation: volume.allocate_generation(),
                automatic: true,
                reason: reason.to_owned(),
                started_at: now,
                phase_changed_at: now,
                ..VolumeOperation::default()
            });
            pass.put_volume(volume);
        }
    }
}

/// Cost of moving a group of volumes to a node. The fields are compared in order.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct MoveCost {
    /// Moves to the node that have failed since the last successful move.
    failed_moves: usize,
    /// Volumes for which the node has an unrelated volume of the same name.
    name_conflicts: usize,
    /// Whether the node has none of the volumes yet.
    moves_all: bool,
    /// Amount of data to copy.
    bytes: u64,
}

/// Returns the reason that a move of the volume cannot start yet.
fn move_obstacle(pass: &Pass<'_>, volume: &Volume) -> Option<String> {
    // A verification is no obstacle, because the move cancels it.
    if let Some(operation) = &volume.operation
        && operation.kind() != VolumeOperationKind::Verify
    {
        return Some(waiting_message(volume, operation));
    }

    let name = volume.name();
    // An owner that is neither ready nor down may be about to reconnect.
    if let Some(owner) = pass.owner_of(volume)
        && !owner.is_ready()
        && !owner.is_down()
    {
        let host = owner.hostname();
        return Some(format!("volume {name} is on node {host}, which is not ready"));
    }
    if let Some(reason) = unavailable_reason(pass.view, volume) {
        return Some(reason);
    }

    if retry_time(volume, pass.now).is_some()
        && let Some(last) = unsuccessful_moves(volume).next()
    {
        let host = hostname(pass, last.node_id());
        let error = &last.error;
        return Some(format!(
            "waiting to retry the move of volume {name}; the move to {host} ended: {error}"
        ));
    }

    None
}

/// Returns whether a task that waits for the move of `volumes` cannot run with their current
/// copies.
pub(super) fn is_needed(pass: &Pass<'_>, volumes: &[Volume]) -> bool {
    volumes.iter().any(|volume| {
        let mut tasks = pass.tasks_of_volume(volume.id());
        tasks.any(|task| {
            task.should_run() && uses_staged_copy(task, volume) && needs_move(pass, task)
        })
    })
}

fn needs_move(pass: &Pass<'_>, task: &Task) -> bool {
    // The task is not replaced if the user relaxes the service's constraints during the move, so
    // its own spec may still exclude a node that the service now allows.
    let spec = effective_spec(pass, task);

    let bound: Vec<&Volume> = bound_volumes(pass, task).collect();
    spec.is_some_and(|spec| move_cause(pass, spec, &bound).is_some())
        || has_rejected_unused(pass, task, &bound)
}
