//! Computes the assignments that are specific to a node, as a pure function of the view: its tasks
//! and their dependencies, its volumes and its networks. A new stream receives the full set; later
//! changes recompute only the affected scope. `cache` adds what many nodes share.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::id::{Id, IdBuf};
use swarm_api::{
    Assignment, Certificate, Config, ConfigAssignment, EndpointAssignment, Network,
    NetworkAssignment, NetworkNodesAssignment, NetworkPolicyAssignment, Node, RegistryAuth,
    RegistryAuthAssignment, Secret, SecretAssignment, Service, Task, TaskState, TunnelAssignment,
    Volume, VolumeAssignment, assignment,
};
use swarm_api::{CertificateAssignment, ChallengeAssignment, HttpServiceAssignment, HttpSettings};
use swarm_raft_store::View;

use super::{network_policy, volume};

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
    /// IDs of changed tasks that have no dependencies.
    pub(super) tasks: BTreeSet<IdBuf<Task>>,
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
                | AssignmentKey::RegistryAuth(_)
                | AssignmentKey::Network(_)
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
            }
    }
}

/// Returns the node's own assignments within `scope`, except for those of the HTTP proxy.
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

    if scope.all || scope.node_assignments {
        add_node_assignments(view, node, &node_networks(view, node), &mut assignments);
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
        if !task.is_terminal() && task.state() >= TaskState::Assigned {
            add_secrets_and_configs(view, task, assignments);
            add_registry_auth(view, task, assignments);
        }
        add_task(view, task, assignments);
    }

    add_volumes(view, node.id(), view.all::<Volume>().chain(view.pending_delete()), assignments);

    if let Some(floating) = crate::floating::assignment(view, node) {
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

/// Adds the registry credentials for the task's image.
fn add_registry_auth(
    view: &View,
    task: &Task,
    assignments: &mut BTreeMap<AssignmentKey, Assignment>,
) {
    let service = view.get::<Service>(task.service_id());
    let Some(service) = service.filter(|service| service.registry_auth.is_some()) else { return };
    let key = AssignmentKey::RegistryAuth(task.service_id().to_owned());
    assignments.entry(key).or_insert_with(|| {
        let item = RegistryAuthAssignment {
            service_id: task.service_id.clone(),
            auth: service.limited_registry_auth(),
        };
        to_assignment(assignment::Item::RegistryAuth(item))
    });
}

fn registry_auth<'a>(view: &'a View, task: &Task) -> Option<&'a RegistryAuth> {
    view.get::<Service>(task.service_id())?.registry_auth.as_ref()
}

/// Returns whether the task needs no secrets, configs or credentials, and uses only networks that
/// its node is already attached to.
pub(super) fn is_self_contained(view: &View, task: &Task) -> bool {
    let container = task.spec.as_ref().and_then(|s| s.container.as_ref());
    let mounts_files = container.is_some_and(|c| !c.secrets.is_empty() || !c.configs.is_empty());
    if mounts_files || registry_auth(view, task).is_some() {
        return false;
    }

    task.networks.iter().all(|network| {
        let node = view.node_of(task);
        node.is_some_and(|node| node.attachments.iter().any(|a| a.network_id == network.network_id))
    })
}

/// Adds only the secrets and configs that the task mounts.
fn add_secrets_and_configs(
    view: &View,
    task: &Task,
    assignments: &mut BTreeMap<AssignmentKey, Assignment>,
) {
    let Some(container) = task.spec.as_ref().and_then(|s| s.container.as_ref()) else { return };

    for id in container.secrets.iter().map(|r| r.secret_id()) {
        let key = AssignmentKey::Secret(id.to_owned());
        let Some(secret) = view.get::<Secret>(id) else { continue };
        assignments.entry(key).or_insert_with(|| {
            let spec = secret.spec.clone().unwrap_or_default();
            let is_template = !spec.template_driver.is_empty();
            to_assignment(assignment::Item::Secret(SecretAssignment {
                id: id.into(),
                data: spec.data,
                is_template,
            }))
        });
    }

    for id in container.configs.iter().map(|r| r.config_id()) {
        let key = AssignmentKey::Config(id.to_owned());
        let Some(config) = view.get::<Config>(id) else { continue };
        assignments.entry(key).or_insert_with(|| {
            let spec = config.spec.clone().unwrap_or_default();
            let is_template = !spec.template_driver.is_empty();
            to_assignment(assignment::Item::Config(ConfigAssignment {
                id: id.into(),
                data: spec.data,
                is_template,
            }))
        });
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
