//! Tasks are assigned only to nodes that are ready, active and satisfy the constraints. A task that
//! is restarted after an unsuccessful move can also be assigned to the draining node of its volume.

use std::collections::BTreeSet;

use swarm_api::id::Id;
use swarm_api::object::Stored;
use swarm_api::service::constraint::Constraint;
use swarm_api::{NodeAvailability, Task, TaskState, Volume, VolumePhase};
use swarm_raft_store::View;

use super::store::StoreInvariant;

#[derive(Default)]
pub struct PlacementFilters {
    /// Tasks that have been checked. Later changes to their nodes are irrelevant.
    checked_tasks: BTreeSet<String>,
}

impl StoreInvariant for PlacementFilters {
    fn check(&mut self, view: &View) -> Result<(), String> {
        self.checked_tasks.retain(|id| view.get::<Task>(Id::new(id)).is_some());

        for task in view.all::<Task>().filter(|t| t.state() >= TaskState::Assigned) {
            if task.node_id.is_empty() || !self.checked_tasks.insert(task.id.clone()) {
                continue;
            }

            let Some(node) = view.node_of(task) else { continue };
            let placement = task.spec.as_ref().and_then(|s| s.placement.as_ref());
            let constraints = placement.map_or(&[][..], |p| &p.constraints);
            let unmet = constraints.iter().find(|text| {
                Constraint::parse(text).is_ok_and(|constraint| !constraint.matches(node))
            });
            if let Some(text) = unmet {
                return Err(format!(
                    "placement filters: {} is on {} despite {text}",
                    task.id, node.id
                ));
            }

            // If the node changed after the assignment, its state at that time is unknown.
            let is_node_unchanged =
                node.version() < task.version() && task.state() == TaskState::Assigned;
            let is_active =
                node.spec.as_ref().map(|s| s.availability()) == Some(NodeAvailability::Active);
            let is_eligible = node.is_ready() && (is_active || is_rolled_back(view, task));
            if is_node_unchanged && !is_eligible {
                return Err(format!(
                    "placement filters: {} was assigned to unavailable node {}",
                    task.id, node.id
                ));
            }
        }
        Ok(())
    }
}

/// Returns whether the task is bound to a copy that an unsuccessful operation was meant to replace.
fn is_rolled_back(view: &View, task: &Task) -> bool {
    task.volumes.iter().any(|binding| {
        let history = view.get::<Volume>(binding.volume_id()).map_or(&[][..], |v| &v.history);
        history
            .iter()
            .any(|op| op.generation > binding.generation && op.phase() != VolumePhase::Succeeded)
    })
}
