//! The networks and ports of containers: for those of tasks, what this node's agent knows, for others what is kept with them.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::net::Ipv4Addr;
use std::sync::Arc;

use serde_json::{Value, json};
use swarm_api::{Network, PortConfig, TASK_LABEL, Task, port};
use swarm_containers::cluster::ClusterNetwork;
use swarm_containers::network::Network as OwnNetwork;
use swarm_containers::settings::{Endpoint as OwnEndpoint, HostPort, Settings};
use swarm_docker_json::Doc;
use swarm_engine::{ContainerState, NetworkMode, Owner, Phase};

use super::endpoint::{Endpoint, Networks};
use super::port_filter::PortFilter;
use crate::api::{Api, Assigned};

/// Whether the container runs a task of the cluster.
pub fn is_task(container: &ContainerState) -> bool {
    container.task_labels().is_some_and(|labels| labels.contains_key(TASK_LABEL))
}

/// The tasks, networks and images of this node, by id.
#[derive(Debug, Default)]
pub struct Attached {
    tasks: HashMap<String, Arc<Task>>,
    networks: HashMap<String, Network>,
    /// Those that belong to no cluster.
    own_networks: HashMap<String, OwnNetwork>,
    /// What images expose, such as `80/tcp`.
    exposed: HashMap<String, Vec<String>>,
    /// Ids of containers that are about to be started again.
    restarting: BTreeSet<String>,
}

/// A port of the host that leads to a container.
struct Bound {
    host_ip: String,
    published: u32,
    target: u32,
    protocol: &'static str,
}

impl Attached {
    /// Of these containers.
    pub async fn of(api: &Api, containers: &[ContainerState]) -> Self {
        let Assigned { tasks, networks } = (api.facts().assigned)();
        let images: BTreeSet<&String> = containers.iter().map(|c| &c.image_id).collect();
        let mut exposed = HashMap::new();
        for id in images {
            // One that was removed meanwhile exposes nothing.
            if let Ok(image) = api.engine().images().get(id).await {
                exposed.insert(id.clone(), image.config.exposed_ports.into_keys().collect());
            }
        }
        let own_networks = api.containers().networks().into_iter();
        let is_restarting = |c: &&ContainerState| api.containers().is_restarting(c);
        let restarting = containers.iter().filter(is_restarting).map(|c| c.id.clone()).collect();
        Self {
            tasks: tasks.into_iter().map(|task| (task.id.clone(), task)).collect(),
            networks: networks.into_iter().map(|n| (n.id.clone(), n)).collect(),
            own_networks: own_networks.map(|n| (n.id.clone(), n)).collect(),
            exposed,
            restarting,
        }
    }

    /// Docker's word for the state of the container.
    pub fn state(&self, container: &ContainerState) -> &'static str {
        match container.phase {
            Phase::Running if container.is_paused => "paused",
            Phase::Exited(_) if self.restarting.contains(&container.id) => "restarting",
            _ => container.phase.word(),
        }
    }

    fn task(&self, container: &ContainerState) -> Option<&Task> {
        self.tasks.get(container.task_labels()?.get(TASK_LABEL)?).map(|task| &**task)
    }

    /// Returns the names and ids by which a filter selects the container's networks.
    pub fn network_names(&self, container: &ContainerState) -> Vec<String> {
        let networks = self.networks(container).0.into_iter();
        let names = networks.flat_map(|(name, endpoint)| [name, endpoint.network_id().to_owned()]);
        names.chain([mode(container).to_owned()]).collect()
    }

    /// `NetworkSettings.Networks`.
    pub fn networks(&self, container: &ContainerState) -> Networks {
        let shared = match container.spec().network {
            NetworkMode::Host => Some("host"),
            NetworkMode::None if container.owner() == Owner::Task => Some("none"),
            _ => None,
        };
        if let Some(name) = shared {
            return Networks(vec![(name.to_owned(), Endpoint::default())]);
        }
        let Some(task) = self.task(container) else { return self.own(container) };
        let attached = task.networks.iter().filter_map(|attachment| {
            let network = self.networks.get(&attachment.network_id)?;
            let address = attachment.address.parse::<Ipv4Addr>().ok();
            let subnets = network.subnets();
            let subnet = subnets.iter().find(|net| address.is_some_and(|at| net.contains(&at)));
            let endpoint = Endpoint::new(&network.id, &container.id)
                .at(address, subnet.map(|subnet| subnet.prefix_len()))
                .fixed(address)
                .known_as(&attachment.aliases, &attachment.aliases);
            Some((network.spec_name().to_owned(), endpoint))
        });
        Networks(attached.collect())
    }

    /// Those of a container of a user.
    fn own(&self, container: &ContainerState) -> Networks {
        let short = container.id.get(..12).unwrap_or_default();
        let settings = Settings::of(container);
        let attached = settings.endpoints.iter().map(|own| {
            let own_names = [container.name.clone(), short.to_owned()];
            let names: Vec<String> =
                own_names.into_iter().chain(own.aliases.iter().cloned()).collect();
            if let Some(network) = &own.cluster {
                return (network.name.clone(), in_cluster(network, container, own, &names));
            }
            let Some(network) = self.own_networks.get(&own.network) else {
                return (own.network.clone(), Endpoint::default().asked(own));
            };
            let names = if network.is_default() { Vec::new() } else { names };
            let gateway = own.address.map(|_| network.gateway);
            let endpoint = Endpoint::new(&network.id, &container.id)
                .at(own.address, own.address.map(|_| network.subnet.prefix_len()))
                .at6(network.address6(own), network.ipv6())
                .through(gateway)
                .asked(own)
                .known_as(&own.aliases, &names);
            (network.name.clone(), endpoint)
        });
        Networks(attached.collect())
    }

    /// The ports that this node holds for the container while it runs.
    fn ports(&self, container: &ContainerState) -> Vec<Bound> {
        if container.phase != Phase::Running {
            return Vec::new();
        }
        if container.owner() == Owner::User {
            return Settings::of(container).bound.iter().map(of_user).collect();
        }
        let status = self.task(container).and_then(|task| task.status.as_ref());
        status.map_or_else(Vec::new, |status| status.host_ports.iter().map(of_task).collect())
    }

    /// The ports that the container exposes, by itself or by its image.
    fn exposed(&self, container: &ContainerState) -> Vec<String> {
        let mut all = self.exposed.get(&container.image_id).cloned().unwrap_or_default();
        if container.owner() == Owner::User {
            let settings = Settings::of(container);
            let published = settings.ports.iter().map(|port| (port.target, port.protocol));
            let own = settings.exposed.iter().copied().chain(published);
            all.extend(own.map(|(port, protocol)| format!("{port}/{protocol}")));
            let mut seen = HashSet::new();
            all.retain(|name| seen.insert(name.clone()));
        }
        all
    }

    /// `Ports` of an element of the list: also those that nobody holds, while the container runs.
    pub fn port_list(&self, container: &ContainerState) -> Value {
        if container.phase != Phase::Running {
            return json!([]);
        }
        let held = self.ports(container);
        let held_names: HashSet<String> = held.iter().map(Bound::name).collect();
        let is_free = |name: &String| !held_names.contains(name);
        let exposed = self.exposed(container).into_iter().filter(is_free);
        let exposed = exposed.filter_map(|name| {
            let (port, kind) = name.split_once('/')?;
            Some(json!({"PrivatePort": port.parse::<u16>().ok()?, "Type": kind}))
        });
        let bound = |port: &Bound| {
            json!({
                "IP": port.host_ip,
                "PrivatePort": port.target,
                "PublicPort": port.published,
                "Type": port.protocol,
            })
        };
        held.iter().map(bound).chain(exposed).collect()
    }

    /// `NetworkSettings.Ports`: also those that are exposed and nobody holds.
    pub fn port_map(&self, container: &ContainerState) -> Value {
        let is_own = container.owner() == Owner::User;
        if is_own && container.phase != Phase::Running {
            return json!({});
        }
        let exposed = self.exposed(container);
        let mut map =
            exposed.iter().fold(Doc::default(), |doc, port| doc.set(port, Value::Null)).build();
        for port in self.ports(container) {
            let binding = json!({"HostIp": port.host_ip, "HostPort": port.published.to_string()});
            match &mut map[port.name()] {
                Value::Array(bindings) => bindings.push(binding),
                none => *none = json!([binding]),
            }
        }
        map
    }

    /// `Config.ExposedPorts`
    pub fn exposed_map(&self, container: &ContainerState) -> Value {
        self.exposed(container).into_iter().map(|name| (name, json!({}))).collect()
    }

    /// Whether the node holds one of the ports of `published`, or the container has one of `exposed`.
    pub fn has_port(
        &self,
        container: &ContainerState,
        published: &PortFilter,
        exposed: &PortFilter,
    ) -> bool {
        let held = self.ports(container);
        let mut names = held.iter().map(Bound::name).chain(self.exposed(container));
        held.iter().any(|port| published.has(port.published, port.protocol))
            || names.any(|name| exposed.has_name(&name))
    }
}

impl Bound {
    /// `80/tcp`
    fn name(&self) -> String {
        format!("{}/{}", self.target, self.protocol)
    }
}

/// A container of a user in a network of the cluster.
fn in_cluster(
    network: &ClusterNetwork,
    container: &ContainerState,
    own: &OwnEndpoint,
    names: &[String],
) -> Endpoint {
    let six = network.ipv6().filter(|_| own.address.is_some());
    let address6 = six.and_then(|six| Some(six.address_of(own.address?)));
    Endpoint::new(&network.id, &container.id)
        .at(own.address, own.address.map(|_| network.subnet.prefix_len()))
        .at6(address6, six)
        .through(own.address.map(|_| network.gateway))
        .asked(own)
        .known_as(&own.aliases, names)
}

fn of_task(port: &PortConfig) -> Bound {
    Bound {
        host_ip: if port.host_ip.is_empty() { "0.0.0.0".to_owned() } else { port.host_ip.clone() },
        published: port.published,
        target: port.target,
        protocol: port::protocol_name(port.protocol()),
    }
}

fn of_user(port: &HostPort) -> Bound {
    Bound {
        host_ip: port.host_ip.map_or_else(|| "0.0.0.0".to_owned(), |ip| ip.to_string()),
        published: port.published.into(),
        target: port.target.into(),
        protocol: port.protocol.name(),
    }
}

/// `HostConfig.NetworkMode` of a container whose client has not given one.
pub fn mode(container: &ContainerState) -> &'static str {
    match container.spec().network {
        NetworkMode::Host => "host",
        NetworkMode::None if container.owner() == Owner::Task => "none",
        _ if container.owner() == Owner::User => "bridge",
        _ => "default",
    }
}
