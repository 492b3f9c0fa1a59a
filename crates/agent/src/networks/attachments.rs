//! Network support for attached containers: waiting for a network and loading its records into their DNS server.

use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;

use swarm_api::NetworkAssignment;
use swarm_dns::ZoneChange;

use super::dns::zone::{NetworkRecords, ZoneUpdate};
use super::{LastApplied, Networks, NetworksError};
use crate::assignment::Assignments;

impl Networks {
    /// Waits until the network is up on this node and contains the attachment's address.
    pub(crate) async fn wait_ready(
        &self,
        id: &str,
        address: Ipv4Addr,
    ) -> Result<(), NetworksError> {
        // The attached containers' DNS server may not have this network's records yet.
        self.shared.reapply.notify_one();
        self.shared.ref_counts.wait_ready(&[(id.to_owned(), address)]).await
    }

    /// Syncs a network's records to the attached containers' DNS server while the network has attachments. Sends the
    /// full zone the first time and `update` afterward.
    pub(super) async fn sync_attachment_zone(
        &self,
        assignments: &Assignments,
        network: &Arc<NetworkAssignment>,
        update: &ZoneUpdate,
        last_applied: &mut LastApplied,
    ) {
        let (id, attachments) = (&network.id, &self.shared.attachments);
        if !attachments.uses_network(id) {
            return self.remove_attachment_zone(id, last_applied).await;
        }
        let Some(resolver) = attachments.resolver() else { return };
        let is_new = last_applied.attachment_zones.insert(id.clone());
        let result = match update {
            _ if is_new => {
                let (_, zone) = NetworkRecords::new(assignments, network, &self.shared.node_id);
                resolver.set_zone(id, zone).await
            }
            ZoneUpdate::Full(zone) => resolver.set_zone(id, zone.clone()).await,
            ZoneUpdate::Change(change) if *change == ZoneChange::default() => Ok(()),
            ZoneUpdate::Change(change) => resolver.update_zone(id, change.clone()).await,
        };
        match result {
            Ok(()) => attachments.set_dns_ready(id, true),
            Err(error) => {
                // Send the full zone on the next attempt.
                last_applied.attachment_zones.remove(id);
                log_update_error(id, &error);
            }
        }
    }

    /// Removes a network's records from the attached containers' DNS server.
    pub(super) async fn remove_attachment_zone(&self, id: &str, last_applied: &mut LastApplied) {
        let attachments = &self.shared.attachments;
        if !last_applied.attachment_zones.remove(id) {
            return;
        }
        attachments.set_dns_ready(id, false);
        if let Some(resolver) = attachments.resolver()
            && let Err(error) = resolver.remove_zone(id).await
        {
            log_update_error(id, &error);
        }
    }
}

fn log_update_error(network: &str, error: &io::Error) {
    tracing::warn!(network, %error, "failed to update DNS records for attached containers");
}

#[cfg(test)]
mod tests {
    use swarm_api::{Backend, EndpointAssignment};

    use super::*;
    use crate::networks::plan::tests::fixture;

    #[test]
    fn service_names_take_precedence_over_attachment_names() {
        let (mut assignments, network) = fixture();
        let backend = Backend {
            task_name: "db".into(),
            address: "10.0.1.9".into(),
            names: vec!["db".into(), "web".into(), "c0ffeec0ffee".into()],
            ready: true,
            ..Backend::default()
        };
        let (id, network_id) = (format!("n2/{}", network.id), network.id.clone());
        let backends = vec![backend];
        let endpoint = EndpointAssignment { network_id, backends, ..Default::default() };
        assignments.endpoints.insert(id, endpoint.into());
        let (_, zone) = NetworkRecords::new(&assignments, &Arc::new(network), "n1");
        let address = "10.0.1.9".parse().unwrap();
        for name in ["db", "c0ffeec0ffee"] {
            assert_eq!(zone.attached_claim(name).unwrap().addresses, [address], "{name}");
        }
        assert!(!zone.addresses("web").unwrap().contains(&address));
        assert_eq!(zone.reverse_lookup(address), Some("db"));
    }
}
