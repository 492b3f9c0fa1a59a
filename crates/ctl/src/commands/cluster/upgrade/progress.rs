//! Displays the state of an upgrade.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use swarm_api::{ClusterUpgrade, NodeRole, UpgradeState};
use swarm_rpc::{GetUpgradeRequest, GetUpgradeResponse, NodeVersion};

use crate::client::{Client, call};
use crate::output::{self, table};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A node waits up to five minutes for a new daemon to start, and then reinstalls the old one.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(600);
const WAITING: &str = "waiting";

/// Returns a text such as `Upgrade from 0.1.0 to 0.2.0`.
pub fn title(upgrade: &ClusterUpgrade) -> String {
    let kind = if upgrade.is_rollback { "Rollback" } else { "Upgrade" };
    format!("{kind} from {} to {}", upgrade.from_version, upgrade.to_version)
}

/// Prints each change of a node until the upgrade `id` has ended. Fails unless it has completed.
pub async fn follow(client: &Client, id: &str) -> Result<()> {
    // The daemon to which this client is connected restarts too.
    let client = &client.with_outage_timeout(OUTAGE_TIMEOUT);
    let mut printed = BTreeMap::new();

    loop {
        let status = call!(client, get_upgrade, GetUpgradeRequest {})
            .context("the progress is unknown: see 'swarmctl cluster upgrade status'")?;
        let Some(upgrade) = status.upgrade.filter(|upgrade| upgrade.id == id) else {
            bail!("another command has replaced this one: see 'swarmctl cluster upgrade status'");
        };

        for node in &status.nodes {
            let progress = node_progress(&upgrade, node);
            let previous = printed.insert(node.node_id.clone(), progress).unwrap_or(WAITING);
            if progress != previous && progress != WAITING {
                output::line(format_args!("{}: {progress}", node.name))?;
            }
        }

        match upgrade.state() {
            UpgradeState::Running => tokio::time::sleep(POLL_INTERVAL).await,
            UpgradeState::Failed => {
                bail!("the change to {} stopped: {}", upgrade.to_version, upgrade.error)
            }
            UpgradeState::Completed | UpgradeState::Finalized => return print_result(&upgrade),
        }
    }
}

fn print_result(upgrade: &ClusterUpgrade) -> Result<()> {
    output::line(format_args!("All nodes run {}.", upgrade.to_version))?;
    if !upgrade.is_rollback {
        output::line(
            "Run 'swarmctl cluster upgrade finalize' when you no longer need a rollback.",
        )?;
    }
    Ok(())
}

fn node_progress(upgrade: &ClusterUpgrade, node: &NodeVersion) -> &'static str {
    let install = upgrade.installs.iter().find(|install| install.node_id == node.node_id);
    match install {
        Some(install) if install.version == node.version => "verifying",
        Some(_) => "installing",
        None if !node.is_healthy => "unavailable",
        None if node.version == upgrade.to_version => "done",
        None => WAITING,
    }
}

/// Formats the output of `cluster upgrade status`.
pub fn format_status(status: &GetUpgradeResponse) -> String {
    let mut text = format!("Cluster version: {}\n", status.cluster_version);
    if let Some(upgrade) = &status.upgrade {
        let state = match upgrade.state() {
            UpgradeState::Running => "running",
            UpgradeState::Completed => "completed",
            UpgradeState::Failed => "failed",
            UpgradeState::Finalized => "finalized",
        };
        text += &format!("{}: {state}\nSnapshot: {}\n", title(upgrade), upgrade.snapshot);
        if !upgrade.error.is_empty() {
            text += &format!("Error: {}\n", upgrade.error);
        }
    }

    let mut rows = vec!["NODE\tROLE\tVERSION\tPROGRESS".to_owned()];
    for node in &status.nodes {
        let role = if node.role() == NodeRole::Manager { "manager" } else { "worker" };
        let progress = status.upgrade.as_ref().map_or("", |upgrade| node_progress(upgrade, node));
        rows.push(format!("{}\t{role}\t{}\t{progress}", node.name, node.version));
    }
    format!("{text}\n{}", table::align(&rows))
}
