//! Requests and responses of the `/networks` endpoints.

mod members;
mod paths;
mod requests;
mod usage;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use swarm_api::Network;

pub use members::{Members, NetworkEndpoint, NetworkService, NetworkTask, Peer, containers, peers};
pub use paths::{FastPath, Mtu, NetworkPath, PathProbe, Tunnel};
pub use requests::{
    NetworkConnect, NetworkCreate, NetworkCreated, NetworkDisconnect, NetworksPruned,
};
pub use usage::{IpamStatus, NetworkStatus, SubnetStatus, cluster_addresses};

use crate::time::rfc3339_or_zero;

/// Driver option that Docker uses to report an overlay network's VXLAN IDs.
const VXLAN_IDS_OPTION: &str = "com.docker.network.driver.overlay.vxlanid_list";
/// IPAM option that Docker reports because a cluster uses fresh addresses before released ones.
const SERIAL_IPAM_OPTION: &str = "com.docker.network.ipam.serial";

/// A network, as listed and inspected.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NetworkInspect {
    pub name: String,
    pub id: String,
    /// Creation time in RFC 3339 format.
    pub created: String,
    pub scope: String,
    pub driver: String,
    #[serde(rename = "EnableIPv4")]
    pub enable_ipv4: bool,
    #[serde(rename = "EnableIPv6")]
    pub enable_ipv6: bool,
    #[serde(rename = "IPAM")]
    pub ipam: Ipam,
    pub internal: bool,
    pub attachable: bool,
    pub ingress: bool,
    pub config_from: ConfigReference,
    pub config_only: bool,
    /// The node's attached containers, keyed by ID. Lists do not include them.
    pub containers: Option<BTreeMap<String, NetworkEndpoint>>,
    pub encrypted: bool,
    #[serde(rename = "VNI", skip_serializing_if = "Option::is_none")]
    pub vni: Option<u32>,
    pub options: Option<BTreeMap<String, String>>,
    pub labels: BTreeMap<String, String>,
    /// Attached nodes. Set only by managers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peers: Option<Vec<Peer>>,
    /// Set only in the verbose response for an overlay network.
    #[serde(rename = "MTU", skip_serializing_if = "Option::is_none")]
    pub mtu: Option<Mtu>,
    /// Set only in the verbose response for an overlay network.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub paths: Option<Vec<NetworkPath>>,
    /// Attached services, keyed by name. Set only in the verbose response.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub services: Option<BTreeMap<String, NetworkService>>,
    /// Since API version 1.52. For a swarm-scoped network, only managers set it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<NetworkStatus>,
}

/// Reference to the network that provides the configuration.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ConfigReference {
    pub network: String,
}

/// IP address management settings of a network.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Ipam {
    pub driver: String,
    pub options: Option<BTreeMap<String, String>>,
    /// Null if the network driver does not allocate addresses.
    pub config: Option<Vec<IpamConfig>>,
}

/// A subnet of a network.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct IpamConfig {
    pub subnet: String,
    #[serde(rename = "IPRange", skip_serializing_if = "String::is_empty")]
    pub ip_range: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub gateway: String,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub auxiliary_addresses: BTreeMap<String, String>,
}

impl From<swarm_api::IpamConfig> for IpamConfig {
    fn from(config: swarm_api::IpamConfig) -> Self {
        let swarm_api::IpamConfig { subnet, ip_range, gateway, reserved } = config;
        Self { subnet, ip_range, gateway, auxiliary_addresses: reserved }
    }
}

impl From<&Network> for NetworkInspect {
    fn from(network: &Network) -> Self {
        let spec = network.spec.clone().unwrap_or_default();
        let annotations = spec.annotations.unwrap_or_default();

        // As in Docker, config-only networks share their driver with the `none` network.
        let is_config_only = spec.driver == "null" && annotations.name != "none";
        let has_ipam = is_config_only || !matches!(spec.driver.as_str(), "host" | "null");
        let config = has_ipam.then(|| reported_ipam_configs(network));

        let mut ipam_options = crate::non_empty(spec.ipam_options);
        if network.scope() == "swarm"
            && let Some(options) = &mut ipam_options
        {
            options.insert(SERIAL_IPAM_OPTION.to_owned(), "true".to_owned());
        }

        let vni = (network.vni != 0).then_some(network.vni);
        let mut options = spec.driver_opts;
        if let Some(vni) = vni {
            options.insert(VXLAN_IDS_OPTION.to_owned(), vni.to_string());
        }

        Self {
            name: annotations.name,
            id: network.id.clone(),
            created: rfc3339_or_zero(network.meta.as_ref().and_then(|m| m.created_at.as_ref())),
            scope: network.scope().to_owned(),
            driver: spec.driver,
            enable_ipv4: true,
            enable_ipv6: spec.ipv6,
            ipam: Ipam { driver: "default".to_owned(), options: ipam_options, config },
            config_from: ConfigReference { network: spec.config_from },
            config_only: is_config_only,
            internal: spec.internal,
            attachable: spec.attachable,
            ingress: spec.ingress,
            containers: (network.scope() == "local").then(BTreeMap::new),
            encrypted: network.scope() == "swarm" && network.is_encrypted(),
            vni,
            options: Some(options),
            labels: annotations.labels,
            ..Self::default()
        }
    }
}

impl NetworkInspect {
    /// Creates the response of `network inspect --verbose`, which includes the attached nodes and
    /// services.
    pub fn verbose(network: &Network, members: &Members<'_>) -> Self {
        let is_overlay = network.driver() == swarm_api::Driver::Overlay;
        Self {
            peers: Some(peers(network, members.nodes)),
            mtu: is_overlay.then(|| paths::mtu(network, members.nodes)),
            paths: is_overlay.then(|| paths::paths(network, members)),
            services: Some(members::services(network, members)),
            ..network.into()
        }
    }
}

/// Returns `IPAM.Config`. The spec of a node-local network has its requested subnets as they were
/// written, and those that the node has chosen.
fn reported_ipam_configs(network: &Network) -> Vec<IpamConfig> {
    match &network.spec {
        Some(spec) if network.scope() == "local" && !spec.ipam.is_empty() => {
            spec.ipam.iter().cloned().map(IpamConfig::from).collect()
        }
        _ => ipam_configs(network),
    }
}

/// Returns the IPAM config for each allocated subnet, including the requested options.
fn ipam_configs(network: &Network) -> Vec<IpamConfig> {
    let requested = network.spec.as_ref().map_or(&[][..], |spec| &spec.ipam);

    // Each subnet with its allocated gateway. Either is empty if it was not allocated.
    let mut subnets = vec![(network.subnet.as_str(), network.gateway.as_str())];
    subnets.extend(network.extra_subnets.iter().map(|subnet| (subnet.as_str(), "")));
    subnets.push((network.subnet6.as_str(), network.gateway6.as_str()));

    let mut configs = Vec::new();
    for (subnet, gateway) in subnets {
        if subnet.is_empty() {
            continue;
        }
        let request =
            requested.iter().find(|config| config.subnet == subnet).cloned().unwrap_or_default();
        configs.push(IpamConfig {
            subnet: subnet.to_owned(),
            ip_range: request.ip_range,
            gateway: if gateway.is_empty() { request.gateway } else { gateway.to_owned() },
            auxiliary_addresses: request.reserved,
        });
    }
    configs
}

#[cfg(test)]
mod tests {
    use swarm_api::{
        ContainerStatus, NetworkAttachment, Node, NodeAttachment, NodeDescription, Service, Task,
        TaskStatus, VirtualIp,
    };

    use super::*;

    #[test]
    fn verbose_lists_members_with_addresses() {
        let net = Network {
            id: "n1".into(),
            subnet: "10.0.1.0/24".into(),
            gateway: "10.0.1.1".into(),
            subnet6: "fd00::/64".into(),
            ..Network::default()
        };
        let attachment = NodeAttachment { network_id: "n1".into(), address: "10.0.1.9".into() };
        let description = NodeDescription { data_path_mtu: 1400, ..NodeDescription::default() };
        let node = Node {
            id: "a".into(),
            attachments: vec![attachment],
            description: Some(description),
            ..Node::default()
        };
        let mut service = Service { id: "s".into(), ..Service::default() };
        let vip = VirtualIp { network_id: "n1".into(), address: "10.0.1.254".into() };
        service.endpoint.get_or_insert_default().virtual_ips.push(vip);
        let unattached = Node { id: "b".into(), ..Node::default() };
        let actual = NetworkInspect::verbose(
            &net,
            &Members {
                nodes: &[node, unattached],
                services: &[service],
                tasks: &[],
                diagnoses: &[],
            },
        );
        let (typed, actual) = (actual.clone(), serde_json::to_value(actual).unwrap());
        assert_eq!(serde_json::from_value::<NetworkInspect>(actual.clone()).unwrap(), typed);
        assert_eq!(actual["Peers"].as_array().unwrap().len(), 1);
        assert_eq!(actual["Peers"][0]["Address6"], "fd00::a00:109");
        assert_eq!(
            actual["MTU"]["Calculation"],
            "underlay 1400 (a) - VXLAN in WireGuard 110 = 1290 -> overlay 1290"
        );
        assert_eq!(actual["Services"][""]["VIP"], "10.0.1.254");
        assert_eq!(actual["IPAM"]["Config"].as_array().unwrap().len(), 2);
    }

    #[test]
    fn container_addresses_include_prefix_length() {
        let net = Network {
            id: "n1".into(),
            subnet: "10.0.1.0/24".into(),
            extra_subnets: vec!["10.9.0.0/16".into()],
            ..Network::default()
        };
        let task = |container: &str, network: &str| Task {
            status: Some(TaskStatus {
                container: Some(ContainerStatus {
                    container_id: container.into(),
                    ..ContainerStatus::default()
                }),
                ..TaskStatus::default()
            }),
            networks: vec![NetworkAttachment {
                network_id: network.into(),
                address: "10.9.0.7".into(),
                ..NetworkAttachment::default()
            }],
            ..Task::default()
        };
        let actual = containers(&net, &[task("c1", "n1"), task("c2", "n2"), task("", "n1")]);
        let actual = serde_json::to_value(actual).unwrap();
        assert_eq!(actual.as_object().unwrap().len(), 1);
        assert_eq!(actual["c1"]["IPv4Address"], "10.9.0.7/16");
        assert_eq!(actual["c1"]["IPv6Address"], "");
    }
}
