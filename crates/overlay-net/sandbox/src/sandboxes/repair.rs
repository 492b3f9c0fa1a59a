//! Repairs external changes to the node's networks and sandboxes, and restarts the helper
//! processes.

use std::collections::BTreeMap;
use std::time::Duration;

use swarm_overlay_net::{NodeNet, Repair};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::Sandboxes;

/// Interval between checks for namespaces that have changed, which are then compared with the
/// applied configuration.
const REPAIR_INTERVAL: Duration = Duration::from_secs(5);
/// Delay after each sandbox check, which limits the load on hosts with hundreds of containers.
const SANDBOX_CHECK_DELAY: Duration = Duration::from_millis(5);

impl Sandboxes {
    /// Repairs periodically until `shutdown` is canceled. A check in progress runs to completion.
    pub async fn run_repairs(self, shutdown: CancellationToken) {
        if shutdown.run_until_cancelled(self.inner.net_opened.notified()).await.is_none() {
            return;
        }

        let Ok(net) = self.net().await else { return };
        tokio::join!(self.repair_loop(net, &shutdown), self.supervise_helpers(net, &shutdown));
    }

    /// Runs a full repair immediately and returns the resources that needed it.
    pub async fn repair(&self) -> Vec<Repair> {
        let Some(net) = self.inner.net.get() else { return Vec::new() };
        self.repair_dns().await;
        let repairs = net.repair().await;
        self.record_repairs(&repairs);
        repairs
    }

    /// Returns the number of repairs by kind since the daemon started.
    pub fn repair_counts(&self) -> BTreeMap<String, u64> {
        self.inner.repairs.counts()
    }

    async fn repair_loop(&self, net: &NodeNet, shutdown: &CancellationToken) {
        while !shutdown.is_cancelled() {
            let due = net.due_repairs().await;
            self.record_repairs(&net.repair_due_networks(&due).await);

            for id in due.sandboxes {
                self.record_repairs(net.repair_sandbox(&id).await.as_slice());
                if shutdown.run_until_cancelled(sleep(SANDBOX_CHECK_DELAY)).await.is_none() {
                    return;
                }
            }

            shutdown.run_until_cancelled(sleep(REPAIR_INTERVAL)).await;
        }
    }

    /// Restarts the DNS server and the WireGuard process as soon as they exit, because containers
    /// depend on them.
    async fn supervise_helpers(&self, net: &NodeNet, shutdown: &CancellationToken) {
        self.repair_dns().await;
        loop {
            tokio::select! {
                () = shutdown.cancelled() => return,
                // The repair restarts and reconfigures the WireGuard process.
                () = net.wait_tunnel_exit() => self.record_repairs(&net.repair_networks().await),
                () = self.dns().wait_for_exit() => self.repair_dns().await,
                () = sleep(REPAIR_INTERVAL) => self.repair_dns().await,
            }
        }
    }

    fn record_repairs(&self, repairs: &[Repair]) {
        for repair in repairs {
            self.inner.repairs.record(repair);
        }
    }
}
