//! A task's state and desired state never decrease, and its node never changes once assigned.

use std::collections::BTreeMap;

use swarm_api::Task;

use super::{Invariant, Observation};

#[derive(Clone, Debug, Default)]
struct TaskSnapshot {
    state: i32,
    desired_state: i32,
    node_id: String,
}

#[derive(Default)]
pub struct TaskStates {
    /// By host: the instance generation and the last observed state of each task.
    tasks: BTreeMap<usize, (u32, BTreeMap<String, TaskSnapshot>)>,
}

impl Invariant for TaskStates {
    fn check(&mut self, obs: &Observation<'_>) -> Result<(), String> {
        if obs.store_digest.is_none() {
            return Ok(());
        }

        let (generation, tasks) = self.tasks.entry(obs.host).or_default();
        if *generation != obs.previous.generation {
            *generation = obs.previous.generation;
            tasks.clear();
        }

        for task in obs.view.all::<Task>() {
            let current = TaskSnapshot {
                state: task.state() as i32,
                desired_state: task.desired_state,
                node_id: task.node_id.clone(),
            };
            let before = tasks.insert(task.id.clone(), current.clone()).unwrap_or_default();

            let has_moved = !before.node_id.is_empty() && before.node_id != current.node_id;
            if current.state < before.state
                || current.desired_state < before.desired_state
                || has_moved
            {
                return Err(format!(
                    "task states: {} changed from {before:?} to {current:?} on n{}",
                    task.id,
                    obs.host + 1
                ));
            }
        }
        Ok(())
    }
}
