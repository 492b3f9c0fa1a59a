//! Removes task containers, cluster networks and cluster state when the node leaves a cluster.
//! Volumes, images, standalone containers and local networks are retained.

use std::collections::BTreeSet;
use std::fmt::Display;

use anyhow::Result;
use swarm_overlay_net::{NODE_LOCAL_PREFIX, NodeNet};

use crate::host::Host;
use crate::network;

/// Cleans up after the membership has stopped. Continues after a failed step and returns an error
/// that lists all failures.
pub async fn clean_up(host: &Host, net: &NodeNet) -> Result<()> {
    host.attachments.detach_all().await;
    host.stack_helper.retain_checkouts(BTreeSet::new()).await;

    let errors = swarm_agent::remove_containers(&host.engine).await;
    let mut failures = Failures(errors.iter().map(ToString::to_string).collect());

    let engine = host.engine.clone();
    let cleared = tokio::task::spawn_blocking(move || engine.log_archive().clear()).await;
    failures.record(
        "failed to remove the logs of tasks",
        cleared.map_err(std::io::Error::from).flatten(),
    );

    let released = swarm_overlay_net::floating::release_all().await;
    failures.record("failed to remove the floating addresses", released);

    let proxy = host.network.http_proxy.process.clone();
    failures.record("failed to stop the HTTP proxy", swarm_agent::http_proxy::stop(proxy).await);
    failures.record(
        "failed to end volume operations",
        swarm_agent::end_volume_operations(&host.engine).await,
    );

    let sandboxes = &host.network.sandboxes;
    for sandbox in cluster_owned(net.sandbox_ids().await) {
        failures.record("failed to remove a sandbox", sandboxes.remove(&sandbox).await);
    }
    failures.record("failed to unpublish ports", net.set_ingress(Vec::new()).await);
    failures.record("failed to remove policies", net.set_policies(Default::default()).await);
    let closed = net.set_proxy_ports(Default::default()).await;
    failures.record("failed to close the ports of the HTTP proxy", closed);

    for network in cluster_owned(net.network_ids().await) {
        failures.record("failed to remove a network", net.remove_network(&network).await);
    }
    for network in cluster_owned(sandboxes.dns().networks().await) {
        let removed = sandboxes.dns().remove_zone(&network).await;
        failures.record("failed to remove the DNS records of a network", removed);
    }

    let released = sandboxes.release_unused().await;
    failures.record("failed to release the default network and the DNS server", released);
    failures.record("failed to delete the keys of encrypted networks", net.delete_keys().await);

    net.wait_for_deletions().await;
    failures.record("failed to leave the data path", network::reset_data_path(net).await);
    failures.record("failed to remove the cluster state", host.state_dir.wipe());

    let Failures(failures) = failures;
    anyhow::ensure!(
        failures.is_empty(),
        "the node left the cluster, but cleanup failed: {}",
        failures.join("; ")
    );
    Ok(())
}

/// Messages of the steps that have failed.
struct Failures(Vec<String>);

impl Failures {
    fn record<T>(&mut self, context: &str, result: Result<T, impl Display>) {
        if let Err(error) = result {
            self.0.push(format!("{context}: {error}"));
        }
    }
}

/// Omits the IDs of the sandboxes and networks that exist without a cluster.
fn cluster_owned(ids: impl IntoIterator<Item = String>) -> impl Iterator<Item = String> {
    ids.into_iter().filter(|id| !id.starts_with(NODE_LOCAL_PREFIX))
}
