//! The node's assignment set. A `COMPLETE` message replaces the set and an `INCREMENTAL` message modifies it. This
//! module does no I/O; secrets are held only in memory.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use swarm_api::assignment::Item;
use swarm_api::assignment_change::Action;
use swarm_api::{
    ConfigAssignment, EndpointAssignment, NetworkAssignment, PeerAssignment, RegistryAuth,
    SecretAssignment, Task, VolumeAssignment,
};
use swarm_http_proxy::protocol::update::ConfigItems;
use swarm_rpc::AssignmentsMessage;
use swarm_rpc::assignments_message::Type;
use zeroize::Zeroizing;

/// Secret or config payload, zeroized when the last reference is dropped.
pub type Payload = Arc<Zeroizing<Vec<u8>>>;

/// Objects by ID. Values are shared between clones of the map, so updating one does not copy the rest.
pub type ById<T> = BTreeMap<String, Arc<T>>;

/// Error for a gap in the assignment stream. The caller must reopen the stream, which then starts with a complete message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("assignments apply to version {applies_to}, this node has {current}")]
pub struct VersionGap {
    pub applies_to: u64,
    pub current: u64,
}

/// All objects assigned to this node, by ID.
#[derive(Debug, Clone, Default)]
pub struct Assignments {
    /// ID of the session to which `version` refers.
    pub session_id: String,
    /// Version of the last message applied.
    pub version: u64,
    /// Tasks to run or stop on this node.
    pub tasks: ById<Task>,
    /// Networks used by the tasks, and the ingress network.
    pub networks: ById<NetworkAssignment>,
    /// Service endpoints on the assigned networks.
    pub endpoints: ById<EndpointAssignment>,
    /// Other nodes in the cluster.
    pub peers: ById<PeerAssignment>,
    /// Cluster-wide secrets for encrypted networks, by epoch.
    pub tunnel_secrets: BTreeMap<u64, Payload>,
    /// Secrets used by the tasks.
    pub secrets: BTreeMap<String, Payload>,
    /// Configs used by the tasks.
    pub configs: BTreeMap<String, Payload>,
    /// Registry credentials for the tasks' images, by service ID.
    pub registry_auths: ById<RegistryAuth>,
    /// Managed volumes that involve this node, by volume ID.
    pub volumes: ById<VolumeAssignment>,
    /// IDs of secrets and configs that are templates, expanded per task.
    pub template_ids: BTreeSet<String>,
    /// Configuration of the HTTP proxy, including private keys.
    pub http: ConfigItems,
}

impl Assignments {
    /// Applies a message. Fails without changes if an incremental message does not follow the current version.
    pub fn apply(&mut self, message: AssignmentsMessage) -> Result<(), VersionGap> {
        match message.r#type() {
            Type::Complete => {
                let session_id = std::mem::take(&mut self.session_id);
                *self = Self { session_id, ..Self::default() };
            }
            Type::Incremental if message.applies_to != self.version => {
                return Err(VersionGap { applies_to: message.applies_to, current: self.version });
            }
            Type::Incremental => {}
        }
        for change in message.changes {
            let action = change.action();
            let Some(item) = change.assignment.and_then(|a| a.item) else { continue };
            match action {
                Action::Update => self.insert(item),
                Action::Remove => self.remove(&item),
            }
        }
        self.version = message.results_in;
        Ok(())
    }

    fn insert(&mut self, item: Item) {
        match item {
            Item::Task(t) => drop(self.tasks.insert(t.id.clone(), t.into())),
            Item::Secret(s) => {
                self.set_template(&s.id, s.is_template);
                self.secrets.insert(s.id, zeroizing_payload(s.data));
            }
            Item::Config(c) => {
                self.set_template(&c.id, c.is_template);
                self.configs.insert(c.id, zeroizing_payload(c.data));
            }
            Item::Network(n) => drop(self.networks.insert(n.id.clone(), n.into())),
            Item::Endpoint(e) => drop(self.endpoints.insert(e.id.clone(), e.into())),
            Item::Peer(p) => drop(self.peers.insert(p.id.clone(), p.into())),
            Item::RegistryAuth(a) => {
                let auth = a.auth.unwrap_or_default();
                self.registry_auths.insert(a.service_id, auth.into());
            }
            Item::Volume(v) => drop(self.volumes.insert(v.volume_id().to_owned(), v.into())),
            Item::HttpSettings(settings) => self.http.settings = Some(settings.into()),
            Item::HttpService(s) => drop(self.http.services.insert(s.service_id.clone(), s.into())),
            Item::Certificate(c) => drop(self.http.certificates.insert(c.id.clone(), c.into())),
            Item::Challenge(c) => drop(self.http.challenges.insert(c.id.clone(), c.into())),
            Item::Tunnel(t) => {
                let secrets = t.secrets.into_iter();
                self.tunnel_secrets =
                    secrets.map(|s| (s.epoch, zeroizing_payload(s.secret))).collect();
            }
        }
    }

    fn set_template(&mut self, id: &str, is_template: bool) {
        if is_template {
            self.template_ids.insert(id.to_owned());
        } else {
            self.template_ids.remove(id);
        }
    }

    fn remove(&mut self, item: &Item) {
        if let Item::Secret(SecretAssignment { id, .. })
        | Item::Config(ConfigAssignment { id, .. }) = item
        {
            self.set_template(id, false);
        }
        match item {
            Item::Task(task) => drop(self.tasks.remove(&task.id)),
            Item::Secret(s) => drop(self.secrets.remove(&s.id)),
            Item::Config(c) => drop(self.configs.remove(&c.id)),
            Item::Network(n) => drop(self.networks.remove(&n.id)),
            Item::Endpoint(e) => drop(self.endpoints.remove(&e.id)),
            Item::Peer(p) => drop(self.peers.remove(&p.id)),
            Item::RegistryAuth(a) => drop(self.registry_auths.remove(&a.service_id)),
            Item::Volume(v) => drop(self.volumes.remove(v.volume_id())),
            Item::HttpSettings(_) => self.http.settings = None,
            Item::HttpService(s) => drop(self.http.services.remove(&s.service_id)),
            Item::Certificate(c) => drop(self.http.certificates.remove(&c.id)),
            Item::Challenge(c) => drop(self.http.challenges.remove(&c.id)),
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
        // The managers have validated the range.
        Some(self.http.settings.as_ref()?.ports().map(|port| port.try_into().unwrap_or(u16::MAX)))
    }

    /// Returns the service endpoints on a network.
    pub fn endpoints_on<'a>(
        &'a self,
        network_id: &'a str,
    ) -> impl Iterator<Item = &'a EndpointAssignment> {
        let all = self.endpoints.values().map(|endpoint| &**endpoint);
        all.filter(move |e| e.network_id == network_id)
    }

    /// Returns the IDs of the networks to which `tasks` are attached.
    pub fn network_ids<'a>(tasks: impl Iterator<Item = &'a Task>) -> BTreeSet<&'a str> {
        tasks.flat_map(|t| t.networks.iter().map(|n| n.network_id.as_str())).collect()
    }
}

fn zeroizing_payload(bytes: Vec<u8>) -> Payload {
    Arc::new(Zeroizing::new(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use swarm_api::{Assignment, AssignmentChange};

    fn message(kind: Type, versions: (u64, u64), tasks: &[(&str, Action)]) -> AssignmentsMessage {
        let change = |(id, action): &(&str, Action)| AssignmentChange {
            action: (*action).into(),
            assignment: Some(Assignment {
                item: Some(Item::Task(Task { id: (*id).into(), ..Task::default() })),
            }),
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
        assert_eq!(assignments.tasks.keys().collect::<Vec<_>>(), ["b"]);
    }

    #[test]
    fn rejects_version_gap_without_changes() {
        let mut assignments = Assignments::default();
        assignments.apply(message(Type::Complete, (0, 1), &[("a", Action::Update)])).unwrap();
        let result =
            assignments.apply(message(Type::Incremental, (2, 3), &[("a", Action::Remove)]));
        assert_eq!(result, Err(VersionGap { applies_to: 2, current: 1 }));
        assert!(assignments.tasks.contains_key("a"));
        assignments.apply(message(Type::Incremental, (1, 2), &[("a", Action::Remove)])).unwrap();
        assert!(assignments.tasks.is_empty());
    }
}
