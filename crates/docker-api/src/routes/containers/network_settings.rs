//! Container networks and ports. Task containers use the local agent's state, and standalone
//! containers use their stored settings.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::{Arc, OnceLock};

use swarm_api::network::port;
use swarm_api::{Network, PortConfig, TASK_LABEL, Task};
use swarm_docker_types::container::{self as docker, Port};
use swarm_engine::{ContainerState, NetworkMode, Owner, Phase};
use swarm_sandbox::network::{
    DEFAULT_NETWORK_NAME, Ipv6Subnet, Network as LocalNetwork, default_network_id,
};
use swarm_standalone::cluster::ClusterNetwork;
use swarm_standalone::host_config::{
    ContainerSettings, Endpoint as EndpointConfig, HostPort, NetworkMembership,
};

use super::endpoint::{Endpoint, Networks};
use super::links::LinkNames;
use super::port_filter::PortFilter;
use crate::api::{Api, NodeAssignments};
use crate::task_endpoint::mode_network;

/// Returns whether the container belongs to a swarm task.
pub fn is_task(container: &ContainerState) -> bool {
    container.task_labels().is_some_and(|labels| labels.contains_key(TASK_LABEL))
}

/// Snapshot of the node state needed to describe containers: tasks, networks, exposed image ports
/// and pending restarts.
#[derive(Debug, Default)]
pub struct NetworkState {
    tasks: HashMap<String, Arc<Task>>,
    swarm_networks: HashMap<String, Network>,
    /// Node-local networks.
    local_networks: HashMap<String, LocalNetwork>,
    /// Instances of the networks that are configured per node, keyed by the ID of the swarm-scoped
    /// network.
    instances: HashMap<String, LocalNetwork>,
    /// Endpoints of tasks on the `bridge` network, keyed by container ID.
    task_endpoints: HashMap<String, EndpointConfig>,
    /// Exposed ports, such as `80/tcp`, keyed by image ID.
    image_exposed_ports: HashMap<String, Vec<String>>,
    /// IDs of containers with a pending restart.
    restarting: BTreeSet<String>,
    /// Collected on first use, because only lists need them.
    link_names: OnceLock<LinkNames>,
}

/// A host port that is mapped to a container port.
struct PortBinding {
    host_ip: String,
    published: u32,
    target: u32,
    protocol: &'static str,
}

impl NetworkState {
    /// Collects the state needed to describe `containers`.
    pub async fn collect(api: &Api, containers: &[ContainerState]) -> Self {
        let NodeAssignments { tasks, networks } = (api.system_info().assignments)();

        let images: BTreeSet<&String> =
            containers.iter().map(|container| &container.image_id).collect();
        let mut image_exposed_ports = HashMap::new();
        for id in images {
            // Skip images that were removed concurrently.
            if let Ok(image) = api.engine().images().get(id).await {
                image_exposed_ports
                    .insert(id.clone(), image.config.exposed_ports.into_keys().collect());
            }
        }

        let local_networks = api.containers().networks();

        let bridge_id = default_network_id();
        let mut restarting = BTreeSet::new();
        let mut task_endpoints = HashMap::new();
        for container in containers {
            if api.containers().is_restarting(container) {
                restarting.insert(container.id.clone());
            }
            if let Some(endpoint) = api.task_endpoint(container, &bridge_id) {
                task_endpoints.insert(container.id.clone(), endpoint);
            }
        }

        let mut instances = HashMap::new();
        for network in &networks {
            if let Some(instance) = api.containers().sandboxes().instance(&network.id) {
                instances.insert(network.id.clone(), instance);
            }
        }

        Self {
            instances,
            task_endpoints,
            tasks: tasks.into_iter().map(|task| (task.id.clone(), task)).collect(),
            swarm_networks: networks
                .into_iter()
                .map(|network| (network.id.clone(), network))
                .collect(),
            local_networks: local_networks
                .into_iter()
                .map(|network| (network.id.clone(), network))
                .collect(),
            image_exposed_ports,
            restarting,
            link_names: OnceLock::new(),
        }
    }

    /// Returns the container's name, followed by the names of the links to it.
    pub fn names(&self, api: &Api, container: &ContainerState) -> Vec<String> {
        let links = self.link_names.get_or_init(|| LinkNames::collect(api)).get(container);
        std::iter::once(format!("/{}", container.name)).chain(links.iter().cloned()).collect()
    }

    /// Returns the Docker name of the container's state.
    pub fn container_state(&self, container: &ContainerState) -> &'static str {
        match container.phase {
            Phase::Running if container.is_paused => "paused",
            _ if self.restarting.contains(&container.id) => "restarting",
            _ => container.phase.as_str(),
        }
    }

    /// Returns the task of a task container.
    pub fn task(&self, container: &ContainerState) -> Option<&Task> {
        self.tasks.get(container.task_labels()?.get(TASK_LABEL)?).map(|task| &**task)
    }

    /// Returns the value of `NetworkSettings.Networks`.
    pub fn networks(&self, container: &ContainerState) -> Networks {
        if ContainerSettings::stored_request(container)["Config"]["NetworkDisabled"] == true {
            return Networks::default();
        }

        let networks = self.configured_networks(container);
        let is_new = container.owner() == Owner::User && container.phase == Phase::Created;
        if is_new { networks.into_unresolved() } else { networks }
    }

    fn configured_networks(&self, container: &ContainerState) -> Networks {
        if let Some(name) = mode_network(container) {
            return Networks(vec![(name.to_owned(), Endpoint::predefined(name, container))]);
        }

        match self.task(container) {
            Some(task) => self.task_networks(container, task),
            None => self.standalone_networks(container),
        }
    }

    /// Returns the networks of a task container.
    fn task_networks(&self, container: &ContainerState, task: &Task) -> Networks {
        let mut endpoints = Vec::new();
        for attachment in &task.networks {
            let Some(network) = self.swarm_networks.get(&attachment.network_id) else { continue };
            let address = attachment.address.parse::<Ipv4Addr>().ok();
            let endpoint = Endpoint::new(&network.id, &container.id)
                .with_ipv4(address, address.and_then(|address| self.prefix_len(network, address)))
                .with_ipv6(task_ipv6(task, network, address), ipv6_subnet(network))
                .with_own_mac(network.driver() != swarm_api::Driver::Ipvlan)
                .with_static_ip(address)
                .with_names(&attachment.aliases, &attachment.aliases);
            endpoints.push((network.spec_name().to_owned(), endpoint));
        }

        if uses_bridge(task)
            && let Some(bridge) = self.local_networks.get(&default_network_id())
        {
            // As in Docker, a stopped container lists the network without an address.
            let config = self.task_endpoints.get(&container.id).cloned().unwrap_or_default();
            endpoints.push((bridge.name.clone(), local_endpoint(bridge, container, &config, &[])));
        }

        Networks(endpoints)
    }

    /// Returns the prefix length of the subnet that contains `address`. If the network is
    /// configured per node, the subnet may be that of the local instance.
    fn prefix_len(&self, network: &Network, address: Ipv4Addr) -> Option<u8> {
        let mut subnets = network.subnets();
        if let Some(instance) = self.instances.get(&network.id) {
            let (subnet, _gateway) = instance.subnet_of(address);
            subnets.push(subnet);
        }

        let subnet = subnets.iter().find(|subnet| subnet.contains(&address))?;
        Some(subnet.prefix_len())
    }

    /// Returns the networks of a standalone container.
    fn standalone_networks(&self, container: &ContainerState) -> Networks {
        let mut endpoints = Vec::new();

        for config in &NetworkMembership::from_container(container).endpoints {
            let names = config.dns_names(container);

            if let Some(network) = &config.cluster {
                // A running container loses its cluster networks when the node leaves the cluster.
                if config.address.is_none() && container.phase == Phase::Running {
                    continue;
                }
                let endpoint = cluster_endpoint(network, container, config, &names);
                endpoints.push((network.name.clone(), endpoint));
            } else if let Some(network) = self.local_networks.get(&config.network) {
                let names = if network.is_default() { Vec::new() } else { names };
                let endpoint = local_endpoint(network, container, config, &names);
                endpoints.push((network.name.clone(), endpoint));
            } else {
                endpoints.push((config.network.clone(), Endpoint::default().with_config(config)));
            }
        }

        Networks(endpoints)
    }

    /// Returns the host ports that are bound for the container while it is running.
    fn port_bindings(&self, container: &ContainerState) -> Vec<PortBinding> {
        if container.phase != Phase::Running {
            return Vec::new();
        }
        if container.owner() == Owner::User {
            let settings = ContainerSettings::from_container(container);
            return settings.bound_ports.iter().map(standalone_binding).collect();
        }

        match self.task(container).and_then(|task| task.status.as_ref()) {
            Some(status) => status.host_ports.iter().map(task_binding).collect(),
            None => Vec::new(),
        }
    }

    /// Returns the ports exposed by the container or its image.
    pub fn exposed_ports(&self, container: &ContainerState) -> Vec<String> {
        let mut ports =
            self.image_exposed_ports.get(&container.image_id).cloned().unwrap_or_default();
        if container.owner() == Owner::User {
            let settings = ContainerSettings::from_container(container);
            let configured = settings.exposed.into_iter();
            ports.extend(configured.map(|(port, protocol)| format!("{port}/{protocol}")));

            let mut seen = HashSet::new();
            ports.retain(|name| seen.insert(name.clone()));
        }
        ports
    }

    /// Returns `Ports` for a list entry, including unpublished ports. Empty unless the container is
    /// running.
    pub fn summary_ports(&self, container: &ContainerState) -> Vec<Port> {
        if container.phase != Phase::Running {
            return Vec::new();
        }

        let bindings = self.port_bindings(container);
        let bound_names: HashSet<String> = bindings.iter().map(PortBinding::port_key).collect();

        let mut ports = Vec::new();
        for binding in bindings {
            ports.push(Port {
                ip: binding.host_ip,
                private_port: binding.target,
                public_port: Some(binding.published),
                protocol: binding.protocol.to_owned(),
            });
        }

        for name in self.exposed_ports(container) {
            if !bound_names.contains(&name)
                && let Some((port, protocol)) = name.split_once('/')
                && let Ok(port) = port.parse::<u16>()
            {
                ports.push(Port {
                    private_port: port.into(),
                    protocol: protocol.to_owned(),
                    ..Port::default()
                });
            }
        }
        ports
    }

    /// Returns `NetworkSettings.Ports`, including exposed ports that are not published.
    pub fn inspect_ports(
        &self,
        container: &ContainerState,
    ) -> BTreeMap<String, Option<Vec<docker::PortBinding>>> {
        let mut ports = BTreeMap::<_, Option<Vec<_>>>::new();
        if container.owner() == Owner::User && container.phase != Phase::Running {
            return ports;
        }

        ports.extend(self.exposed_ports(container).into_iter().map(|name| (name, None)));
        for port in self.port_bindings(container) {
            let bindings = ports.entry(port.port_key()).or_default().get_or_insert_default();
            let host_port = port.published.to_string();
            bindings.push(docker::PortBinding { host_ip: port.host_ip, host_port });
        }
        ports
    }

    /// Returns whether a bound host port matches `published` or a container port matches `exposed`.
    pub fn matches_port_filters(
        &self,
        container: &ContainerState,
        published: &PortFilter,
        exposed: &PortFilter,
    ) -> bool {
        let bindings = self.port_bindings(container);
        let mut names =
            bindings.iter().map(PortBinding::port_key).chain(self.exposed_ports(container));
        bindings.iter().any(|port| published.matches(port.published, port.protocol))
            || names.any(|name| exposed.matches_port_key(&name))
    }
}

impl PortBinding {
    /// Returns the container port and protocol, such as `80/tcp`.
    fn port_key(&self) -> String {
        format!("{}/{}", self.target, self.protocol)
    }
}

fn ipv6_subnet(network: &Network) -> Option<Ipv6Subnet> {
    Some(Ipv6Subnet { subnet: network.ipv6_subnet()?, gateway: network.gateway6.parse().ok()? })
}

/// Returns the task's static IPv6 address, or else the one derived from its IPv4 `address`.
fn task_ipv6(task: &Task, network: &Network, address: Option<Ipv4Addr>) -> Option<Ipv6Addr> {
    let config = task.spec.as_deref().and_then(|spec| spec.static_attachment(&network.id));
    match config.and_then(|config| config.static_ipv6()) {
        Some(static_address) => Some(static_address),
        None => Some(ipv6_subnet(network)?.derive_address(address?)),
    }
}

/// Returns whether a task requests the `bridge` network or was created without networks.
fn uses_bridge(task: &Task) -> bool {
    let requested = task.spec.as_ref().map_or(&[][..], |spec| &spec.networks);
    requested.iter().any(|network| network.target == DEFAULT_NETWORK_NAME)
        || (requested.is_empty() && task.networks.iter().all(|network| network.dynamic))
}

/// Returns the endpoint of a container in a node-local network.
fn local_endpoint(
    network: &LocalNetwork,
    container: &ContainerState,
    config: &EndpointConfig,
    names: &[String],
) -> Endpoint {
    let (subnet, gateway) = config.address.map(|address| network.subnet_of(address)).unzip();
    Endpoint::new(&network.id, &container.id)
        .with_ipv4(config.address, subnet.map(|subnet| subnet.prefix_len()))
        .with_own_mac(network.has_own_macs())
        .with_ipv6(config.ipv6_address(network), network.ipv6())
        .with_gateway(if network.has_gateway() { gateway } else { None })
        .with_config(config)
        .with_names(&config.aliases, names)
}

/// Returns the endpoint of a standalone container in a swarm-scoped network.
fn cluster_endpoint(
    network: &ClusterNetwork,
    container: &ContainerState,
    config: &EndpointConfig,
    names: &[String],
) -> Endpoint {
    let mut endpoint = Endpoint::new(&network.id, &container.id)
        .with_ipv4(config.address, config.address.map(|_| network.subnet.prefix_len()));

    if let Some(address) = config.address {
        let subnet6 = network.ipv6();
        let address6 = subnet6.map(|subnet6| subnet6.derive_address(address));
        endpoint = endpoint.with_ipv6(address6, subnet6).with_gateway(Some(network.gateway));
    }

    endpoint.with_config(config).with_names(&config.aliases, names)
}

fn task_binding(port: &PortConfig) -> PortBinding {
    PortBinding {
        host_ip: if port.host_ip.is_empty() { "0.0.0.0".to_owned() } else { port.host_ip.clone() },
        published: port.published,
        target: port.target,
        protocol: port::protocol_name(port.protocol()),
    }
}

fn standalone_binding(port: &HostPort) -> PortBinding {
    PortBinding {
        host_ip: port.host_ip.map_or_else(|| "0.0.0.0".to_owned(), |ip| ip.to_string()),
        published: port.published.into(),
        target: port.target.into(),
        protocol: port.protocol.name(),
    }
}

/// Returns `HostConfig.NetworkMode` for a container that was created without a network mode.
pub fn default_network_mode(container: &ContainerState) -> &'static str {
    match container.spec().network {
        NetworkMode::Host => "host",
        NetworkMode::None if container.owner() == Owner::Task => "none",
        _ if container.owner() == Owner::User => "bridge",
        _ => "default",
    }
}
