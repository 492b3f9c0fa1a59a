//! Inspects this node's networks for `swarmctl doctor`.

use swarm_api::id::Id;
use swarm_api::{Network, Task};

use super::{Networks, NetworksError};
use crate::assignment::Assignments;

impl Networks {
    /// Runs a full repair and returns the networks that are still broken, each with its error.
    pub async fn repair_and_list_problems(
        &self,
        assignments: &Assignments,
    ) -> Vec<(String, String)> {
        let repairs = self.sandboxes().repair().await;

        let mut problems = Vec::new();
        for (id, outcome) in self.shared.ref_counts.outcomes() {
            if let Err(error) = outcome {
                problems.push((describe_network(assignments, &id), error.to_string()));
            }
        }
        for repair in repairs {
            if let Err(error) = repair.outcome {
                problems.push((repair.resource, error.to_string()));
            }
        }

        // Networks without a table have no kernel state to repair, but their parent interface may
        // be unusable.
        let on_demand = self.shared.on_demand.lock().clone();
        for (id, network) in on_demand {
            if let Err(error) = self.check_on_demand(&network).await {
                problems.push((describe_network(assignments, &id), error.to_string()));
            }
        }
        for network in self.sandboxes().networks() {
            if let Some(lan) = &network.lan
                && let Err(error) = self.shared.net.check_lan(lan).await
            {
                problems.push((format!("network {}", network.name), error.to_string()));
            }
        }

        problems
    }

    /// Runs `work` on a thread in a task's network namespace.
    pub async fn run_in_sandbox<T: Send + 'static>(
        &self,
        task_id: &Id<Task>,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, NetworksError> {
        Ok(self.shared.net.run_in_sandbox(task_id, work).await?)
    }
}

fn describe_network(assignments: &Assignments, id: &Id<Network>) -> String {
    let name = assignments.networks.get(id).map_or(id.as_str(), |network| &network.name);
    format!("network {name}")
}
