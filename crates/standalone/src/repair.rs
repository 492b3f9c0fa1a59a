//! Repairs the network links and DNS server of running containers after changes by other processes or the kernel.

use std::time::Duration;

use swarm_engine::Phase;
use swarm_overlay_net::{NODE_LOCAL_PREFIX, Repair};

use crate::containers::Containers;
use crate::error::{ContainersError, Result};
use crate::host_config::{ContainerSettings, NetworkMode};

/// Interval between repair passes. Matches the interval for tasks.
const REPAIR_INTERVAL: Duration = Duration::from_secs(5);

impl Containers {
    /// Runs repair passes until the future is dropped.
    pub(crate) async fn run_repair_loop(&self) {
        loop {
            tokio::time::sleep(REPAIR_INTERVAL).await;
            if let Err(error) = self.repair_pass().await {
                tracing::warn!(%error, "failed to repair container networks");
            }
        }
    }

    async fn repair_pass(&self) -> Result<()> {
        let is_networked = |container: &swarm_engine::ContainerState| {
            container.phase == Phase::Running
                && ContainerSettings::from_container(container).network == NetworkMode::Private
        };
        let running: Vec<_> = self.list_standalone().into_iter().filter(is_networked).collect();
        if running.is_empty() {
            return Ok(());
        }
        let net = self.net().await?;
        // If the node also runs tasks, the agent already repairs all networks, so do it here only if it does not.
        if net.sandbox_ids().await.iter().all(|id| id.starts_with(NODE_LOCAL_PREFIX)) {
            net.repair_networks().await.into_iter().for_each(log_repair);
        }
        for container in &running {
            net.repair_sandbox(&Self::sandbox_id(&container.id))
                .await
                .into_iter()
                .for_each(log_repair);
        }
        let check = self.resolver().await?.check_health().await.map_err(ContainersError::Dns)?;
        if check.restarted {
            tracing::warn!("DNS server for standalone containers exited; restarted it");
        }
        let needs_sockets = |id: &str| {
            let sandbox = Self::sandbox_id(id);
            check.needs_sockets.iter().any(|(key, _)| key.starts_with(&sandbox))
        };
        for container in running.iter().filter(|container| needs_sockets(&container.id)) {
            self.serve_dns(&container.id, &ContainerSettings::from_container(container)).await?;
        }
        Ok(())
    }
}

fn log_repair(repair: Repair) {
    let location = repair.resource;
    match repair.outcome {
        Ok(changes) => {
            tracing::warn!(%location, count = changes.len(), "repaired node networks")
        }
        Err(error) => tracing::warn!(%location, %error, "failed to repair node networks"),
    }
}
