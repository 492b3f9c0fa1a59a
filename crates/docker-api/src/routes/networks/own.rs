//! The networks of this node alone: those that its users have made, and those that every node has.

use std::net::IpAddr;

use serde_json::{Map, Value, json};
use swarm_api::object::Stored;
use swarm_api::time::from_nanos;
use swarm_api::{Annotations, IpamConfig, Meta, Network, NetworkSpec};
use swarm_containers::network::Network as OwnNetwork;

use super::built_in;
use crate::api::Api;
use crate::routes::containers::mac;

/// All of them.
pub fn all(api: &Api) -> Vec<Network> {
    let made = api.containers().networks();
    let mut all: Vec<Network> = built_in::all();
    // The default network is made when it is needed first.
    all.retain(|built_in| !made.iter().any(|own| own.name == built_in.name()));
    all.extend(made.iter().map(network));
    all
}

/// The one that is meant, by its name, its id, or how that begins.
pub fn find(api: &Api, reference: &str) -> Option<Network> {
    let made = api.containers().network(reference).ok();
    made.as_ref().map(network).or_else(|| built_in::find(reference))
}

fn network(own: &OwnNetwork) -> Network {
    let texts = |key: &str| serde_json::from_value(own.asked[key].clone()).unwrap_or_default();
    let ipam = IpamConfig {
        subnet: own.subnet.to_string(),
        ip_range: own.range.map(|range| range.to_string()).unwrap_or_default(),
        gateway: String::new(),
        reserved: texts("Reserved"),
    };
    let spec = NetworkSpec {
        annotations: Some(Annotations { name: own.name.clone(), labels: texts("Labels") }),
        driver: "bridge".to_owned(),
        driver_opts: texts("Options"),
        internal: own.is_internal,
        attachable: own.asked["Attachable"] == true,
        ipv6: own.subnet6.is_some(),
        ipam: vec![ipam],
        ..NetworkSpec::default()
    };
    let created_at = from_nanos(i64::try_from(own.created_at).unwrap_or(i64::MAX));
    Network {
        id: own.id.clone(),
        meta: Some(Meta { created_at: Some(created_at), ..Meta::default() }),
        spec: Some(spec),
        subnet: own.subnet.to_string(),
        gateway: own.gateway.to_string(),
        subnet6: own.subnet6.map(|subnet| subnet.to_string()).unwrap_or_default(),
        ..Network::default()
    }
}

/// `Containers` of a network: those of users that are in it now, by their ids.
pub fn members(api: &Api, network: &Network) -> Map<String, Value> {
    let (subnets, six) = (network.subnets(), network.six());
    let mut shown = Map::new();
    for (container, endpoint) in api.containers().members(&network.id) {
        let Some(address) = endpoint.address.filter(|_| api.can_see(&container)) else { continue };
        let subnet = subnets.iter().find(|subnet| subnet.contains(&address));
        let prefix = subnet.map_or(32, |subnet| subnet.prefix_len());
        let six = six.map(|subnet| {
            let address = swarm_api::subnet::six(subnet, address);
            format!("{}/{}", IpAddr::V6(address), subnet.prefix_len())
        });
        let member = json!({
            "Name": container.name,
            "EndpointID": container.id,
            "MacAddress": mac(address),
            "IPv4Address": format!("{address}/{prefix}"),
            "IPv6Address": six.unwrap_or_default(),
        });
        shown.insert(container.id, member);
    }
    shown
}
