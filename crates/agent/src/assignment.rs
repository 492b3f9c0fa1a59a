//! The node's assignment set. A `COMPLETE` message replaces the set and an `INCREMENTAL` message
//! modifies it. This module does no I/O; secrets are held only in memory.
//!
//! Endpoints, HTTP services, peers and the nodes of networks grow with the cluster. A `COMPLETE`
//! message can therefore retain the ones that the node already has, and an update can be a [`patch`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use swarm_api::assignment::Item;
use swarm_api::assignment_change::Action;
use swarm_api::id::{Id, IdBuf};
use swarm_api::{
    AssignmentPatch, Config, EndpointAssignment, FloatingAssignment, Network, NetworkAssignment,
    NetworkNodesAssignment, NetworkPolicyAssignment, Node, NodeAddress, PeerAssignment,
    PortHandover, PortHandoverAssignment, RegistryAuth, Secret, Service, Task, Volume,
    VolumeAssignment,
};
use swarm_http_proxy::protocol::update::ConfigItems;
use swarm_rpc::AssignmentsMessage;
use swarm_rpc::assignments_message::Type;
use swarm_rpc::patch::{self, Patchable};
use zeroize::Zeroizing;

/// Secret or config payload, zeroized when the last reference is dropped.
pub type Payload = Arc<Zeroizing<Vec<u8>>>;

/// Values by the ID of a `K`. They are shared between clones of the map, so updating one does not
/// copy the rest.
pub type ById<K, V> = BTreeMap<IdBuf<K>, Arc<V>>;

/// Endpoints by their key, which is not the ID of a stored object.
pub type Endpoints = BTreeMap<String, Arc<EndpointAssignment>>;

/// Error for a message that does not fit the node's assignments. The caller must discard them and
/// reopen the stream without known digests, which then starts with every item.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SyncError {
    #[error("assignments apply to version {applies_to}, this node has {current}")]
    VersionGap { applies_to: u64, current: u64 },
    /// A patch or a retained digest refers to a version that this node does not have.
    #[error("assignments refer to an item with digest {digest:016x}, which this node lacks")]
    UnknownDigest { digest: u64 },
}

/// All objects assigned to this node, by ID.
#[derive(Debug, Clone, Default)]
pub struct Assignments {
    /// ID of the session to which `version` refers, or `None` if no manager sent these assignments.
    pub session_id: Option<String>,
    /// Version of the last message applied.
    pub version: u64,
    /// Tasks to run or stop on this node.
    pub tasks: ById<Task, Task>,
    /// Networks used by the tasks, and the ingress network.
    pub networks: ById<Network, NetworkAssignment>,
    /// The nodes on the assigned networks, including this one.
    pub network_nodes: ById<Network, NetworkNodesAssignment>,
    /// Service endpoints on the assigned networks.
    pub endpoints: Endpoints,
    /// Network policies of all services that have one.
    pub network_policies: ById<Service, NetworkPolicyAssignment>,
    /// Other nodes in the cluster.
    pub peers: ById<Node, PeerAssignment>,
    /// Cluster-wide secrets for encrypted networks, by epoch.
    pub tunnel_secrets: BTreeMap<u64, Payload>,
    /// Secrets used by the tasks.
    pub secrets: BTreeMap<IdBuf<Secret>, Payload>,
    /// Configs used by the tasks.
    pub configs: BTreeMap<IdBuf<Config>, Payload>,
    /// Registry credentials for the tasks' images.
    pub registry_auths: ById<Service, RegistryAuth>,
    /// Managed volumes that involve this node.
    pub volumes: ById<Volume, VolumeAssignment>,
    /// Secrets that are templates, expanded per task.
    pub secret_templates: BTreeSet<IdBuf<Secret>>,
    /// Configs that are templates, expanded per task.
    pub config_templates: BTreeSet<IdBuf<Config>>,
    /// Configuration of the HTTP proxy, including private keys.
    pub http: ConfigItems,
    /// The cluster's floating addresses, if it has any.
    pub floating: Option<FloatingAssignment>,
    /// The services whose ports Docker publishes too.
    pub port_handovers: PortHandoverAssignment,
}

impl Assignments {
    /// Applies a message. Fails without changes if an incremental message does not follow the
    /// current version, and with partial changes if the message refers to an unknown digest.
    pub fn apply(&mut self, message: AssignmentsMessage) -> Result<(), SyncError> {
        match message.r#type() {
            Type::Complete => self.retain_only(&message.retained_digests)?,
            Type::Incremental if message.applies_to != self.version => {
                let applies_to = message.applies_to;
                return Err(SyncError::VersionGap { applies_to, current: self.version });
            }
            Type::Incremental => {}
        }

        for change in message.changes {
            let action = change.action();
            let Some(item) = change.assignment.and_then(|assignment| assignment.item) else {
                continue;
            };
            match (action, &change.patch) {
                (Action::Update, None) => self.insert(item),
                (Action::Update, Some(patch)) => self.insert(self.patched(item, patch)?),
                (Action::Remove, _) => self.remove(&item),
            }
        }

        self.version = message.results_in;
        Ok(())
    }

    /// Returns the digests of the items that a complete message can retain.
    pub fn digests(&self) -> Vec<u64> {
        let mut digests = Vec::new();
        digests.extend(self.network_nodes.values().map(|nodes| nodes.digest));
        digests.extend(self.endpoints.values().map(|endpoint| endpoint.digest));
        digests.extend(self.http.services.values().map(|service| service.digest));
        digests.extend(self.peers.values().map(|peer| peer.digest));
        digests
    }

    /// Removes all items except those with `digests`. Fails if one of these is missing.
    fn retain_only(&mut self, digests: &[u64]) -> Result<(), SyncError> {
        let retained: BTreeSet<u64> = digests.iter().copied().collect();
        let known: BTreeSet<u64> = self.digests().into_iter().collect();
        if let Some(&digest) = retained.difference(&known).next() {
            return Err(SyncError::UnknownDigest { digest });
        }

        let Self { session_id, network_nodes, endpoints, peers, http, .. } = std::mem::take(self);
        let http = ConfigItems { services: http.services, ..ConfigItems::default() };
        *self = Self { session_id, network_nodes, endpoints, peers, http, ..Self::default() };
        self.http.services.retain(|_, service| retained.contains(&service.digest));
        self.network_nodes.retain(|_, nodes| retained.contains(&nodes.digest));
        self.endpoints.retain(|_, endpoint| retained.contains(&endpoint.digest));
        self.peers.retain(|_, peer| retained.contains(&peer.digest));
        Ok(())
    }

    /// Completes an item that lists only its changed entries.
    fn patched(&self, partial: Item, patch: &AssignmentPatch) -> Result<Item, SyncError> {
        let item = match partial {
            Item::Endpoint(endpoint) => {
                apply_patch(self.endpoints.get(&endpoint.id), endpoint, patch).map(Item::Endpoint)
            }
            Item::HttpService(service) => {
                apply_patch(self.http.services.get(&service.service_id), service, patch)
                    .map(Item::HttpService)
            }
            Item::NetworkNodes(nodes) => {
                apply_patch(self.network_nodes.get(nodes.id()), nodes, patch)
                    .map(Item::NetworkNodes)
            }
            _ => None,
        };
        item.ok_or(SyncError::UnknownDigest { digest: patch.base_digest })
    }

    fn insert(&mut self, item: Item) {
        match item {
            Item::Task(task) => {
                self.tasks.insert(task.id().to_owned(), task.into());
            }
            Item::Secret(secret) => {
                set_template(&mut self.secret_templates, secret.id(), secret.is_template);
                self.secrets.insert(secret.id().to_owned(), zeroizing_payload(secret.data));
            }
            Item::Config(config) => {
                set_template(&mut self.config_templates, config.id(), config.is_template);
                self.configs.insert(config.id().to_owned(), zeroizing_payload(config.data));
            }
            Item::Network(network) => {
                self.networks.insert(network.id().to_owned(), network.into());
            }
            Item::NetworkNodes(nodes) => {
                self.network_nodes.insert(nodes.id().to_owned(), nodes.into());
            }
            Item::Endpoint(endpoint) => {
                self.endpoints.insert(endpoint.id.clone(), endpoint.into());
            }
            Item::NetworkPolicy(policy) => {
                self.network_policies.insert(IdBuf::new(&policy.service_id), policy.into());
            }
            Item::Peer(peer) => {
                self.peers.insert(peer.id().to_owned(), peer.into());
            }
            Item::RegistryAuth(entry) => {
                let service_id = entry.service_id().to_owned();
                self.registry_auths.insert(service_id, entry.auth.unwrap_or_default().into());
            }
            Item::Volume(volume) => {
                self.volumes.insert(volume.volume_id().to_owned(), volume.into());
            }
            Item::HttpSettings(settings) => self.http.settings = Some(settings.into()),
            Item::HttpService(service) => {
                self.http.services.insert(service.service_id.clone(), service.into());
            }
            Item::Certificate(certificate) => {
                self.http.certificates.insert(certificate.id.clone(), certificate.into());
            }
            Item::Challenge(challenge) => {
                self.http.challenges.insert(challenge.id.clone(), challenge.into());
            }
            Item::Floating(floating) => self.floating = Some(floating),
            Item::PortHandovers(handovers) => self.port_handovers = handovers,
            Item::Tunnel(tunnel) => {
                self.tunnel_secrets = tunnel
                    .secrets
                    .into_iter()
                    .map(|entry| (entry.epoch, zeroizing_payload(entry.secret)))
                    .collect();
            }
        }
    }

    fn remove(&mut self, item: &Item) {
        match item {
            Item::Task(task) => drop(self.tasks.remove(task.id())),
            Item::Secret(secret) => {
                self.secret_templates.remove(secret.id());
                self.secrets.remove(secret.id());
            }
            Item::Config(config) => {
                self.config_templates.remove(config.id());
                self.configs.remove(config.id());
            }
            Item::Network(network) => drop(self.networks.remove(network.id())),
            Item::NetworkNodes(nodes) => drop(self.network_nodes.remove(nodes.id())),
            Item::Endpoint(endpoint) => drop(self.endpoints.remove(&endpoint.id)),
            Item::NetworkPolicy(policy) => {
                self.network_policies.remove(Id::<Service>::new(&policy.service_id));
            }
            Item::Peer(peer) => drop(self.peers.remove(peer.id())),
            Item::RegistryAuth(entry) => drop(self.registry_auths.remove(entry.service_id())),
            Item::Volume(volume) => drop(self.volumes.remove(volume.volume_id())),
            Item::HttpSettings(_) => self.http.settings = None,
            Item::HttpService(service) => drop(self.http.services.remove(&service.service_id)),
            Item::Certificate(certificate) => drop(self.http.certificates.remove(&certificate.id)),
            Item::Challenge(challenge) => drop(self.http.challenges.remove(&challenge.id)),
            Item::Floating(_) => self.floating = None,
            Item::PortHandovers(_) => self.port_handovers.handovers.clear(),
            Item::Tunnel(_) => self.tunnel_secrets.clear(),
        }
    }

    /// Returns the ingress network.
    pub fn ingress(&self) -> Option<&NetworkAssignment> {
        let mut networks = self.networks.values().map(|network| &**network);
        networks.find(|network| network.spec.as_ref().is_some_and(|spec| spec.ingress))
    }

    /// Returns the HTTP port and the HTTPS port if this node runs the HTTP proxy.
    pub fn proxy_ports(&self) -> Option<[u16; 2]> {
        let settings = self.http.settings.as_ref()?;
        // The managers have validated that the ports fit in 16 bits, so the fallback is unused.
        Some(settings.ports().map(|port| port.try_into().unwrap_or(u16::MAX)))
    }

    /// Returns the handover of the service with this name. An unknown state counts as withheld.
    pub fn port_handover(&self, service: &str) -> Option<PortHandover> {
        let state = *self.port_handovers.handovers.get(service)?;
        Some(PortHandover::try_from(state).unwrap_or(PortHandover::Withheld))
    }

    /// Returns the nodes on a network, ordered by ID.
    pub fn nodes_on(&self, network_id: &Id<Network>) -> &[NodeAddress] {
        self.network_nodes.get(network_id).map_or(&[][..], |network| &network.nodes)
    }

    /// Returns the service endpoints on a network.
    pub fn endpoints_on<'a>(
        &'a self,
        network_id: &'a Id<Network>,
    ) -> impl Iterator<Item = &'a EndpointAssignment> {
        self.endpoints
            .values()
            .map(Arc::as_ref)
            .filter(move |endpoint| endpoint.network_id() == network_id)
    }

    /// Returns the IDs of the networks to which `tasks` are attached.
    pub fn network_ids<'a>(tasks: impl Iterator<Item = &'a Task>) -> BTreeSet<&'a Id<Network>> {
        tasks.flat_map(|task| &task.networks).map(|network| network.network_id()).collect()
    }
}

fn apply_patch<T: Patchable>(
    base: Option<&Arc<T>>,
    partial: T,
    change: &AssignmentPatch,
) -> Option<T> {
    patch::apply(&**base?, partial, change)
}

/// Records in `templates` whether the secret or config `id` is a template.
fn set_template<T>(templates: &mut BTreeSet<IdBuf<T>>, id: &Id<T>, is_template: bool) {
    if is_template {
        templates.insert(id.to_owned());
    } else {
        templates.remove(id);
    }
}

fn zeroizing_payload(bytes: Vec<u8>) -> Payload {
    Arc::new(Zeroizing::new(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use swarm_api::{Assignment, AssignmentChange, Backend};

    fn message(kind: Type, versions: (u64, u64), tasks: &[(&str, Action)]) -> AssignmentsMessage {
        let change = |(id, action): &(&str, Action)| AssignmentChange {
            action: (*action).into(),
            assignment: Some(Assignment {
                item: Some(Item::Task(Task { id: (*id).into(), ..Task::default() })),
            }),
            patch: None,
        };
        AssignmentsMessage {
            r#type: kind.into(),
            applies_to: versions.0,
            results_in: versions.1,
            changes: tasks.iter().map(change).collect(),
            ..AssignmentsMessage::default()
        }
    }

    #[test]
    fn complete_message_replaces_all_assignments() {
        let mut assignments = Assignments::default();
        assignments.apply(message(Type::Complete, (0, 1), &[("a", Action::Update)])).unwrap();
        assignments.apply(message(Type::Complete, (0, 5), &[("b", Action::Update)])).unwrap();
        assert_eq!(assignments.tasks.into_keys().collect::<Vec<_>>(), [Id::new("b")]);
    }

    fn endpoint(id: &str, digest: u64, tasks: &[&str]) -> EndpointAssignment {
        let backend = |id: &&str| Backend { task_id: (*id).into(), ..Backend::default() };
        let backends = tasks.iter().map(backend).collect();
        EndpointAssignment { id: id.into(), digest, backends, ..Default::default() }
    }

    fn with_endpoints() -> Assignments {
        let mut assignments = Assignments::default();
        assignments.insert(Item::Endpoint(endpoint("web", 1, &["t1", "t2"])));
        assignments.insert(Item::Endpoint(endpoint("db", 2, &[])));
        assignments
    }

    #[test]
    fn complete_message_retains_only_the_listed_digests() {
        let retaining = |digest| AssignmentsMessage {
            retained_digests: vec![digest],
            ..message(Type::Complete, (0, 1), &[])
        };

        let mut assignments = with_endpoints();
        assignments.apply(retaining(1)).unwrap();
        assert_eq!(assignments.digests(), [1]);
        assert_eq!(assignments.apply(retaining(2)), Err(SyncError::UnknownDigest { digest: 2 }));
    }

    #[test]
    fn patch_applies_only_to_its_base() {
        let change = AssignmentChange {
            action: Action::Update.into(),
            assignment: Some(Assignment {
                item: Some(Item::Endpoint(endpoint("web", 3, &["t3"]))),
            }),
            patch: Some(AssignmentPatch { base_digest: 1, removed_ids: vec!["t1".into()] }),
        };
        let update =
            AssignmentsMessage { changes: vec![change], ..message(Type::Incremental, (0, 0), &[]) };

        let mut assignments = with_endpoints();
        assignments.apply(update.clone()).unwrap();
        assert_eq!(*assignments.endpoints["web"], endpoint("web", 3, &["t2", "t3"]));
        assert_eq!(assignments.apply(update), Err(SyncError::UnknownDigest { digest: 1 }));
    }

    #[test]
    fn rejects_version_gap_without_changes() {
        let mut assignments = Assignments::default();
        assignments.apply(message(Type::Complete, (0, 1), &[("a", Action::Update)])).unwrap();
        let result =
            assignments.apply(message(Type::Incremental, (2, 3), &[("a", Action::Remove)]));
        assert_eq!(result, Err(SyncError::VersionGap { applies_to: 2, current: 1 }));
        assert!(assignments.tasks.contains_key(Id::new("a")));
        assignments.apply(message(Type::Incremental, (1, 2), &[("a", Action::Remove)])).unwrap();
        assert!(assignments.tasks.is_empty());
    }
}
