//! DNS for containers: the records of each network, and a resolver at 127.0.0.11 in each task's
//! sandbox.

pub(super) mod zone;

use std::io;
use std::net::SocketAddrV4;
use std::sync::Arc;

use swarm_api::id::Id;
use swarm_api::{DnsConfig, NetworkAssignment, Task};
use swarm_dns::ZoneChange;
use swarm_dns::protocol::WorkerSpec;
use swarm_dns::resolv_conf::DnsOverrides;
use swarm_proxy_protocol::Relay;
use swarm_sandbox::ResolverConfig;

use self::zone::ZoneUpdate;
use super::{LastApplied, NetworkAddress, Networks, NetworksError, SandboxSpec};
use crate::assignment::Assignments;

/// Returns the service's overrides of the host resolver configuration.
pub(crate) fn dns_overrides(dns: &DnsConfig) -> DnsOverrides {
    let DnsConfig { nameservers, search, options } = dns.clone();
    DnsOverrides { nameservers, search, options }
}

impl Networks {
    /// Sends a network's records to the DNS server: the full zone the first time, and incremental
    /// changes afterward.
    pub(super) async fn apply_dns_records(
        &self,
        assignments: &Assignments,
        network: &Arc<NetworkAssignment>,
        last_applied: &mut LastApplied,
    ) -> io::Result<()> {
        let id = network.id();
        let node_id = &self.shared.node_id;
        let update = match last_applied.dns_records.get_mut(id) {
            Some(records) => records.update(assignments, network, node_id),
            None => {
                let (records, zone) = zone::NetworkRecords::new(assignments, network, node_id);
                last_applied.dns_records.insert(id.to_owned(), records);
                ZoneUpdate::Full(zone)
            }
        };

        match update {
            ZoneUpdate::Full(zone) => self.sandboxes().dns().set_zone(id, zone).await,
            ZoneUpdate::Change(change) if change == ZoneChange::default() => Ok(()),
            ZoneUpdate::Change(change) => self.sandboxes().dns().update_zone(id, change).await,
        }
    }

    /// Relays published ports to the task using the PROXY protocol, which preserves client
    /// addresses. Each pair contains a target port and a published address.
    pub(super) async fn start_proxy_relays(
        &self,
        task_id: &Id<Task>,
        attachments: &[NetworkAddress],
        published: &[(u16, SocketAddrV4)],
    ) -> Result<(), NetworksError> {
        let ingress = self.shared.ingress_network_id.lock().clone();
        // After a restart, the ingress network may not be assigned yet. Nothing must be started
        // then, because the previous daemon's relays are still running.
        let attachment = attachments.iter().find(|(id, _)| Some(id) == ingress.as_ref());
        let Some((_, Some(address))) = attachment else { return Ok(()) };

        for (target, published) in published {
            let target = SocketAddrV4::new(*address, *target);
            let relay = WorkerSpec::Relay(Relay { target, published: *published });
            self.sandboxes().start_worker(task_id, relay).await?;
        }
        Ok(())
    }

    /// Builds the configuration of a task's resolver.
    pub(super) fn resolver_config(&self, spec: &SandboxSpec) -> ResolverConfig {
        let networks: Vec<_> = spec.attachments.iter().map(|(id, _)| id.clone()).collect();
        let internal_networks = self.shared.internal_network_ids.lock();
        let ingress = self.shared.ingress_network_id.lock();

        // The resolver forwards no queries upstream if the container has no external connectivity.
        // Attachment to the ingress network provides it only if there is no other network.
        let non_ingress: Vec<_> =
            networks.iter().filter(|id| Some(*id) != ingress.as_ref()).collect();
        let only_internal = if non_ingress.is_empty() {
            networks.is_empty()
        } else {
            non_ingress.iter().all(|id| internal_networks.contains(*id))
        };

        ResolverConfig {
            networks: networks.into_iter().map(String::from).collect(),
            stack: spec.stack.clone().unwrap_or_default(),
            overrides: dns_overrides(&spec.dns),
            internal: spec.bridge_address.is_none() && only_internal,
        }
    }
}
