//! Computes a network's rules from its table and the node's published ports. Performs no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use super::policy_route::conntrack_zones;
use crate::link_options::Egress;
use crate::naming;
use crate::policy::PolicyRules;
use crate::record::{BoundPort, NetworkRecord};
use crate::rules::network::{Backends, BaseConfig, Frontend, NetworkRules};
use crate::table::{IngressPort, NODE_LOCAL_PREFIX, NetworkTable, Protocol, Vip};
use crate::{host_alias, uplink};

/// Node-wide inputs to a network's rules.
pub(crate) struct NodeRuleInputs<'a> {
    /// Ports published through the routing mesh.
    pub ingress_ports: &'a [IngressPort],
    /// Ports published on the host for individual containers.
    pub host_ports: Vec<&'a BoundPort>,
    /// Containers on the ingress network that may not initiate outbound connections.
    pub internal_containers: BTreeSet<Ipv4Addr>,
    pub policy: PolicyRules,
}

/// Builds the rules for a network.
pub(crate) fn ruleset(
    record: &NetworkRecord,
    table: &NetworkTable,
    node: NodeRuleInputs<'_>,
) -> NetworkRules {
    let uplink = if record.internal { None } else { Some(uplink::network_end(record.slot)) };

    // In a node-local network, the gateway address stands for the host.
    let is_node_local = record.id.starts_with(NODE_LOCAL_PREFIX);
    let gateway_dnat = if is_node_local && !record.internal {
        Some((record.gateway, uplink::host_end(record.slot)))
    } else {
        None
    };

    let base = BaseConfig {
        subnets: record.subnets().map(|subnet| subnet.trunc()).collect(),
        ipv6: record.ipv6,
        node_address: record.node_address,
        uplink,
        uplink6: record.has_ipv6_egress().then(|| uplink::network_end6(record.slot)),
        is_routed: record.uplink.egress == Egress::Routed,
        ingress_trunk: record.ingress.then(|| naming::vxlan(record.vni)),
        isolated_range: table.isolated_range,
        gateway_dnat,
        host_alias_source: record.has_host_alias.then(|| host_alias::source(record.slot)),
    };

    let mut services: BTreeMap<_, _> = table.vips.iter().map(vip_service).collect();
    if record.ingress {
        services.extend(ingress_services(table, node.ingress_ports, &services));
    }

    let network_ports = node.host_ports.into_iter().filter(|bound| bound.network_id == record.id);
    let host_ports = network_ports
        .map(|bound| ((bound.port.protocol, bound.inner), (bound.address, bound.port.target)))
        .collect();

    let internal_containers =
        if record.ingress { node.internal_containers } else { BTreeSet::new() };
    let zones = conntrack_zones(table);
    NetworkRules { base, services, host_ports, zones, internal_containers, policy: node.policy }
}

fn vip_service(vip: &Vip) -> (Frontend, Backends) {
    (
        Frontend::Vip(vip.address),
        Backends { addresses: vip.backends.clone(), port: None, balance: vip.balance },
    )
}

/// Maps each published port to the backends of its service's virtual IP.
fn ingress_services(
    table: &NetworkTable,
    ports: &[IngressPort],
    vips: &BTreeMap<Frontend, Backends>,
) -> Vec<(Frontend, Backends)> {
    let remote_addresses: BTreeSet<_> =
        table.endpoints.iter().map(|endpoint| endpoint.address).collect();

    let mut services = Vec::new();
    for (port, uplink_port) in assign_uplink_ports(ports) {
        let vip = vips.get(&Frontend::Vip(port.vip));
        let balance = vip.map(|vip| vip.balance).unwrap_or_default();
        let mut addresses = vip.map(|vip| vip.addresses.clone()).unwrap_or_default();
        if port.local {
            addresses.retain(|address| !remote_addresses.contains(address));
        }

        let backends = Backends { addresses, port: Some(port.target), balance };
        services.push((Frontend::Port(port.protocol, uplink_port), backends));
    }
    services
}

/// Assigns each published port an intermediate port on the ingress network's end of the uplink. The
/// uplink port equals the published port, unless the same number is also published on another host
/// address.
pub(crate) fn assign_uplink_ports(ports: &[IngressPort]) -> Vec<(&IngressPort, u16)> {
    let mut used: BTreeSet<(Protocol, u16)> =
        ports.iter().map(|port| (port.protocol, port.published)).collect();
    let mut seen = BTreeSet::new();
    let mut assigned = Vec::with_capacity(ports.len());

    for port in ports {
        let mut number = port.published;
        let is_first_use = seen.insert((port.protocol, port.published));
        if !is_first_use {
            // Take the highest number that is neither published nor assigned.
            let free = (1..=u16::MAX).rev().find(|free| !used.contains(&(port.protocol, *free)));
            number = free.unwrap_or(number);
            used.insert((port.protocol, number));
        }
        assigned.push((port, number));
    }
    assigned
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn same_port_on_two_addresses_gets_distinct_uplink_ports() {
        let port = |host_ip, published| IngressPort {
            protocol: Protocol::Tcp,
            published,
            target: 80,
            vip: "10.0.1.5".parse().unwrap(),
            host_ip,
            local: false,
            service: "web".to_owned(),
            clients: None,
            handover: None,
        };
        let host_ip = |last: u8| Some(ipnet::IpNet::V4(Ipv4Addr::new(192, 0, 2, last).into()));
        let ports = [port(host_ip(1), 80), port(host_ip(2), 80), port(None, u16::MAX)];
        let assigned: Vec<u16> =
            assign_uplink_ports(&ports).into_iter().map(|(_, assigned)| assigned).collect();
        assert_eq!(assigned, [80, u16::MAX - 1, u16::MAX]);
    }
}
