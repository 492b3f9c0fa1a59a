//! Per-container settings that the engine does not interpret. They are stored in the engine's
//! container record.

use std::collections::{BTreeMap, HashSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use serde::{Deserialize, Serialize};
use serde_json::Value;
use swarm_dns::resolv_conf::DnsOverrides;
use swarm_engine::ContainerState;
pub use swarm_overlay_net::{
    HostPort, InterfaceName, InterfaceOptions, InterfaceSysctl, Protocol, is_valid_link_name,
};
pub use swarm_sandbox::PortRange;
use swarm_sandbox::network::Network;

use crate::cluster::ClusterNetwork;
use crate::restart::RestartPolicy;

/// Length of the short container ID, which is also a DNS name.
const SHORT_ID_LEN: usize = 12;

/// Host configuration and persistent runtime state of a standalone container.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ContainerSettings {
    pub restart: RestartPolicy,
    /// Whether the container and its anonymous volumes are removed when it exits.
    pub auto_remove: bool,
    /// Whether stdin is closed when a client attached to it disconnects.
    pub stdin_once: bool,
    pub network: NetworkMode,
    /// Network endpoints, used unless `network` selects another mode.
    pub endpoints: Vec<Endpoint>,
    pub ports: Vec<PortRange>,
    /// Whether all ports exposed by the container or its image are published.
    pub publish_all: bool,
    /// Ports exposed in addition to the image's ports.
    pub exposed: Vec<(u16, Protocol)>,
    pub dns: DnsOverrides,
    /// Extra hosts file entries: a hostname and its address or `host-gateway`.
    pub hosts: Vec<(String, String)>,
    /// Legacy links, as pairs of target container and alias. On the default network, the target is
    /// an ID.
    pub links: Vec<(String, String)>,
    /// Container to share a PID namespace with.
    pub pid: Option<String>,
    /// Whether the container runs a build step. Build steps are not resumed after a daemon restart.
    pub is_build_step: bool,
    /// Whether the container has a private user namespace and an isolated address, like the task of
    /// an operator.
    pub is_confined: bool,
    /// Original Docker API create request, returned unchanged on inspect.
    pub request: Value,
    /// Host ports bound while the container is running.
    pub bound_ports: Vec<HostPort>,
    /// Number of restarts since the last manual start.
    pub restart_count: u32,
    /// Whether the container was stopped manually.
    pub was_stopped: bool,
    /// Whether the container was started and its exit has not been handled yet.
    pub started: bool,
    /// Error from the last start attempt, if it failed.
    pub failure: Option<StartFailure>,
}

/// The part of [`ContainerSettings`] that describes network membership. Reading it does not depend
/// on the number of ports.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct NetworkMembership {
    pub network: NetworkMode,
    pub endpoints: Vec<Endpoint>,
    pub links: Vec<(String, String)>,
}

impl NetworkMembership {
    /// Returns the membership of a container, or the defaults for a task container.
    pub fn from_container(container: &ContainerState) -> Self {
        Self::deserialize(container.metadata()).unwrap_or_default()
    }
}

/// Details of a failed container start.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartFailure {
    /// Shell-style exit code: 127 if the command was not found, 126 if it is not executable.
    pub code: i32,
    pub message: String,
}

/// Network mode of a container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum NetworkMode {
    /// A private network namespace, connected to the container's endpoints.
    #[default]
    Private,
    Host,
    None,
    /// The network namespace of the container with this name or ID.
    Container(String),
}

/// A container's endpoint on a network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Endpoint {
    /// Network ID.
    pub network: String,
    /// DNS names in addition to the container name.
    pub aliases: Vec<String>,
    /// Links on this network, as pairs of target container and alias.
    pub links: Vec<(String, String)>,
    /// Static IPv4 address.
    pub static_ipv4: Option<Ipv4Addr>,
    /// Static IPv6 address.
    pub static_ipv6: Option<Ipv6Addr>,
    /// Additional addresses outside the network's subnets.
    pub link_local: Vec<IpAddr>,
    /// Static MAC address.
    pub mac: Option<[u8; 6]>,
    /// Interface name, gateway priority and sysctls.
    pub interface: InterfaceOptions,
    /// Driver options provided by the client.
    pub options: BTreeMap<String, String>,
    /// Address assigned while the container is running.
    pub address: Option<Ipv4Addr>,
    /// For a cluster network, its state at the last attach. In that case, `network` contains the
    /// network name.
    pub cluster: Option<ClusterNetwork>,
}

/// Parses a container port such as `80/tcp`.
pub fn parse_container_port(text: &str) -> Option<(u16, Protocol)> {
    let (number, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let all = [Protocol::Tcp, Protocol::Udp, Protocol::Sctp];
    let protocol = all.into_iter().find(|candidate| candidate.name() == protocol)?;
    Some((number.parse().ok()?, protocol))
}

impl ContainerSettings {
    /// Returns the settings of a container, or the defaults for a task container.
    pub fn from_container(container: &ContainerState) -> Self {
        Self::from_value(container.metadata())
    }

    /// Returns [`ContainerSettings::request`] without copying the settings.
    pub fn stored_request(container: &ContainerState) -> &Value {
        &container.metadata()["request"]
    }

    /// Deserializes stored settings, falling back to the defaults if they are missing or invalid.
    fn from_value(value: &Value) -> Self {
        Self::deserialize(value).unwrap_or_default()
    }

    /// Serializes the settings for storage in the engine.
    pub fn to_value(&self) -> Value {
        // Serializing strings and numbers cannot fail.
        serde_json::to_value(self).unwrap_or_default()
    }

    /// Clears the state that is valid only while the container is running.
    pub fn clear_runtime_state(&mut self) {
        self.started = false;
        self.bound_ports.clear();
        for endpoint in &mut self.endpoints {
            endpoint.address = None;
        }
    }
}

impl Endpoint {
    /// Returns the names under which `container` is resolvable on a user-defined network.
    pub fn dns_names(&self, container: &ContainerState) -> Vec<String> {
        let short_id = container.id.get(..SHORT_ID_LEN).unwrap_or_default().to_owned();
        let names = std::iter::once(&container.name).chain(&self.aliases);
        let names = names.chain([&short_id, &container.plan().hostname]);
        let mut seen = HashSet::new();
        names.filter(|name| seen.insert(*name)).cloned().collect()
    }

    /// Returns the IPv6 address of a running container: its static address, or the address derived
    /// from its IPv4 address.
    pub fn ipv6_address(&self, network: &Network) -> Option<Ipv6Addr> {
        let derived = network.ipv6()?.derive_address(self.address?);
        Some(self.static_ipv6.unwrap_or(derived))
    }

    /// Returns the IPv4 and IPv6 addresses of a running container.
    pub fn addresses(&self, network: &Network) -> Vec<IpAddr> {
        let ipv6 = self.ipv6_address(network).map(IpAddr::V6);
        self.address.map(IpAddr::V4).into_iter().chain(ipv6).collect()
    }

    /// Returns whether the endpoint names the local `network`, by its ID or by its name.
    pub(crate) fn refers_to(&self, network: &Network) -> bool {
        self.network == network.id || self.network == network.name
    }

    /// Returns whether the endpoint is on `network`: the ID of a local network, or the name or ID
    /// of a cluster network.
    pub fn matches_network(&self, network: &str) -> bool {
        self.network == network
            || self.cluster.as_ref().is_some_and(|cluster| cluster.id == network)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_round_trip_through_json() {
        let endpoint = Endpoint { network: "n".into(), ..Endpoint::default() };
        let settings = ContainerSettings {
            restart: RestartPolicy::OnFailure(3),
            endpoints: vec![endpoint],
            ..ContainerSettings::default()
        };
        assert_eq!(ContainerSettings::from_value(&settings.to_value()), settings);
        assert_eq!(ContainerSettings::from_value(&Value::Null), ContainerSettings::default());
    }
}
