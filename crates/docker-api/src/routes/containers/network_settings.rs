//! Container networks and ports. Task containers use the local agent's state, and standalone containers use their stored
//! settings.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::{Arc, OnceLock};

use swarm_api::{Network, PortConfig, TASK_LABEL, Task, port};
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

/// Snapshot of the node state needed to describe containers: tasks, networks, exposed image ports and pending restarts.
#[derive(Debug, Default)]
pub struct NetworkState {
    tasks: HashMap<String, Arc<Task>>,
    swarm_networks: HashMap<String, Network>,
    /// Node-local networks.
    local_networks: HashMap<String, LocalNetwork>,
    /// Instances of the networks that are configured per node, keyed by the ID of the swarm-scoped network.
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
        let images: BTreeSet<&String> = containers.iter().map(|c| &c.image_id).collect();
        let mut image_exposed_ports = HashMap::new();
        for id in images {
            // Skip images that were removed concurrently.
            if let Ok(image) = api.engine().images().get(id).await {
                image_exposed_ports
                    .insert(id.clone(), image.config.exposed_ports.into_keys().collect());
            }
        }
        let local_networks = api.containers().networks().into_iter();
        let is_restarting = |c: &&ContainerState| api.containers().is_restarting(c);
        let restarting = containers.iter().filter(is_restarting).map(|c| c.id.clone()).collect();
        let bridge_id = default_network_id();
        let task_endpoint =
            |c: &ContainerState| Some((c.id.clone(), api.task_endpoint(c, &bridge_id)?));
        let instance =
            |n: &Network| Some((n.id.clone(), api.containers().sandboxes().instance(&n.id)?));
        Self {
            instances: networks.iter().filter_map(instance).collect(),
            task_endpoints: containers.iter().filter_map(task_endpoint).collect(),
            tasks: tasks.into_iter().map(|task| (task.id.clone(), task)).collect(),
            swarm_networks: networks.into_iter().map(|n| (n.id.clone(), n)).collect(),
            local_networks: local_networks.map(|n| (n.id.clone(), n)).collect(),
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
        let Some(task) = self.task(container) else { return self.standalone_networks(container) };
        let endpoints = task.networks.iter().filter_map(|attachment| {
            let network = self.swarm_networks.get(&attachment.network_id)?;
            let address = attachment.address.parse::<Ipv4Addr>().ok();
            let instance = self.instances.get(&network.id);
            let mut subnets = network.subnets();
            subnets.extend(instance.zip(address).map(|(instance, ip)| instance.subnet_of(ip).0));
            let subnet = subnets.iter().find(|net| address.is_some_and(|ip| net.contains(&ip)));
            let endpoint = Endpoint::new(&network.id, &container.id)
                .with_ipv4(address, subnet.map(|subnet| subnet.prefix_len()))
                .with_ipv6(task_ipv6(task, network, address), ipv6_subnet(network))
                .with_own_mac(network.driver() != swarm_api::Driver::Ipvlan)
                .with_static_ip(address)
                .with_names(&attachment.aliases, &attachment.aliases);
            Some((network.spec_name().to_owned(), endpoint))
        });
        let bridge = self.local_networks.get(&default_network_id()).filter(|_| uses_bridge(task));
        let bridge = bridge.map(|network| {
            // As in Docker, a stopped container lists the network without an address.
            let config = self.task_endpoints.get(&container.id).cloned().unwrap_or_default();
            (network.name.clone(), local_endpoint(network, container, &config, &[]))
        });
        Networks(endpoints.chain(bridge).collect())
    }

    /// Returns the networks of a standalone container.
    fn standalone_networks(&self, container: &ContainerState) -> Networks {
        let endpoints = NetworkMembership::from_container(container).endpoints;
        // A running container loses its cluster networks when the node leaves the cluster.
        let is_listed = |config: &&EndpointConfig| {
            config.cluster.is_none()
                || config.address.is_some()
                || container.phase != Phase::Running
        };
        let endpoints = endpoints.iter().filter(is_listed).map(|config| {
            let names = config.dns_names(container);
            if let Some(network) = &config.cluster {
                return (
                    network.name.clone(),
                    cluster_endpoint(network, container, config, &names),
                );
            }
            let Some(network) = self.local_networks.get(&config.network) else {
                return (config.network.clone(), Endpoint::default().with_config(config));
            };
            let names = if network.is_default() { Vec::new() } else { names };
            (network.name.clone(), local_endpoint(network, container, config, &names))
        });
        Networks(endpoints.collect())
    }

    /// Returns the host ports that are bound for the container while it is running.
    fn port_bindings(&self, container: &ContainerState) -> Vec<PortBinding> {
        if container.phase != Phase::Running {
            return Vec::new();
        }
        if container.owner() == Owner::User {
            return ContainerSettings::from_container(container)
                .bound_ports
                .iter()
                .map(standalone_binding)
                .collect();
        }
        let status = self.task(container).and_then(|task| task.status.as_ref());
        status.map_or_else(Vec::new, |status| status.host_ports.iter().map(task_binding).collect())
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

    /// Returns `Ports` for a list entry, including unpublished ports. Empty unless the container is running.
    pub fn summary_ports(&self, container: &ContainerState) -> Vec<Port> {
        if container.phase != Phase::Running {
            return Vec::new();
        }
        let bindings = self.port_bindings(container);
        let bound_names: HashSet<String> = bindings.iter().map(PortBinding::port_key).collect();
        let is_unpublished = |name: &String| !bound_names.contains(name);
        let exposed = self.exposed_ports(container).into_iter().filter(is_unpublished);
        let exposed = exposed.filter_map(|name| {
            let (port, protocol) = name.split_once('/')?;
            let private_port = port.parse::<u16>().ok()?.into();
            Some(Port { private_port, protocol: protocol.to_owned(), ..Port::default() })
        });
        let published = bindings.into_iter().map(|port| Port {
            ip: port.host_ip,
            private_port: port.target,
            public_port: Some(port.published),
            protocol: port.protocol.to_owned(),
        });
        published.chain(exposed).collect()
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
    let derived = || Some(ipv6_subnet(network)?.derive_address(address?));
    config.and_then(|config| config.static_ipv6()).or_else(derived)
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
        .with_gateway(gateway.filter(|_| network.has_gateway()))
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
    let subnet6 = network.ipv6().filter(|_| config.address.is_some());
    let address6 = subnet6.and_then(|subnet6| Some(subnet6.derive_address(config.address?)));
    Endpoint::new(&network.id, &container.id)
        .with_ipv4(config.address, config.address.map(|_| network.subnet.prefix_len()))
        .with_ipv6(address6, subnet6)
        .with_gateway(config.address.map(|_| network.gateway))
        .with_config(config)
        .with_names(&config.aliases, names)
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
