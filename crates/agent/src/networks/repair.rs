//! Repairs external changes to this node's networks and inspects them for `swarmctl doctor`.

pub mod log;

use std::borrow::Borrow;
use std::time::Duration;

use swarm_overlay_net::Repair;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::{Networks, NetworksError, REPAIR_INTERVAL};
use crate::assignment::Assignments;
use crate::networks::repair::log::RepairCounters;

/// Delay after each sandbox check, which limits the load on hosts with hundreds of containers.
const SANDBOX_CHECK_DELAY: Duration = Duration::from_millis(5);

impl Networks {
    /// Returns the repair counters.
    pub fn repairs(&self) -> RepairCounters {
        self.shared.repairs.clone()
    }

    /// Runs a full repair and returns the networks that are still broken, each with its error.
    pub async fn repair_and_list_problems(
        &self,
        assignments: &Assignments,
    ) -> Vec<(String, String)> {
        let failed = self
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
        down.chain(failed).collect()
    }

    /// Runs `work` on a thread in a task's network namespace.
    pub async fn run_in_sandbox<T: Send + 'static>(
        &self,
        task_id: &str,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, NetworksError> {
        Ok(self.shared.net.run_in_sandbox(task_id, work).await?)
    }

    /// Repairs periodically until `shutdown` is canceled. A check in progress runs to completion.
    pub(super) async fn repair_loop(&self, shutdown: &CancellationToken) {
        tokio::join!(
            self.repair_networks_loop(shutdown),
            self.supervise_helper_processes(shutdown)
        );
    }

    async fn repair_networks_loop(&self, shutdown: &CancellationToken) {
        while !shutdown.is_cancelled() {
            self.record_repairs(self.shared.net.repair_networks().await);
            for id in self.shared.net.sandbox_ids().await {
                self.record_repairs(self.shared.net.repair_sandbox(&id).await);
                shutdown.run_until_cancelled(sleep(SANDBOX_CHECK_DELAY)).await;
                if shutdown.is_cancelled() {
                    return;
                }
            }
            shutdown.run_until_cancelled(sleep(REPAIR_INTERVAL)).await;
        }
    }

    /// Restarts the DNS server and the WireGuard process as soon as they exit, because containers depend on them.
    async fn supervise_helper_processes(&self, shutdown: &CancellationToken) {
        self.repair_dns().await;
        loop {
            tokio::select! {
                () = shutdown.cancelled() => return,
                // The repair restarts and reconfigures the WireGuard process.
                () = self.shared.net.wait_tunnel_exit() => {
                    self.record_repairs(self.shared.net.repair_networks().await);
                }
                () = self.shared.resolver.wait_for_exit() => self.repair_dns().await,
                () = sleep(REPAIR_INTERVAL) => self.repair_dns().await,
            }
        }
    }

    async fn repair(&self) -> Vec<Repair> {
        self.repair_dns().await;
        let repairs = self.shared.net.repair().await;
        self.record_repairs(&repairs);
        repairs
    }

    fn record_repairs(&self, repairs: impl IntoIterator<Item = impl Borrow<Repair>>) {
        repairs.into_iter().for_each(|repair| self.shared.repairs.record(repair.borrow()));
    }
}
