//! What is kept with each container beside what the engine runs. The engine has it in its record.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use serde::{Deserialize, Serialize};
use serde_json::Value;
use swarm_dns::resolv_conf::DnsOverrides;
use swarm_engine::ContainerState;
pub use swarm_overlay_net::{HostPort, Protocol};

use crate::cluster::ClusterNetwork;
use crate::restart::RestartPolicy;

/// Of one container.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Settings {
    pub restart: RestartPolicy,
    /// Whether the container is removed after its end, with its anonymous volumes.
    pub auto_remove: bool,
    /// Whether its input ends when a client leaves who may write to it.
    pub stdin_once: bool,
    pub network: NetworkMode,
    /// The networks that it is in, unless `network` says something else.
    pub endpoints: Vec<Endpoint>,
    pub ports: Vec<PortRange>,
    /// Whether each port that it or its image exposes gets a port of the host.
    pub publish_all: bool,
    /// Ports that it exposes beside those of its image.
    pub exposed: Vec<(u16, Protocol)>,
    pub dns: DnsOverrides,
    /// Lines of its hosts file: a name, and its address or `host-gateway`.
    pub hosts: Vec<(String, String)>,
    /// Other containers that it knows by names of its own: the container, and the name.
    pub links: Vec<(String, String)>,
    /// The container whose processes it sees.
    pub pid: Option<String>,
    /// Whether it is a step of a build, which nobody goes on with after the daemon.
    pub is_build_step: bool,
    /// What the client of Docker's API asked for, to be shown as it was.
    pub request: Value,
    /// Ports of the host as they are bound while it runs.
    pub bound_ports: Vec<HostPort>,
    /// Restarts since somebody started it.
    pub restart_count: u32,
    /// Whether somebody has stopped it.
    pub was_stopped: bool,
    /// Whether it was started, and what follows the end of this run was not done yet.
    pub started: bool,
    /// Why it did not start when it was to last.
    pub failure: Option<StartFailure>,
}

/// Why a container has not started.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartFailure {
    /// As a shell has it: 127 if there is no such program, 126 if it cannot be run.
    pub code: i32,
    pub message: String,
}

/// Where a container's packets go.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum NetworkMode {
    /// To the networks that it is in.
    #[default]
    Private,
    Host,
    None,
    /// Wherever those of the container with this name or id go.
    Container(String),
}

/// A container in a network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Endpoint {
    /// Id of the network.
    pub network: String,
    /// Names that others find it by, beside its own.
    pub aliases: Vec<String>,
    /// Containers that it knows by names of its own there: the container, and the name.
    pub links: Vec<(String, String)>,
    /// The address that it is always to have.
    pub static_ipv4: Option<Ipv4Addr>,
    /// An IPv6 address that it is always to have.
    pub static_ipv6: Option<Ipv6Addr>,
    /// Addresses beside those of the network's subnets.
    pub link_local: Vec<IpAddr>,
    /// The hardware address that its link is always to have.
    pub mac: Option<[u8; 6]>,
    /// Options that mean something to whoever asked for them.
    pub options: BTreeMap<String, String>,
    /// The address that it has while it runs.
    pub address: Option<Ipv4Addr>,
    /// Of a network of the cluster: what it was when the container came into it last. `network` is its name then.
    pub cluster: Option<ClusterNetwork>,
}

/// A port of the container, and those of the host of which one leads there.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortRange {
    pub host_ip: Option<IpAddr>,
    /// The first and the last one. 0 stands for any.
    pub published: (u16, u16),
    pub target: u16,
    pub protocol: Protocol,
}

/// Reads a port of a container, such as `80/tcp`.
pub fn parse_port(text: &str) -> Option<(u16, Protocol)> {
    let (number, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let all = [Protocol::Tcp, Protocol::Udp, Protocol::Sctp];
    let protocol = all.into_iter().find(|candidate| candidate.name() == protocol)?;
    Some((number.parse().ok()?, protocol))
}

impl Settings {
    /// Those of a container; the defaults if it belongs to a task.
    pub fn from_container(container: &ContainerState) -> Self {
        Self::from_value(container.metadata())
    }

    /// What was not written here is as if nothing was asked for.
    fn from_value(value: &Value) -> Self {
        serde_json::from_value(value.clone()).unwrap_or_default()
    }

    /// As the engine keeps them.
    pub fn to_value(&self) -> Value {
        // Structs of texts and numbers always serialise.
        serde_json::to_value(self).unwrap_or_default()
    }

    /// Forgets what holds only while the container runs.
    pub fn clear_runtime_state(&mut self) {
        self.started = false;
        self.bound_ports.clear();
        self.endpoints.iter_mut().for_each(|endpoint| endpoint.address = None);
    }
}

impl Endpoint {
    /// Whether this is its network: the id of one of this node, the name or id of one of the cluster.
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
        let settings = Settings {
            restart: RestartPolicy::OnFailure(3),
            endpoints: vec![endpoint],
            ..Settings::default()
        };
        assert_eq!(Settings::from_value(&settings.to_value()), settings);
        assert_eq!(Settings::from_value(&Value::Null), Settings::default());
    }
}
