//! A volume has one writable copy: its node changes only together with a higher generation, and
//! every started task that should keep running is bound to that copy. The `volume` module checks
//! the data in the copies.

use std::collections::BTreeMap;

use swarm_api::{TaskState, Volume};
use swarm_raft_store::View;

use super::store::StoreInvariant;

#[derive(Default)]
pub struct OneCurrentCopy {
    /// Last observed generation and node, by volume ID.
    owners: BTreeMap<String, (u64, String)>,
}

impl StoreInvariant for OneCurrentCopy {
    fn check(&mut self, view: &View) -> Result<(), String> {
        for volume in view.all::<Volume>() {
            let current = (volume.generation, volume.node_id.clone());
            let previous = self.owners.insert(volume.id.clone(), current.clone());
            if let Some(previous) = previous
                && previous != current
                && previous.0 >= volume.generation
            {
                return Err(format!(
                    "one current copy: {} went from {previous:?} to {current:?}",
                    volume.id
                ));
            }
        }

        for task in view.tasks_by_desired_state(TaskState::Running) {
            if !(TaskState::Starting..=TaskState::Running).contains(&task.state()) {
                continue;
            }

            for binding in &task.volumes {
                let used = (binding.generation, task.node_id.clone());
                if self.owners.get(&binding.volume_id) != Some(&used) {
                    return Err(format!(
                        "one current copy: task {} uses {used:?} of {}",
                        task.id, binding.name
                    ));
                }
            }
        }
        Ok(())
    }
}
