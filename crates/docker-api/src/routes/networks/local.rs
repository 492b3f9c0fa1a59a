//! Node-local networks, both user-defined and predefined.

use std::collections::BTreeMap;

use swarm_api::object::Stored;
use swarm_api::time::from_nanos;
use swarm_api::{Annotations, IpamConfig, Meta, Network, NetworkSpec};
use swarm_docker_types::network::NetworkEndpoint;
use swarm_sandbox::network::Network as LocalNetwork;

use super::predefined;
use crate::api::Api;
use crate::routes::containers::mac_from_ip;

/// Returns all local networks.
pub fn all(api: &Api) -> Vec<Network> {
    let existing = api.containers().networks();
    let mut networks: Vec<Network> = predefined::all();
    // The default bridge is created on first use, and then replaces its placeholder.
    networks.retain(|builtin| !existing.iter().any(|local| local.name == builtin.name()));
    networks.extend(existing.iter().map(to_api_network));
    networks
}

/// Looks up a local network by name, ID or ID prefix.
pub fn find(api: &Api, reference: &str) -> Option<Network> {
    let existing = api.containers().network(reference).ok();
    existing.as_ref().map(to_api_network).or_else(|| predefined::find(reference))
}

fn to_api_network(local: &LocalNetwork) -> Network {
    let string_map =
        |key: &str| serde_json::from_value(local.request[key].clone()).unwrap_or_default();
    let ipam = IpamConfig {
        subnet: local.subnet.to_string(),
        ip_range: local.range.map(|range| range.to_string()).unwrap_or_default(),
        gateway: String::new(),
        reserved: string_map("Reserved"),
    };
    let spec = NetworkSpec {
        annotations: Some(Annotations { name: local.name.clone(), labels: string_map("Labels") }),
        driver: "bridge".to_owned(),
        driver_opts: string_map("Options"),
        internal: local.is_internal,
        attachable: local.request["Attachable"] == true,
        ipv6: local.subnet6.is_some(),
        ipam: vec![ipam],
        ..NetworkSpec::default()
    };
    let created_at = from_nanos(i64::try_from(local.created_at).unwrap_or(i64::MAX));
    Network {
        id: local.id.clone(),
        meta: Some(Meta { created_at: Some(created_at), ..Meta::default() }),
        spec: Some(spec),
        subnet: local.subnet.to_string(),
        gateway: local.gateway.to_string(),
        subnet6: local.subnet6.map(|subnet| subnet.to_string()).unwrap_or_default(),
        ..Network::default()
    }
}

/// Returns the network's `Containers` entries for standalone containers and for tasks on a local network, keyed by ID.
pub fn standalone_containers(api: &Api, network: &Network) -> BTreeMap<String, NetworkEndpoint> {
    let mut members = BTreeMap::new();
    for (container, endpoint) in api.network_members(&network.id) {
        let Some(address) = endpoint.address.filter(|_| api.can_see(&container)) else { continue };
        let member = NetworkEndpoint {
            mac_address: mac_from_ip(address),
            ..NetworkEndpoint::new(network, container.name, &container.id, &address.to_string())
        };
        members.insert(container.id, member);
    }
    members
}
