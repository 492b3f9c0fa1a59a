//! Inspects this node's networks for `swarmctl doctor`.

use super::{Networks, NetworksError};
use crate::assignment::Assignments;

impl Networks {
    /// Runs a full repair and returns the networks that are still broken, each with its error.
    pub async fn repair_and_list_problems(
        &self,
        assignments: &Assignments,
    ) -> Vec<(String, String)> {
        let failed = self
            .sandboxes()
            .repair()
            .await
            .into_iter()
            .filter_map(|r| Some((r.resource, r.outcome.err()?.to_string())));
        let outcomes = self.shared.ref_counts.outcomes();
        let name = |id: &String| {
            assignments.networks.get(id).map_or_else(|| id.clone(), |n| n.name.clone())
        };
        let down = outcomes
            .into_iter()
            .filter_map(|(id, outcome)| Some((format!("network {}", name(&id)), outcome.err()?)));
        let mut problems: Vec<_> = down.chain(failed).collect();
        let on_demand = self.shared.on_demand.lock().clone();
        for (id, network) in on_demand {
            if let Err(error) = self.check_on_demand(&network).await {
                problems.push((format!("network {}", name(&id)), error.to_string()));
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
        task_id: &str,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, NetworksError> {
        Ok(self.shared.net.run_in_sandbox(task_id, work).await?)
    }
}
