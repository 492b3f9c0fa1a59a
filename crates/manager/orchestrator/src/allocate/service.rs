//! Allocation of service virtual IPs and published ports.

use swarm_api::id::{Id, IdBuf};
use swarm_api::{Endpoint, EndpointMode, Network, Service, VirtualIp, name};

use super::AllocationError;
use super::pool::IpPools;
use super::port::allocate_ports;
use crate::pass::Pass;
use crate::slot::ingress_network;

/// Reconciles the service's endpoint with its spec. On failure, partial allocations are kept and
/// the service's tasks remain pending.
pub(crate) fn allocate_service(
    pass: &mut Pass<'_>,
    pools: &mut Option<IpPools>,
    service_id: &Id<Service>,
) -> Result<(), AllocationError> {
    let Some(mut service) = pass.service(service_id).cloned() else { return Ok(()) };
    let spec = service.spec.as_ref().and_then(|s| s.endpoint.clone()).unwrap_or_default();
    // Ports and virtual IPs are independent, so an error in one is returned only at the end.
    let ports = allocate_ports(pass, &service, service.ports());

    let mut network_ids = match spec.mode() {
        EndpointMode::Vip => service_networks(pass, &service)?,
        EndpointMode::Dnsrr => Vec::new(),
    };
    // LAN traffic bypasses the load balancing rules, and a network that is configured per node has
    // no common subnet.
    network_ids.retain(|id| {
        pass.network(id).is_none_or(|n| !n.driver().is_lan() && !n.is_configured_per_node())
    });
    // Without a virtual IP, the service's name resolves to its static address.
    network_ids.retain(|id| service.task_spec().and_then(|t| t.static_attachment(id)).is_none());

    let mut endpoint = service.endpoint.take().unwrap_or_default();
    endpoint.virtual_ips.retain(|vip| network_ids.iter().any(|id| *id == vip.network_id()));
    let mut vip_error = None;
    for network_id in network_ids {
        if endpoint.virtual_ips.iter().any(|vip| vip.network_id() == network_id) {
            continue;
        }
        let pools = pools.get_or_insert_with(|| IpPools::new(pass));
        match pools.allocate_vip(pass, &network_id) {
            Ok(address) => {
                endpoint.virtual_ips.push(VirtualIp { network_id: network_id.into(), address })
            }
            Err(error) => vip_error = Some(error),
        }
    }

    let mut port_error = None;
    match ports {
        Ok(ports) => endpoint.ports = ports,
        Err(error) => port_error = Some(error),
    }
    service.endpoint = Some(Endpoint { spec: Some(spec), ..endpoint });
    pass.put_service(service);

    match port_error.or(vip_error) {
        Some(error) => Err(error),
        None => Ok(()),
    }
}

/// Returns the service's cluster networks, including the ingress network if it publishes ingress
/// ports. Fails if a network does not exist.
pub(crate) fn service_networks(
    pass: &Pass<'_>,
    service: &Service,
) -> Result<Vec<IdBuf<Network>>, AllocationError> {
    let mut networks: Vec<IdBuf<Network>> = Vec::new();
    let configs = service.networks();
    for config in configs.iter().filter(|c| !name::is_predefined_network(&c.target)) {
        let Some(network) = pass.network(config.network_id()) else {
            return Err(AllocationError::NetworkRemoved { network: config.target.clone() });
        };
        if networks.iter().all(|id| *id != network.id()) {
            networks.push(network.id().to_owned());
        }
    }

    if service.has_ingress_ports() {
        let network = ingress_network(pass).ok_or(AllocationError::IngressRemoved)?;
        networks.push(network.id().to_owned());
    }

    Ok(networks)
}
