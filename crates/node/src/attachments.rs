//! Connects standalone containers to cluster networks through the node's agent.

use std::net::Ipv4Addr;

use futures::future::BoxFuture;
use swarm_agent::attachments::{Allocation, AttachmentError, Attachments};
use swarm_api::id::Id;
use swarm_api::{ContainerAttachment as ProtoAttachment, NetworkAssignment};
use swarm_standalone::Containers;
use swarm_standalone::cluster::{AttachError, ClusterAttachment, ClusterNetwork, ClusterNetworks};
use tonic::Code;

/// Adapter that provides cluster networks to standalone containers.
pub struct ClusterAttachments(pub Attachments);

impl ClusterNetworks for ClusterAttachments {
    fn attach(
        &self,
        attachment: ClusterAttachment,
    ) -> BoxFuture<'static, Result<(ClusterNetwork, Ipv4Addr), AttachError>> {
        let attachments = self.0.clone();
        Box::pin(async move {
            let allocation =
                attachments.attach(to_proto(attachment)).await.map_err(to_attach_error)?;
            to_cluster_network(&allocation).ok_or_else(|| {
                AttachError::Rejected(format!("invalid address {}", allocation.address))
            })
        })
    }

    fn detach(&self, container: &str, network: Option<&str>) {
        self.0.detach(container, network.map(Id::new));
    }

    fn rename(&self, container: &str, name: &str) {
        self.0.rename(container, name);
    }

    fn is_cluster_member(&self) -> bool {
        self.0.is_member()
    }

    fn resume_attachments(&self, attachments: Vec<ClusterAttachment>) {
        self.0.restore(attachments.into_iter().map(to_proto).collect());
    }
}

fn to_proto(attachment: ClusterAttachment) -> ProtoAttachment {
    ProtoAttachment {
        container_id: attachment.container_id,
        network_id: attachment.network,
        address: attachment.address.map(|address| address.to_string()).unwrap_or_default(),
        name: attachment.container_name,
        aliases: attachment.aliases,
        ..ProtoAttachment::default()
    }
}

fn to_attach_error(error: AttachmentError) -> AttachError {
    match error {
        AttachmentError::NoCluster | AttachmentError::Rejected { code: Code::NotFound, .. } => {
            AttachError::NotFound
        }
        AttachmentError::Timeout => AttachError::Unavailable(error.to_string()),
        AttachmentError::Rejected { reason, .. } => AttachError::Rejected(reason),
    }
}

/// Converts an allocation to the standalone container's network and its address in that network.
fn to_cluster_network(allocation: &Allocation) -> Option<(ClusterNetwork, Ipv4Addr)> {
    let address: Ipv4Addr = allocation.address.parse().ok()?;
    let network: &NetworkAssignment = &allocation.network;

    let subnet = std::iter::once(&network.subnet)
        .chain(&network.extra_subnets)
        .filter_map(|text| text.parse::<ipnet::Ipv4Net>().ok())
        .find(|subnet| subnet.contains(&address))?;

    let cluster_network = ClusterNetwork {
        id: network.id.clone(),
        name: network.name.clone(),
        subnet,
        gateway: network.gateway.parse().ok()?,
        subnet6: network.subnet6.parse().ok(),
        gateway6: network.gateway6.parse().ok(),
        is_internal: network.spec.as_ref().is_some_and(|spec| spec.internal),
    };
    Some((cluster_network, address))
}

/// Disconnects containers from cluster networks when their attachments are revoked. Never returns.
pub async fn handle_revocations(attachments: Attachments, containers: Containers) {
    loop {
        for (attachment, reason) in attachments.wait_revoked().await {
            let ProtoAttachment { container_id, name, .. } = &attachment;
            let network_id = attachment.network_id();
            tracing::warn!(
                container = %name, network = %network_id, reason,
                "disconnecting container from cluster network"
            );

            if let Err(error) = containers.force_detach(container_id, network_id).await {
                tracing::warn!(container = %name, %error,
                    "failed to disconnect container from cluster network");
                // Release the attachment anyway; the container may already have been removed.
                attachments.detach(container_id, Some(network_id));
            }
        }
    }
}
