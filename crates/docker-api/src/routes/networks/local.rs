//! Node-local networks, both user-defined and predefined.

use std::collections::BTreeMap;

use ipnet::{IpNet, Ipv6Net};
use swarm_api::object::Stored;
use swarm_api::time::from_nanos;
use swarm_api::{Annotations, IpamConfig, Meta, Network, NetworkSpec};
use swarm_docker_types::network::NetworkEndpoint;
use swarm_engine::Phase;
use swarm_sandbox::network::{Network as LocalNetwork, NetworkConfig, NetworkOptions};

use super::predefined;
use crate::api::Api;
use crate::routes::containers::mac_from_ip;
use crate::task_endpoint::mode_network;

/// Driver that Docker reports for config-only networks.
pub const CONFIG_DRIVER: &str = "null";

/// Returns all local networks.
pub fn all(api: &Api) -> Vec<Network> {
    let existing = api.containers().networks();
    let mut networks: Vec<Network> = predefined::all();
    // The record of the default bridge replaces its placeholder.
    networks.retain(|builtin| !existing.iter().any(|local| local.name == builtin.name()));
    networks.extend(existing.iter().map(to_api_network));
    networks
        .extend(api.containers().sandboxes().network_configs().iter().map(config_to_api_network));
    networks
}

/// Looks up a local network by name, ID or ID prefix.
pub fn find(api: &Api, reference: &str) -> Option<Network> {
    let existing = api.containers().sandboxes().network(reference).ok();
    let config = api.containers().sandboxes().network_config(reference).ok();
    let candidates = [
        existing.as_ref().map(to_api_network),
        config.as_ref().map(config_to_api_network),
        predefined::find(reference),
    ];
    // A name takes precedence over an ID prefix.
    candidates.into_iter().flatten().min_by_key(|network| network.name() != reference)
}

/// Removes a user-defined local network of either kind.
pub async fn remove(api: &Api, network: &Network) -> crate::error::Result<()> {
    if network.spec.as_ref().is_some_and(|spec| spec.driver == CONFIG_DRIVER) {
        return Ok(api.containers().sandboxes().remove_network_config(&network.id).await?);
    }
    api.containers().remove_network(&network.id).await?;
    Ok(())
}

/// Adds this node's subnets and options to a swarm-scoped network that is configured per node, if
/// tasks use it here.
pub fn with_instance(api: &Api, network: Network) -> Network {
    let Some(instance) = api.containers().sandboxes().instance(&network.id) else { return network };

    let mut local = to_api_network(&instance);
    let cluster_spec = network.spec.unwrap_or_default();
    if let Some(spec) = &mut local.spec {
        spec.annotations = cluster_spec.annotations;
        spec.attachable = cluster_spec.attachable;
    }
    Network { id: network.id, meta: network.meta, ..local }
}

fn to_api_network(local: &LocalNetwork) -> Network {
    let options = NetworkOptions {
        name: local.name.clone(),
        driver: local.driver().to_owned(),
        extra_subnets: local.extra_subnets.clone(),
        subnet: Some(local.subnet),
        gateway: Some(local.gateway),
        range: local.range,
        reserved: Vec::new(),
        has_ipv6: local.subnet6.is_some(),
        subnet6: local.subnet6,
        gateway6: local.gateway6,
        is_internal: local.is_internal,
        request: local.request.clone(),
    };
    describe(&local.id, local.created_at, to_spec(&options, local.driver()), &options)
}

fn config_to_api_network(NetworkConfig { id, created_at, options }: &NetworkConfig) -> Network {
    describe(id, *created_at, to_spec(options, CONFIG_DRIVER), options)
}

fn describe(id: &str, created_at: u64, spec: NetworkSpec, options: &NetworkOptions) -> Network {
    let created_at = from_nanos(i64::try_from(created_at).unwrap_or(i64::MAX));
    Network {
        id: id.to_owned(),
        meta: Some(Meta { created_at: Some(created_at), ..Meta::default() }),
        spec: Some(spec),
        subnet: text(options.subnet),
        gateway: text(options.gateway),
        extra_subnets: options.extra_subnets.iter().map(|extra| extra.subnet.to_string()).collect(),
        subnet6: text(options.subnet6),
        gateway6: text(options.gateway6),
        ..Network::default()
    }
}

/// Converts the options of a local network to a spec.
pub fn to_spec(options: &NetworkOptions, driver: &str) -> NetworkSpec {
    let request = options.request.clone();
    let ipv4 = options.subnet.map(|subnet| IpamConfig {
        subnet: subnet.to_string(),
        ip_range: text(options.range),
        gateway: text(options.gateway),
        reserved: request.reserved,
    });
    let extras = options.extra_subnets.iter().map(|extra| IpamConfig {
        subnet: extra.subnet.to_string(),
        ip_range: text(extra.range),
        gateway: text(extra.gateway),
        reserved: extra.reserved.iter().map(|(name, ip)| (name.clone(), ip.to_string())).collect(),
    });
    let ipv6 = options.subnet6.map(|subnet| IpamConfig {
        subnet: subnet.to_string(),
        gateway: text(options.gateway6),
        ..IpamConfig::default()
    });

    // A requested subnet is reported as it was written. Terraform would replace the network if the
    // subnet had a gateway that the request has not named.
    let mut ipam: Vec<IpamConfig> = ipv4.into_iter().chain(extras).chain(ipv6).collect();
    for (subnet, gateway) in request.subnets {
        let canonical = text(subnet.parse::<IpNet>().ok().map(|subnet| subnet.trunc()));
        match ipam.iter().position(|config| config.subnet == canonical || config.subnet == subnet) {
            Some(index) => ipam[index] = IpamConfig { subnet, gateway, ..ipam[index].clone() },
            None => ipam.push(IpamConfig { subnet, gateway, ..IpamConfig::default() }),
        }
    }

    if let Some(ipv6) = ipam.iter_mut().find(|config| config.subnet.parse::<Ipv6Net>().is_ok()) {
        ipv6.ip_range = request.range6;
    }

    NetworkSpec {
        annotations: Some(Annotations { name: options.name.clone(), labels: request.labels }),
        driver: driver.to_owned(),
        driver_opts: request.options,
        internal: options.is_internal,
        attachable: request.attachable,
        ingress: false,
        ipv6: options.has_ipv6,
        ipam,
        ipam_options: request.ipam_options,
        config_from: request.config_from,
    }
}

fn text(value: Option<impl ToString>) -> String {
    value.map(|value| value.to_string()).unwrap_or_default()
}

/// Returns the network's `Containers` entries for standalone containers and for tasks on a local
/// network, keyed by ID.
pub fn standalone_containers(api: &Api, network: &Network) -> BTreeMap<String, NetworkEndpoint> {
    let mut members = BTreeMap::new();
    let has_own_mac =
        api.containers().network(&network.id).ok().is_none_or(|local| local.has_own_macs());

    for (container, endpoint) in api.network_members(&network.id) {
        let Some(address) = endpoint.address else { continue };
        if !api.can_see(&container) {
            continue;
        }

        let mac_address = match endpoint.mac {
            Some(mac) => mac.map(|byte| format!("{byte:02x}")).join(":"),
            None if has_own_mac => mac_from_ip(address),
            None => String::new(),
        };
        let member = NetworkEndpoint {
            mac_address,
            ..NetworkEndpoint::new(network, container.name, &container.id, &address.to_string())
        };
        members.insert(container.id, member);
    }

    // Containers on the `host` and `none` networks have no endpoints.
    for container in api.visible_containers() {
        if container.phase == Phase::Running && mode_network(&container) == Some(network.name()) {
            let member = NetworkEndpoint {
                name: container.name,
                endpoint_id: container.id.clone(),
                ..Default::default()
            };
            members.insert(container.id, member);
        }
    }
    members
}
