//! What nodes are told of a service: its addresses, names and backends on each network. It is the same for every node, and
//! computed once for all of them.

mod attachments;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use swarm_api::{
    Backend, DnsScope, EndpointAssignment, Network, NetworkAttachment, Node, PublishMode, Service,
    ServiceSpec, Task, TaskState, id, stack, template,
};
use swarm_raft_store::View;

/// Hexadecimal digits of a container's id.
const ID_DIGITS: usize = 64;

/// The endpoints of services that were asked for, as of one view. A thousand agents that come to a new leader ask for the
/// same; each of them would read every task of the cluster for it.
#[derive(Debug, Default)]
pub(super) struct Endpoints {
    view: View,
    /// Only of services that there are, or of which tasks have yet to stop.
    by_service: HashMap<String, Arc<[EndpointAssignment]>>,
    /// Ids of removed services of which tasks may have yet to stop.
    removed_services: BTreeSet<String>,
    /// Ids of the nodes that have guests.
    hosts: BTreeSet<String>,
}

impl Endpoints {
    /// Goes on to another view, and forgets what is different there. Costs as much as has changed.
    pub(super) fn advance(&mut self, view: &View) {
        let before = std::mem::replace(&mut self.view, view.clone());
        self.track_removed_services(&before);
        self.track_hosts(&before);
        if self.by_service.is_empty() {
            return;
        }
        if view.changes_since::<Network>(&before).next().is_some() {
            return self.by_service.clear();
        }
        for (old, new) in view.changes_since::<Service>(&before) {
            old.or(new).iter().for_each(|service| self.invalidate(&service.id));
        }
        for (old, new) in view.changes_since::<Task>(&before) {
            let old_backends = old.into_iter().flat_map(|task| backends_of(&before, task));
            if !old_backends.eq(new.into_iter().flat_map(|task| backends_of(view, task))) {
                old.iter().chain(&new).for_each(|task| self.invalidate(&task.service_id));
            }
        }
        for (old, new) in view.changes_since::<Node>(&before) {
            if old.is_none_or(Node::is_down) != new.is_none_or(Node::is_down) {
                let id = old.or(new).map_or("", |node| &node.id);
                view.tasks_of_node(id).for_each(|task| self.invalidate(&task.service_id));
            }
            // Its guests may be others.
            old.or(new).iter().for_each(|node| self.invalidate(&node.id));
        }
    }

    fn track_removed_services(&mut self, before: &View) {
        let view = &self.view;
        if before.version() == 0 {
            let owners = view.first_tasks().map(|task| &task.service_id);
            let removed = owners.filter(|id| view.get::<Service>(id).is_none());
            return self.removed_services.extend(removed.cloned());
        }
        let removed = view.changes_since::<Service>(before).filter(|(_, new)| new.is_none());
        self.removed_services.extend(removed.filter_map(|(old, _)| Some(old?.id.clone())));
    }

    fn track_hosts(&mut self, before: &View) {
        for (old, new) in self.view.changes_since::<Node>(before) {
            if let Some(node) = old {
                self.hosts.remove(&node.id);
            }
            let hosts = new.filter(|node| !node.container_attachments.is_empty());
            self.hosts.extend(hosts.map(|node| node.id.clone()));
        }
    }

    /// Ids of the nodes that have guests: each stands for them as a service does for its tasks.
    pub(super) fn hosts(&self) -> impl Iterator<Item = String> + use<> {
        self.hosts.clone().into_iter()
    }

    /// Ids of removed services of which tasks have yet to stop.
    pub(super) fn removed_services(&mut self) -> Vec<String> {
        let view = &self.view;
        // Also those of a node that cannot be heard: it may be back before they are given up.
        let live = |id: &String| view.tasks_of_service(id).any(|task| !task.is_terminal());
        self.removed_services.retain(live);
        self.removed_services.iter().cloned().collect()
    }

    fn invalidate(&mut self, service_id: &str) {
        self.by_service.remove(service_id);
    }

    /// The service on each of its networks, or the node's guests on theirs.
    pub(super) fn get(&mut self, service_id: &str) -> Arc<[EndpointAssignment]> {
        if let Some(cached) = self.by_service.get(service_id) {
            return Arc::clone(cached);
        }
        let endpoints = match find_service(&self.view, service_id) {
            Some(service) => endpoints_of(&self.view, &service),
            None if self.hosts.contains(service_id) => {
                attachments::node_endpoints(&self.view, service_id)
            }
            None => return Arc::default(),
        };
        let endpoints: Arc<[EndpointAssignment]> = endpoints.into();
        self.by_service.insert(service_id.to_owned(), Arc::clone(&endpoints));
        endpoints
    }
}

/// The service; a removed one as its newest task that has yet to stop was made from it. What such tasks speak with, and who
/// speaks with them, finds everything where it was until they have ended.
fn find_service<'a>(view: &'a View, service_id: &str) -> Option<Cow<'a, Service>> {
    if let Some(service) = view.get::<Service>(service_id) {
        return Some(Cow::Borrowed(service));
    }
    let latest = view.tasks_of_service(service_id).filter(|task| is_routable(view, task)).last()?;
    let endpoint = latest.endpoint.clone().map(|mut endpoint| {
        // Another service may have them by now.
        endpoint.ports.clear();
        endpoint
    });
    let spec = ServiceSpec {
        annotations: latest.service_annotations.clone(),
        task: latest.spec.as_deref().cloned(),
        endpoint: endpoint.as_ref().and_then(|endpoint| endpoint.spec.clone()),
        ..ServiceSpec::default()
    };
    let id = service_id.to_owned();
    let is_scoped = view.tasks_of_service(service_id).any(|task| task.dns_scoped);
    let dns_scope = is_scoped.then(DnsScope::default);
    Some(Cow::Owned(Service { id, spec: Some(spec), endpoint, dns_scope, ..Service::default() }))
}

pub(crate) fn endpoints_of(view: &View, service: &Service) -> Vec<EndpointAssignment> {
    let mut backends: BTreeMap<String, Vec<Backend>> = BTreeMap::new();
    for (network_id, backend) in
        view.tasks_of_service(&service.id).flat_map(|task| backends_of(view, task))
    {
        backends.entry(network_id.to_owned()).or_default().push(backend);
    }
    // The store's order may change with any task: nodes would be told of a difference that is none.
    backends.values_mut().for_each(|b| b.sort_by(|a, b| a.task_id.cmp(&b.task_id)));
    let mut networks = networks_of(view, service);
    networks.extend(backends.keys().cloned());
    networks
        .into_iter()
        .map(|id| endpoint(view, service, backends.remove(&id).unwrap_or_default(), id))
        .collect()
}

fn endpoint(
    view: &View,
    service: &Service,
    backends: Vec<Backend>,
    network_id: String,
) -> EndpointAssignment {
    let state = service.endpoint.as_ref();
    let virtual_ips = state.map_or(&[][..], |e| &e.virtual_ips);
    let vip = virtual_ips.iter().find(|v| v.network_id == network_id);
    let ports = state.map_or(&[][..], |e| &e.ports);
    let on_ingress = is_ingress(view, &network_id);
    let endpoint_spec = service.spec.as_ref().and_then(|s| s.endpoint.clone()).unwrap_or_default();
    let annotations = service.spec.as_ref().and_then(|s| s.annotations.as_ref());
    let configs = service.spec.as_ref().and_then(|s| s.task.as_ref());
    let configs = configs.map_or(&[][..], |t| &t.networks);
    EndpointAssignment {
        id: format!("{}/{network_id}", service.id),
        service_id: service.id.clone(),
        service_name: service.spec_name().to_owned(),
        virtual_ip: vip.map_or_else(String::new, |v| v.address.clone()),
        aliases: configs
            .iter()
            .filter(|c| c.target == network_id)
            .flat_map(|c| c.aliases.iter().cloned())
            .collect(),
        backends,
        ports: ports
            .iter()
            .filter(|p| on_ingress && p.mode() == PublishMode::Ingress)
            .cloned()
            .collect(),
        declared_ports: ports.iter().filter(|_| !on_ingress).cloned().collect(),
        lb_policy: endpoint_spec.lb_policy,
        idle_timeout: endpoint_spec.idle_timeout,
        dns_scoped: service.dns_scope.is_some(),
        exported_names: exported_names(service, &network_id),
        network_id,
        pending_delete: view.get::<Service>(&service.id).is_none(),
        stack: stack::namespace(annotations).to_owned(),
    }
}

/// Returns the names of a scoped service that other stacks can resolve on a network.
fn exported_names(service: &Service, network_id: &str) -> Vec<String> {
    let Some(scope) = &service.dns_scope else { return Vec::new() };
    let granted = scope.granted.iter().filter(|granted| granted.network_id == network_id);
    scope.owned.iter().chain(granted.map(|granted| &granted.name)).cloned().collect()
}

/// The task on each network where it can be spoken with.
fn backends_of<'a>(view: &'a View, task: &'a Task) -> impl Iterator<Item = (&'a str, Backend)> {
    let attached = task.networks.iter().filter(|a| !a.address.is_empty() && !a.detaching);
    let reachable = attached.filter(|_| is_routable(view, task));
    reachable.map(|a| (a.network_id.as_str(), backend(view, task, a)))
}

fn backend(view: &View, task: &Task, attachment: &NetworkAttachment) -> Backend {
    let (ready, starting) = (is_ready(view, task), is_starting(view, task));
    let names = names_of(view, task).into_iter().chain(attachment.aliases.iter().cloned());
    Backend {
        task_id: task.id.clone(),
        task_name: task.full_name(),
        address: attachment.address.clone(),
        node_id: task.node_id.clone(),
        names: if has_container(view, task) { names.collect() } else { Vec::new() },
        ready,
        starting,
        ..Backend::default()
    }
}

/// By which its container is known besides the task's name: its short id, and the hostname that its service asks for. What the
/// node says its hostname is does not count: it could answer for any name that containers on the network ask for.
fn names_of(view: &View, task: &Task) -> Vec<String> {
    let container = task.status.as_ref().and_then(|s| s.container.as_ref());
    let Some(container) = container else { return Vec::new() };
    let mut names = vec![short_id(&container.container_id).to_owned(), hostname_of(view, task)];
    names.retain(|name| !name.is_empty());
    names
}

/// Of a container's id; nothing if the text is none: `db` and `cafe` have hexadecimal digits only, and are names.
fn short_id(text: &str) -> &str {
    let is_id = text.len() == ID_DIGITS && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    if is_id { id::short(text) } else { "" }
}

/// The hostname that the service asks for, filled in as the node does; empty if it asks for none.
fn hostname_of(view: &View, task: &Task) -> String {
    let configured = task.spec.as_ref().and_then(|s| s.container.as_ref());
    let configured = configured.map_or("", |container| container.hostname.as_str());
    if !configured.contains("{{") {
        return configured.to_owned();
    }
    let service = task.service_annotations.clone().unwrap_or_default();
    let node = view.get::<Node>(&task.node_id);
    let platform = node.and_then(|n| n.description.as_ref()?.platform.clone()).unwrap_or_default();
    let context = template::Context {
        service_id: task.service_id.clone(),
        service_name: service.name,
        service_labels: service.labels,
        task_id: task.id.clone(),
        task_name: task.full_name(),
        task_slot: if task.slot == 0 { task.node_id.clone() } else { task.slot.to_string() },
        node_id: task.node_id.clone(),
        node_hostname: node.map_or_else(String::new, |node| node.trusted_name().to_owned()),
        os: platform.os,
        architecture: platform.architecture,
    };
    let hostname = template::Expander::new(&context).hostname(configured).ok();
    // The node rejects the task if the result is invalid.
    hostname
        .filter(|hostname| swarm_api::name::validate_hostname(hostname).is_ok())
        .unwrap_or_default()
}

/// On a node and not ended: its address means something. That of a task that was given up with its node does not: who
/// still speaks with it is told so at once, instead of waiting until the node comes back or patience ends.
pub(super) fn is_routable(view: &View, task: &Task) -> bool {
    (TaskState::Assigned..=TaskState::Running).contains(&task.state())
        && !(task.desired_state() >= TaskState::Shutdown && is_node_down(view, task))
}

fn is_node_down(view: &View, task: &Task) -> bool {
    view.get::<Node>(&task.node_id).is_none_or(Node::is_down)
}

/// Takes requests. A task that is to stop leaves here first: its agent stops it only afterwards. That of a removed service stays
/// as long as it runs: no other takes over, and those that stop with it may have last words for it.
pub(super) fn is_ready(view: &View, task: &Task) -> bool {
    let is_stopping = || task.desired_state() >= TaskState::Shutdown;
    task.state() == TaskState::Running
        && !(is_stopping() && view.get::<Service>(&task.service_id).is_some())
        && !is_node_down(view, task)
}

/// Also one that is to stop: its names are for those who speak with it.
fn has_container(view: &View, task: &Task) -> bool {
    (TaskState::Starting..=TaskState::Running).contains(&task.state()) && !is_node_down(view, task)
}

/// Its container has started, and is yet to be healthy or to listen. Programs that form a cluster find each other so.
pub(super) fn is_starting(view: &View, task: &Task) -> bool {
    task.state() == TaskState::Starting
        && task.desired_state() < TaskState::Shutdown
        && !is_node_down(view, task)
}

/// Networks on which the service is known, whether or not it has tasks there.
pub(super) fn networks_of(view: &View, service: &Service) -> BTreeSet<String> {
    let spec = service.spec.as_ref().and_then(|s| s.task.as_ref());
    let targets = spec.map_or(&[][..], |t| &t.networks).iter().map(|c| &c.target);
    let targets = targets.filter(|id| {
        view.get_including_deleted::<Network>(id).is_some_and(|n| !n.subnet.is_empty())
    });
    let virtual_ips = service.endpoint.as_ref().map_or(&[][..], |e| &e.virtual_ips);
    let mut networks: BTreeSet<String> =
        targets.chain(virtual_ips.iter().map(|v| &v.network_id)).cloned().collect();
    let ports = service.endpoint.as_ref().map_or(&[][..], |e| &e.ports);
    if ports.iter().any(|p| p.mode() == PublishMode::Ingress) {
        networks.extend(ingress(view).map(|n| n.id.clone()));
    }
    networks
}

pub(super) fn ingress(view: &View) -> Option<&Network> {
    view.all::<Network>().find(|n| n.is_ingress())
}

fn is_ingress(view: &View, network_id: &str) -> bool {
    view.get::<Network>(network_id).is_some_and(Network::is_ingress)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_id_requires_full_container_id() {
        assert_eq!(short_id(&"c0ffee".repeat(11)[..64]), "c0ffeec0ffee");
        assert_eq!(["db", "cafe", ""].map(short_id), [""; 3]);
    }
}
