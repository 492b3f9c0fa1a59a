//! What goes from a host when its node leaves its cluster: containers of tasks, networks, and the cluster's state. Volumes
//! and images stay, as do the containers and networks of the host's own users.

use anyhow::Result;
use swarm_dns::supervisor::stop_server;
use swarm_overlay_net::{NODE_PREFIX, NodeNet};

use crate::host::{Host, TASK_DNS_DIR};
use crate::network;

/// Removes everything, after the membership has stopped. A step that fails does not keep the others from being taken; the
/// error tells of all that failed.
pub async fn clean_up(host: &Host, net: &NodeNet) -> Result<()> {
    host.attachments.detach_all().await;
    let failures = swarm_agent::remove_containers(&host.engine).await;
    let mut failures: Vec<String> = failures.iter().map(ToString::to_string).collect();
    let mut record = |context: &str, error: &dyn std::fmt::Display| {
        failures.push(format!("{context}: {error}"));
    };
    let is_cluster_owned = |id: &String| !id.starts_with(NODE_PREFIX);
    if let Err(error) = stop_server(&host.args.run_dir.join(TASK_DNS_DIR)).await {
        record("end the resolver of the containers", &error);
    }
    for sandbox in net.sandboxes().await.into_iter().filter(is_cluster_owned) {
        if let Err(error) = net.delete_sandbox(&sandbox).await {
            record("remove a sandbox", &error);
        }
    }
    if let Err(error) = net.set_ingress(Vec::new()).await {
        record("withdraw published ports", &error);
    }
    for network in net.list().await.into_iter().filter(is_cluster_owned) {
        if let Err(error) = net.remove(&network).await {
            record("remove a network", &error);
        }
    }
    if let Err(error) = net.delete_keys().await {
        record("forget the keys of encrypted networks", &error);
    }
    net.wait_deleted().await;
    if let Err(error) = network::reset_data_path(net).await {
        record("leave the data path", &error);
    }
    if let Err(error) = host.state.wipe() {
        record("remove the cluster state", &error);
    }
    anyhow::ensure!(failures.is_empty(), "the node left, but {}", failures.join("; "));
    Ok(())
}
