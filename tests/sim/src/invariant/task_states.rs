//! A task's state and desired state never decrease, and its node never changes once assigned.

use std::collections::BTreeMap;

use swarm_api::Task;

use super::{Invariant, Observation};

/// State, desired state, node.
type TaskSnapshot = (i32, i32, String);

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
            (*generation, *tasks) = (obs.previous.generation, BTreeMap::new());
        }
        for task in obs.view.all::<Task>() {
            let current = (task.state() as i32, task.desired_state, task.node_id.clone());
            let before = tasks.insert(task.id.clone(), current.clone()).unwrap_or_default();
            let moved = !before.2.is_empty() && before.2 != current.2;
            if current.0 < before.0 || current.1 < before.1 || moved {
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
