//! Removes task containers, cluster networks and cluster state when the node leaves a cluster. Volumes, images,
//! standalone containers and local networks are retained.

use anyhow::Result;
use swarm_overlay_net::{NODE_LOCAL_PREFIX, NodeNet};

use crate::host::Host;
use crate::network;

/// Cleans up after the membership has stopped. Continues after a failed step and returns an error that lists all failures.
pub async fn clean_up(host: &Host, net: &NodeNet) -> Result<()> {
    host.attachments.detach_all().await;
    let failures = swarm_agent::remove_containers(&host.engine).await;
    let mut failures: Vec<String> = failures.iter().map(ToString::to_string).collect();
    let mut record_failure = |context: &str, error: &dyn std::fmt::Display| {
        failures.push(format!("{context}: {error}"));
    };
    let proxy = host.network.http_proxy.process.clone();
    if let Err(error) = swarm_agent::http_proxy::stop(proxy).await {
        record_failure("failed to stop the HTTP proxy", &error);
    }
    if let Err(error) = swarm_agent::end_volume_operations(&host.engine).await {
        record_failure("failed to end volume operations", &error);
    }
    let is_cluster_owned = |id: &String| !id.starts_with(NODE_LOCAL_PREFIX);
    let sandboxes = &host.network.sandboxes;
    for sandbox in net.sandbox_ids().await.into_iter().filter(is_cluster_owned) {
        if let Err(error) = sandboxes.remove(&sandbox).await {
            record_failure("failed to remove a sandbox", &error);
        }
    }
    if let Err(error) = net.set_ingress(Vec::new()).await {
        record_failure("failed to unpublish ports", &error);
    }
    for network in net.network_ids().await.into_iter().filter(is_cluster_owned) {
        if let Err(error) = net.remove_network(&network).await {
            record_failure("failed to remove a network", &error);
        }
    }
    for network in sandboxes.dns().networks().await.into_iter().filter(is_cluster_owned) {
        if let Err(error) = sandboxes.dns().remove_zone(&network).await {
            record_failure("failed to remove the DNS records of a network", &error);
        }
    }
    if let Err(error) = sandboxes.release_unused().await {
        record_failure("failed to release the default network and the DNS server", &error);
    }
    if let Err(error) = net.delete_keys().await {
        record_failure("failed to delete the keys of encrypted networks", &error);
    }
    net.wait_for_deletions().await;
    if let Err(error) = network::reset_data_path(net).await {
        record_failure("failed to leave the data path", &error);
    }
    if let Err(error) = host.state_dir.wipe() {
        record_failure("failed to remove the cluster state", &error);
    }
    anyhow::ensure!(
        failures.is_empty(),
        "the node left the cluster, but cleanup failed: {}",
        failures.join("; ")
    );
    Ok(())
}
