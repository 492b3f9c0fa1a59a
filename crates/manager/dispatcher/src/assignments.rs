//! Computes the assignments that are specific to a node, as a pure function of the view: its tasks
//! and their dependencies, its volumes and its networks. A new stream receives the full set; later
//! changes recompute only the affected scope. `cache` adds what many nodes share.

pub(crate) mod affected;
pub(crate) mod assignment_set;
pub(crate) mod cache;
pub(crate) mod certificates;
pub(crate) mod challenges;
pub(crate) mod drain;
pub(crate) mod endpoint;
pub(crate) mod feed;
pub(crate) mod floating;
pub(crate) mod http;
pub(crate) mod http_settings;
pub(crate) mod network_nodes;
pub mod network_policy;
pub(crate) mod pacing;
pub(crate) mod peer_list;
pub(crate) mod shared_item;
pub(crate) mod stream;
pub(crate) mod volume;

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::id::{Id, IdBuf};
use swarm_api::{
    Assignment, Certificate, Config, ConfigAssignment, EndpointAssignment, Network,
    NetworkAssignment, NetworkNodesAssignment, NetworkPolicyAssignment, Node,
    PortHandoverAssignment, RegistryAuthAssignment, Secret, SecretAssignment, Service, Task,
    TaskState, TunnelAssignment, Volume, VolumeAssignment, assignment,
};
use swarm_api::{CertificateAssignment, ChallengeAssignment, HttpServiceAssignment, HttpSettings};
use swarm_raft_store::View;

/// Identifies an assignment. Variants are in dependency order, so a task sorts after all of its
/// dependencies.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum AssignmentKey {
    /// Secret ID.
    Secret(IdBuf<Secret>),
    /// Config ID.
    Config(IdBuf<Config>),
    /// Registry credentials for a service's image, by service ID.
    RegistryAuth(IdBuf<Service>),
    /// Secrets shared by all encrypted networks.
    Tunnel,
    /// Precedes the endpoints and tasks, so that no withheld port is published.
    PortHandovers,
    /// Service ID. Precedes the endpoints, so that no address is routed before it is restricted.
    NetworkPolicy(IdBuf<Service>),
    /// Network ID.
    Network(IdBuf<Network>),
    /// The addresses of the nodes on a network, by network ID.
    NetworkNodes(IdBuf<Network>),
    /// Service ID and network ID.
    Endpoint(IdBuf<Service>, IdBuf<Network>),
    /// Routes and backends of the HTTP proxy, by service ID.
    HttpService(IdBuf<Service>),
    /// Certificate ID.
    Certificate(IdBuf<Certificate>),
    /// ACME challenge ID.
    Challenge(IdBuf<Certificate>),
    /// Starts the HTTP proxy, and therefore follows the rest of its configuration.
    HttpSettings,
    /// Follows the networks, which must be up before the node attracts traffic.
    Floating,
    /// Volume ID.
    Volume(IdBuf<Volume>),
    /// Task ID.
    Task(IdBuf<Task>),
}

impl AssignmentKey {
    pub(super) fn is_network(&self) -> bool {
        matches!(self, AssignmentKey::Network(_))
    }
}

/// The subset of a node's assignments that may have changed.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Scope {
    pub(super) all: bool,
    /// The node's tasks, secrets, configs, volumes, networks and tunnel secrets.
    pub(super) node_assignments: bool,
    /// Whether the node may have gained its first singleton or lost its last.
    pub(super) lease_changed: bool,
    /// IDs of changed tasks that use only networks to which the node is attached.
    pub(super) tasks: BTreeSet<IdBuf<Task>>,
    /// The secrets, configs and registry credentials of `tasks`.
    pub(super) dependencies: BTreeSet<AssignmentKey>,
    /// IDs of the services with changed endpoints or a changed network policy.
    pub(super) services: BTreeSet<IdBuf<Service>>,
    /// Whether the peer list or the nodes of a network may have changed.
    pub(super) peers: bool,
    /// All assignments of the HTTP proxy.
    pub(super) http: bool,
    /// IDs of changed certificates. A challenge has the ID of its certificate.
    pub(super) certificates: BTreeSet<IdBuf<Certificate>>,
}

impl Scope {
    pub(super) fn all() -> Scope {
        Scope { all: true, ..Scope::default() }
    }

    pub(super) fn is_empty(&self) -> bool {
        *self == Scope::default()
    }

    pub(super) fn merge(&mut self, other: Scope) {
        self.all |= other.all;
        self.node_assignments |= other.node_assignments;
        self.lease_changed |= other.lease_changed;
        self.tasks.extend(other.tasks);
        self.dependencies.extend(other.dependencies);
        self.services.extend(other.services);
        self.peers |= other.peers;
        self.http |= other.http;
        self.certificates.extend(other.certificates);
    }

    /// Returns whether the scope includes any endpoint, HTTP service or list of nodes.
    pub(super) fn covers_shared_items(&self) -> bool {
        self.all || self.peers || self.http || !self.services.is_empty()
    }

    pub(super) fn covers(&self, key: &AssignmentKey) -> bool {
        self.all
            || match key {
                AssignmentKey::Secret(_)
                | AssignmentKey::Config(_)
                | AssignmentKey::RegistryAuth(_) => {
                    self.node_assignments || self.dependencies.contains(key)
                }
                AssignmentKey::Network(_)
                | AssignmentKey::Volume(_)
                | AssignmentKey::Floating
                | AssignmentKey::Tunnel => self.node_assignments,
                AssignmentKey::Task(id) => self.node_assignments || self.tasks.contains(id),
                AssignmentKey::Endpoint(id, _) | AssignmentKey::NetworkPolicy(id) => {
                    self.services.contains(id)
                }
                AssignmentKey::NetworkNodes(_) => self.covers_shared_items(),
                AssignmentKey::HttpService(id) => self.http || self.services.contains(id),
                AssignmentKey::Certificate(id) | AssignmentKey::Challenge(id) => {
                    self.http || self.certificates.contains(id)
                }
                AssignmentKey::HttpSettings => self.http,
                // A change of the handovers widens the scope to all assignments.
                AssignmentKey::PortHandovers => false,
            }
    }
}

/// Returns the node's own assignments within `scope`, except for those of the HTTP proxy. The
/// port handovers are included in every scope, because the view may be ahead of it.
pub(super) fn assignments_in_scope(
    view: &View,
    node: &Node,
    scope: &Scope,
) -> BTreeMap<AssignmentKey, Assignment> {
    let node_id = node.id();
    let mut assignments = BTreeMap::new();
    let tasks = scope.tasks.iter().filter_map(|id| view.get::<Task>(id));
    for task in tasks.filter(|task| task.node_id() == Some(node_id)) {
        // The task may have been bound to a volume in a commit that the scope does not include yet.
        // It must not arrive before that volume, so its volumes are always added.
        let volumes = task.volumes.iter().filter_map(|bound| view.get::<Volume>(bound.volume_id()));
        add_volumes(view, node_id, volumes, &mut assignments);
        add_task(view, task, &mut assignments);
    }

    if let Some(cluster) = view.cluster().filter(|cluster| !cluster.port_handovers.is_empty()) {
        let handovers = cluster.port_handovers.clone();
        let item = assignment::Item::PortHandovers(PortHandoverAssignment { handovers });
        assignments.insert(AssignmentKey::PortHandovers, to_assignment(item));
    }

    if scope.all || scope.node_assignments {
        add_node_assignments(view, node, &node_networks(view, node), &mut assignments);
    }
    if scope.all || scope.node_assignments || !scope.dependencies.is_empty() {
        add_dependencies(view, node_id, scope, &mut assignments);
    }

    if scope.all {
        for service in view.all::<Service>() {
            add_network_policy(view, service.id(), &mut assignments);
        }
    } else {
        for id in &scope.services {
            add_network_policy(view, id, &mut assignments);
        }
    }

    assignments
}

/// Returns the networks that the node must set up: its own attachments, the networks of its live
/// tasks, and ingress.
pub(super) fn node_networks(view: &View, node: &Node) -> BTreeSet<IdBuf<Network>> {
    // Remove duplicates before copying the IDs, because hundreds of tasks share a few networks.
    let networks: BTreeSet<&Id<Network>> = network_ids(view, node).collect();
    networks.into_iter().map(Id::to_owned).collect()
}

/// Like [`node_networks`], but with duplicates. The tasks come last and are read lazily, so a search
/// for a network of the node rarely gets to them.
pub(super) fn network_ids<'a>(
    view: &'a View,
    node: &'a Node,
) -> impl Iterator<Item = &'a Id<Network>> {
    let ingress = view.ingress_network().map(Network::id);
    let attached = node.attachments.iter().map(|a| a.network_id());
    let live = view.tasks_by_node(node.id()).filter(|t| !t.is_terminal());
    let used = live.flat_map(|t| t.networks.iter().map(|a| a.network_id()));
    ingress.into_iter().chain(attached).chain(used)
}

fn add_node_assignments(
    view: &View,
    node: &Node,
    networks: &BTreeSet<IdBuf<Network>>,
    assignments: &mut BTreeMap<AssignmentKey, Assignment>,
) {
    for task in view.tasks_by_node(node.id()) {
        add_task(view, task, assignments);
    }

    add_volumes(view, node.id(), view.all::<Volume>().chain(view.pending_delete()), assignments);

    if let Some(floating) = crate::assignments::floating::assignment(view, node) {
        let item = assignment::Item::Floating(floating);
        assignments.insert(AssignmentKey::Floating, to_assignment(item));
    }

    if let Some(keys) = view.cluster().and_then(|c| c.keys.as_ref()) {
        let secrets = keys.tunnel_secrets.clone();
        assignments.insert(
            AssignmentKey::Tunnel,
            to_assignment(assignment::Item::Tunnel(TunnelAssignment { secrets })),
        );
    }

    for network in networks.iter().filter_map(|id| view.get_including_deleted::<Network>(id)) {
        let attachment = node.attachments.iter().find(|a| a.network_id == network.id);
        let item = assignment::Item::Network(NetworkAssignment {
            id: network.id.clone(),
            name: network.spec_name().to_owned(),
            spec: network.spec.clone(),
            vni: network.vni,
            subnet: network.subnet.clone(),
            gateway: network.gateway.clone(),
            extra_subnets: network.extra_subnets.clone(),
            subnet6: network.subnet6.clone(),
            gateway6: network.gateway6.clone(),
            node_address: attachment.map(|a| a.address.clone()).unwrap_or_default(),
        });
        assignments.insert(AssignmentKey::Network(network.id().to_owned()), to_assignment(item));
    }
}

fn add_task(view: &View, task: &Task, assignments: &mut BTreeMap<AssignmentKey, Assignment>) {
    if task.state() < TaskState::Assigned {
        return;
    }

    // The policy may have changed in a commit that the scope does not include yet, and the task
    // must not start under the previous one.
    let needs_network_policy = network_policy::is_needed_by(view, task);
    if needs_network_policy {
        add_network_policy(view, task.service_id(), assignments);
    }

    let item = assignment::Item::Task(Task { needs_network_policy, ..task.clone() });
    assignments.insert(AssignmentKey::Task(task.id().to_owned()), to_assignment(item));
}

fn add_network_policy(
    view: &View,
    service_id: &Id<Service>,
    assignments: &mut BTreeMap<AssignmentKey, Assignment>,
) {
    let key = AssignmentKey::NetworkPolicy(service_id.to_owned());
    if !assignments.contains_key(&key)
        && let Some(policy) = view.get::<Service>(service_id).and_then(network_policy::assignment)
    {
        assignments.insert(key, to_assignment(assignment::Item::NetworkPolicy(policy)));
    }
}

/// Adds those of `volumes` in which the node is involved.
fn add_volumes<'a>(
    view: &View,
    node_id: &Id<Node>,
    volumes: impl Iterator<Item = &'a Volume>,
    assignments: &mut BTreeMap<AssignmentKey, Assignment>,
) {
    for volume in volumes.filter(|volume| volume.involved_nodes().any(|id| id == node_id)) {
        let item = assignment::Item::Volume(Box::new(volume::assignment(view, volume, node_id)));
        assignments.insert(AssignmentKey::Volume(volume.id().to_owned()), to_assignment(item));
    }
}

/// Returns whether the task uses only networks that its node is already attached to.
pub(super) fn has_attached_node(view: &View, task: &Task) -> bool {
    task.networks.iter().all(|network| {
        let node = view.node_of(task);
        node.is_some_and(|node| node.attachments.iter().any(|a| a.network_id == network.network_id))
    })
}

/// Returns the keys of the secrets and configs that the task mounts, and of the registry credentials
/// for its image.
pub(super) fn dependencies(view: &View, task: &Task) -> Vec<AssignmentKey> {
    let mut keys = Vec::new();
    if let Some(container) = task.container() {
        let secrets = container.secrets.iter().map(|secret| secret.secret_id().to_owned());
        let configs = container.configs.iter().map(|config| config.config_id().to_owned());
        keys.extend(secrets.map(AssignmentKey::Secret));
        keys.extend(configs.map(AssignmentKey::Config));
    }

    let service = view.get::<Service>(task.service_id());
    if service.is_some_and(|service| service.registry_auth.is_some()) {
        keys.push(AssignmentKey::RegistryAuth(task.service_id().to_owned()));
    }
    keys
}

/// Adds the dependencies within `scope` that any live task of the node needs. All tasks are examined,
/// because a secret of a task that has stopped must remain while another one mounts it.
fn add_dependencies(
    view: &View,
    node_id: &Id<Node>,
    scope: &Scope,
    assignments: &mut BTreeMap<AssignmentKey, Assignment>,
) {
    let live = view.tasks_by_node(node_id).filter(|task| !task.is_terminal());
    for task in live.filter(|task| task.state() >= TaskState::Assigned) {
        for key in dependencies(view, task) {
            if scope.covers(&key)
                && !assignments.contains_key(&key)
                && let Some(item) = dependency_item(view, &key)
            {
                assignments.insert(key, to_assignment(item));
            }
        }
    }
}

/// Returns the item for a key from [`dependencies`], or `None` if its object does not exist.
fn dependency_item(view: &View, key: &AssignmentKey) -> Option<assignment::Item> {
    match key {
        AssignmentKey::Secret(id) => {
            let spec = view.get::<Secret>(id)?.spec.clone().unwrap_or_default();
            let is_template = !spec.template_driver.is_empty();
            let secret = SecretAssignment { id: id.to_string(), data: spec.data, is_template };
            Some(assignment::Item::Secret(secret))
        }
        AssignmentKey::Config(id) => {
            let spec = view.get::<Config>(id)?.spec.clone().unwrap_or_default();
            let is_template = !spec.template_driver.is_empty();
            let config = ConfigAssignment { id: id.to_string(), data: spec.data, is_template };
            Some(assignment::Item::Config(config))
        }
        AssignmentKey::RegistryAuth(id) => {
            let auth = view.get::<Service>(id)?.limited_registry_auth();
            let item = RegistryAuthAssignment { service_id: id.to_string(), auth };
            Some(assignment::Item::RegistryAuth(item))
        }
        _ => None,
    }
}

pub(super) fn to_assignment(item: assignment::Item) -> Assignment {
    Assignment { item: Some(item) }
}

/// Returns an assignment that contains only its key, for a removal.
pub(super) fn removal_assignment(key: &AssignmentKey) -> Assignment {
    use assignment::Item;
    to_assignment(match key.clone() {
        AssignmentKey::Secret(id) => {
            Item::Secret(SecretAssignment { id: id.into(), ..Default::default() })
        }
        AssignmentKey::Config(id) => {
            Item::Config(ConfigAssignment { id: id.into(), ..Default::default() })
        }
        AssignmentKey::RegistryAuth(service_id) => {
            Item::RegistryAuth(RegistryAuthAssignment { service_id: service_id.into(), auth: None })
        }
        AssignmentKey::NetworkPolicy(service_id) => Item::NetworkPolicy(NetworkPolicyAssignment {
            service_id: service_id.into(),
            ..Default::default()
        }),
        AssignmentKey::Floating => Item::Floating(Default::default()),
        AssignmentKey::PortHandovers => Item::PortHandovers(Default::default()),
        AssignmentKey::Tunnel => Item::Tunnel(TunnelAssignment::default()),
        AssignmentKey::Network(id) => {
            Item::Network(NetworkAssignment { id: id.into(), ..Default::default() })
        }
        AssignmentKey::NetworkNodes(id) => {
            Item::NetworkNodes(NetworkNodesAssignment { id: id.into(), ..Default::default() })
        }
        AssignmentKey::Endpoint(service_id, network_id) => Item::Endpoint(EndpointAssignment {
            id: format!("{service_id}/{network_id}"),
            service_id: service_id.into(),
            network_id: network_id.into(),
            ..Default::default()
        }),
        AssignmentKey::HttpService(service_id) => Item::HttpService(HttpServiceAssignment {
            service_id: service_id.into(),
            ..Default::default()
        }),
        AssignmentKey::Certificate(id) => {
            Item::Certificate(CertificateAssignment { id: id.into(), ..Default::default() })
        }
        AssignmentKey::Challenge(id) => {
            Item::Challenge(ChallengeAssignment { id: id.into(), ..Default::default() })
        }
        AssignmentKey::HttpSettings => Item::HttpSettings(HttpSettings::default()),
        AssignmentKey::Volume(id) => Item::Volume(Box::new(VolumeAssignment {
            volume: Some(Volume { id: id.into(), ..Default::default() }),
            repository: None,
        })),
        AssignmentKey::Task(id) => Item::Task(Task { id: id.into(), ..Default::default() }),
    })
}
