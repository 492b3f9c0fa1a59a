//! Service endpoint assignments: addresses, names and backends per network. They are identical for
//! all nodes and computed once.
//!
//! A task is a backend while it is *routable*: its address is valid. A backend is *starting* once
//! its container has started, and *ready* while it accepts requests. It is neither while a traffic
//! check withholds connections, even if no other task remains.
//!
//! A node that is down may have lost only its daemon or its connection to the managers. If its task
//! is not being replaced, for example because of a volume, that task is the *last resort*: it
//! counts as ready while the service has no other task to select.

pub(crate) mod attachments;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use swarm_api::id::{Id, IdBuf};
use swarm_api::{
    Backend, EndpointAssignment, Network, NetworkAttachment, Node, PublishMode, Service,
    ServiceSpec, StackPolicy, Task, TaskState, id, stack,
};
use swarm_raft_store::View;
use swarm_template as template;

use crate::assignments::shared_item::SharedItem;

/// Length of a container ID in hexadecimal digits.
const CONTAINER_ID_LEN: usize = 64;

/// The endpoints of one service, each with the ID of its network.
type ServiceEndpoints = Vec<(IdBuf<Network>, Arc<SharedItem>)>;

/// Cache of service endpoints for one view. Without it, every agent that connects to a new leader
/// would trigger a scan of all tasks.
#[derive(Debug, Default)]
pub(crate) struct EndpointCache {
    view: View,
    /// Contains only existing services and removed services with running tasks.
    by_service: HashMap<IdBuf<Service>, ServiceEndpoints>,
    /// IDs of removed services that may still have running tasks.
    removed_services: BTreeSet<IdBuf<Service>>,
    /// IDs of nodes with attached containers.
    nodes_with_containers: BTreeSet<IdBuf<Node>>,
}

impl EndpointCache {
    /// Advances to `view` and invalidates changed entries. The cost is proportional to the number
    /// of changes.
    pub(crate) fn advance(&mut self, view: &View) {
        if self.view.ptr_eq(view) {
            return;
        }

        let before = std::mem::replace(&mut self.view, view.clone());
        self.track_removed_services(&before);
        self.track_nodes_with_containers(&before);

        if self.by_service.is_empty() {
            return;
        }
        for (old, new) in view.changes_since::<Network>(&before) {
            for network in old.into_iter().chain(new) {
                self.invalidate_network(network);
            }
        }

        for (old, new) in view.changes_since::<Service>(&before) {
            if let Some(service) = old.or(new) {
                self.invalidate(service.id());
            }
        }

        for (old, new) in view.changes_since::<Task>(&before) {
            let old_backends = old.into_iter().flat_map(|task| task_backends(&before, task));
            let new_backends = new.into_iter().flat_map(|task| task_backends(view, task));
            if !old_backends.eq(new_backends) {
                for task in old.into_iter().chain(new) {
                    self.invalidate(task.service_id());
                }
            }
        }

        for (old, new) in view.changes_since::<Node>(&before) {
            let Some(node) = old.or(new) else { continue };
            // The backends on a node change when it goes down or comes back. A node that does not
            // exist counts as down.
            if old.is_none_or(Node::is_down) != new.is_none_or(Node::is_down) {
                for task in view.tasks_by_node(node.id()) {
                    self.invalidate(task.service_id());
                }
            }

            // The node's attached containers may have changed.
            self.invalidate(attachments::service_id(node.id()));
        }
    }

    fn track_removed_services(&mut self, before: &View) {
        let view = &self.view;

        // Version 0 is the empty view of a new cache. A service that was removed before the cache
        // was created appears in no change, and is known only from its tasks.
        if before.version() == 0 {
            let owners = view.first_task_per_service().map(|task| task.service_id());
            let removed = owners.filter(|id| view.get::<Service>(id).is_none());
            return self.removed_services.extend(removed.map(Id::to_owned));
        }

        for change in view.changes_since::<Service>(before) {
            if let (Some(removed), None) = change {
                self.removed_services.insert(removed.id().to_owned());
            }
        }
    }

    fn track_nodes_with_containers(&mut self, before: &View) {
        for (old, new) in self.view.changes_since::<Node>(before) {
            if let Some(node) = old {
                self.nodes_with_containers.remove(node.id());
            }
            if let Some(node) = new
                && !node.container_attachments.is_empty()
            {
                self.nodes_with_containers.insert(node.id().to_owned());
            }
        }
    }

    /// Returns the IDs of nodes with attached containers. The node ID serves as the service ID of
    /// these containers.
    pub(crate) fn nodes_with_containers(&self) -> impl Iterator<Item = IdBuf<Service>> {
        self.nodes_with_containers.iter().map(|id| attachments::service_id(id).to_owned())
    }

    /// Returns the IDs of removed services that still have running tasks.
    pub(crate) fn removed_services(&mut self) -> Vec<IdBuf<Service>> {
        let view = &self.view;
        // Include tasks on unreachable nodes, which may recover before the tasks are orphaned.
        self.removed_services
            .retain(|id| view.tasks_by_service(id).any(|task| !task.is_terminal()));
        self.removed_services.iter().cloned().collect()
    }

    fn invalidate(&mut self, service_id: &Id<Service>) {
        self.by_service.remove(service_id);
    }

    /// Invalidates the services that have an endpoint on the network, or may gain one.
    fn invalidate_network(&mut self, network: &Network) {
        // Services join the ingress network through their ports, without naming it.
        if network.is_ingress() {
            return self.by_service.clear();
        }

        self.by_service.retain(|service_id, endpoints| {
            let configs = self.view.get::<Service>(service_id).map_or(&[][..], Service::networks);
            let is_target = configs.iter().any(|config| config.network_id() == network.id());
            !is_target && endpoints.iter().all(|(id, _)| *id != network.id())
        });
    }

    /// Returns the per-network endpoints of a service, or of a node's attached containers.
    pub(crate) fn get(&mut self, service_id: &Id<Service>) -> &[(IdBuf<Network>, Arc<SharedItem>)] {
        if !self.by_service.contains_key(service_id)
            && let Some(endpoints) = self.compute(service_id)
        {
            self.by_service.insert(service_id.to_owned(), endpoints);
        }
        self.by_service.get(service_id).map_or(&[][..], Vec::as_slice)
    }

    /// Returns `None` if there is no such service, in which case nothing would remove the entry.
    fn compute(&self, service_id: &Id<Service>) -> Option<ServiceEndpoints> {
        let endpoints = match find_service(&self.view, service_id) {
            Some(service) => service_endpoints(&self.view, &service),
            None if self.nodes_with_containers.contains(attachments::node_id(service_id)) => {
                attachments::node_endpoints(&self.view, attachments::node_id(service_id))
            }
            None => return None,
        };

        let mut items = Vec::with_capacity(endpoints.len());
        for endpoint in endpoints {
            items.push((endpoint.network_id().to_owned(), SharedItem::endpoint(endpoint)));
        }
        Some(items)
    }
}

/// Returns the service. A removed service is reconstructed from its latest routable task, so that
/// names and addresses keep working until its tasks have stopped.
fn find_service<'a>(view: &'a View, service_id: &Id<Service>) -> Option<Cow<'a, Service>> {
    if let Some(service) = view.get::<Service>(service_id) {
        return Some(Cow::Borrowed(service));
    }

    let latest = view.tasks_by_service(service_id).filter(|task| is_routable(view, task)).last()?;
    let endpoint = latest.endpoint.clone().map(|mut endpoint| {
        // The ports may already belong to another service.
        endpoint.ports.clear();
        endpoint
    });
    let spec = ServiceSpec {
        annotations: latest.service_annotations.clone(),
        task: latest.spec.as_deref().cloned(),
        endpoint: endpoint.as_ref().and_then(|endpoint| endpoint.spec.clone()),
        ..ServiceSpec::default()
    };

    let id = service_id.into();
    let is_restricted = view.tasks_by_service(service_id).any(|task| task.restricted);
    let restrictions = is_restricted.then(StackPolicy::default);
    Some(Cow::Owned(Service { id, spec: Some(spec), endpoint, restrictions, ..Service::default() }))
}

/// Returns the service's endpoint on each of its networks, ordered by network ID.
pub fn service_endpoints(view: &View, service: &Service) -> Vec<EndpointAssignment> {
    let mut backends: BTreeMap<IdBuf<Network>, Vec<Backend>> = BTreeMap::new();
    for (network_id, backend) in
        view.tasks_by_service(service.id()).flat_map(|task| task_backends(view, task))
    {
        backends.entry(network_id.to_owned()).or_default().push(backend);
    }

    let has_static_addresses = view.tasks_by_service(service.id()).any(has_static_address);
    for (network_id, backends) in &mut backends {
        if has_static_addresses {
            remove_superseded(view, backends);
        }
        // The other networks fall back to all starting tasks.
        let is_ingress = view.get::<Network>(network_id).is_some_and(Network::is_ingress);
        if is_ingress && !backends.iter().any(|backend| backend.ready) {
            select_as_ready(view, backends, is_open_but_unready);
        }
        for is_fallback in [is_handing_over, is_last_resort] {
            if !backends.iter().any(|backend| backend.ready || backend.starting) {
                select_as_ready(view, backends, is_fallback);
            }
        }
        // Sort so that changes in store order do not produce spurious updates.
        backends.sort_by(|a, b| a.task_id.cmp(&b.task_id));
    }

    let mut networks = service_networks(view, service);
    networks.extend(backends.keys().cloned());
    networks
        .into_iter()
        .map(|id| build_endpoint(view, service, backends.remove(&id).unwrap_or_default(), id))
        .collect()
}

fn select_as_ready(view: &View, backends: &mut [Backend], is_selected: fn(&View, &Task) -> bool) {
    for backend in backends {
        let task = view.get::<Task>(backend.task_id());
        backend.ready = task.is_some_and(|task| is_selected(view, task));
    }
}

pub(crate) fn has_static_address(task: &Task) -> bool {
    task.spec.as_deref().is_some_and(|spec| spec.has_static_address())
}

/// Keeps one backend per address. Two tasks can have the same static address if a node went down,
/// its task was replaced, and the node then returns with the old task.
fn remove_superseded(view: &View, backends: &mut Vec<Backend>) {
    // The task that should run comes first and keeps the address.
    backends.sort_by_key(|backend| {
        let task = view.get::<Task>(backend.task_id());
        std::cmp::Reverse(task.map(|task| (task.should_run(), task.state())))
    });

    let mut seen = BTreeSet::new();
    backends.retain_mut(|backend| {
        if !backend.static_ipv6.is_empty() {
            let is_first_with_ipv6 = seen.insert(backend.static_ipv6.clone());
            if !is_first_with_ipv6 {
                backend.static_ipv6.clear();
            }
        }

        // The backend is kept only if it is the first with its IPv4 address.
        seen.insert(backend.address.clone())
    });
}

fn build_endpoint(
    view: &View,
    service: &Service,
    backends: Vec<Backend>,
    network_id: IdBuf<Network>,
) -> EndpointAssignment {
    let state = service.endpoint.as_ref();
    let virtual_ips = state.map_or(&[][..], |e| &e.virtual_ips);
    let vip = virtual_ips.iter().find(|v| v.network_id() == network_id);

    // A node would reject the ingress ports of all services if one had target port 0.
    let valid_ports = state.map_or(&[][..], |e| &e.ports).iter().filter(|p| p.target != 0).cloned();
    let mut ports = Vec::new();
    let mut declared_ports = Vec::new();
    if is_ingress(view, &network_id) {
        ports.extend(valid_ports.filter(|port| port.mode() == PublishMode::Ingress));
    } else {
        declared_ports.extend(valid_ports);
    }

    let endpoint_spec = service.spec.as_ref().and_then(|s| s.endpoint.clone()).unwrap_or_default();
    let annotations = service.spec.as_ref().and_then(|s| s.annotations.as_ref());
    let task_spec = service.spec.as_ref().and_then(|s| s.task.as_ref());
    let configs = task_spec.map_or(&[][..], |t| &t.networks);

    EndpointAssignment {
        id: format!("{}/{network_id}", service.id),
        service_id: service.id.clone(),
        service_name: service.spec_name().to_owned(),
        source_service: swarm_orchestrator::one_off::source_service(view, service)
            .unwrap_or_default()
            .to_owned(),
        virtual_ip: vip.map(|vip| vip.address.clone()).unwrap_or_default(),
        aliases: configs
            .iter()
            .filter(|c| c.network_id() == network_id)
            .flat_map(|c| c.aliases.iter().cloned())
            .collect(),
        backends,
        ports,
        declared_ports,
        lb_policy: endpoint_spec.lb_policy,
        idle_timeout: endpoint_spec.idle_timeout,
        dns_scoped: service.is_restricted(),
        exported_names: exported_names(service),
        network_id: network_id.into(),
        pending_delete: view.get::<Service>(service.id()).is_none(),
        stack: stack::namespace(annotations).to_owned(),
        digest: 0,
    }
}

/// Returns the names of a restricted service that other stacks can resolve. Nodes need no list for
/// other services, which export all of their names.
fn exported_names(service: &Service) -> Vec<String> {
    if service.is_restricted() {
        service.exported_names().into_iter().collect()
    } else {
        Vec::new()
    }
}

/// Returns the task's backend on each network where it is reachable.
fn task_backends<'a>(
    view: &'a View,
    task: &'a Task,
) -> impl Iterator<Item = (&'a Id<Network>, Backend)> {
    // A static address belongs to the previous task until this one is allowed to start.
    let is_waiting = task.desired_state() == TaskState::Ready && has_static_address(task);

    task.networks
        .iter()
        .filter(move |a| {
            !a.address.is_empty() && !a.detaching && !is_waiting && is_routable(view, task)
        })
        .map(|a| (a.network_id(), backend(view, task, a)))
}

fn backend(view: &View, task: &Task, attachment: &NetworkAttachment) -> Backend {
    // Only the HTTP proxy can limit and measure the requests that a canary task receives.
    let ready = !task.canary && is_ready(view, task);
    let starting = !task.canary && is_starting(view, task);
    let names =
        container_dns_names(view, task).into_iter().chain(attachment.aliases.iter().cloned());
    let config = task.spec.as_deref().and_then(|s| s.static_attachment(attachment.network_id()));

    Backend {
        static_ipv6: config.map(|config| config.ipv6_address.clone()).unwrap_or_default(),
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

/// Returns the container's additional DNS names: its short ID and the hostname from the spec. The
/// hostname reported by the node is ignored, because it would let the node claim any name on the
/// network.
fn container_dns_names(view: &View, task: &Task) -> Vec<String> {
    let container = task.status.as_ref().and_then(|s| s.container.as_ref());
    let Some(container) = container else { return Vec::new() };
    let mut names =
        vec![short_id(&container.container_id).to_owned(), expanded_hostname(view, task)];
    names.retain(|name| !name.is_empty());
    names
}

/// Returns the short form of a container ID, or an empty string if `text` is not a full ID. Names
/// such as `db` and `cafe` are also hexadecimal.
fn short_id(text: &str) -> &str {
    let is_id = text.len() == CONTAINER_ID_LEN && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    if is_id { id::short(text) } else { "" }
}

/// Returns the spec's hostname with templates expanded as on the node, or an empty string if it is
/// unset.
fn expanded_hostname(view: &View, task: &Task) -> String {
    let configured = task.container();
    let configured = configured.map_or("", |container| container.hostname.as_str());
    if !configured.contains("{{") {
        return configured.to_owned();
    }

    let service = task.service_annotations.clone().unwrap_or_default();
    let node = view.node_of(task);
    let platform = node.and_then(|n| n.description.as_ref()?.platform.clone()).unwrap_or_default();
    let context = template::Context {
        service_id: task.service_id.clone(),
        service_name: service.name,
        service_labels: service.labels,
        task_id: task.id.clone(),
        task_name: task.full_name(),
        task_slot: if task.slot == 0 { task.node_id.clone() } else { task.slot.to_string() },
        node_id: task.node_id.clone(),
        node_hostname: node.map_or("", Node::trusted_name).to_owned(),
        os: platform.os,
        architecture: platform.architecture,
    };

    match template::Expander::new(&context).expand_name(configured) {
        Ok(hostname) if swarm_api::name::validate_container_hostname(&hostname).is_ok() => hostname,
        // The node rejects the task in this case.
        _ => String::new(),
    }
}

/// Returns whether the task is assigned and not terminal, so its address is valid. A task that is
/// being shut down on a down node is not routable, so that clients fail immediately instead of
/// timing out.
pub(crate) fn is_routable(view: &View, task: &Task) -> bool {
    if !(TaskState::Assigned..=TaskState::Running).contains(&task.state()) {
        return false;
    }

    let is_given_up = task.desired_state() >= TaskState::Shutdown && is_node_down(view, task);
    !is_given_up
}

fn is_node_down(view: &View, task: &Task) -> bool {
    view.node_of(task).is_none_or(Node::is_down)
}

/// Returns whether the task accepts requests. A task being stopped becomes unready first, and its
/// agent stops it afterwards. Tasks of a removed service remain ready while running, because they
/// have no replacement and other stopping tasks may still need them.
pub(crate) fn is_ready(view: &View, task: &Task) -> bool {
    let is_withdrawn = task.desired_state() >= TaskState::Shutdown
        && view.get::<Service>(task.service_id()).is_some();
    task.state() == TaskState::Running
        && !is_withdrawn
        && task.withholding_check().is_none()
        && task.status.as_ref().is_none_or(|status| !status.stopping)
        && !is_node_down(view, task)
}

/// Returns whether a stopping task has passed its traffic checks. The other tasks may pass only once
/// it has handed its role over, after the stop signal. Withdrawing it earlier would prolong the outage.
fn is_handing_over(view: &View, task: &Task) -> bool {
    task.state() == TaskState::Running
        && !task.canary
        && task.checks().iter().any(|check| check.traffic)
        && task.withholding_check().is_none()
        && !is_node_down(view, task)
}

/// Returns whether the task was serving when its node went down, and is not being replaced.
pub(crate) fn is_last_resort(view: &View, task: &Task) -> bool {
    stays_on_down_node(view, task) && task.withholding_check().is_none()
}

/// Returns whether the task was running when its node went down, and is not being replaced.
fn stays_on_down_node(view: &View, task: &Task) -> bool {
    task.state() == TaskState::Running
        && task.should_run()
        && !task.canary
        && task.status.as_ref().is_none_or(|status| !status.stopping)
        && view.node_of(task).is_some_and(Node::is_down)
}

/// Returns whether the task has a container. Includes stopping tasks, so that their names still
/// resolve.
pub(crate) fn has_container(view: &View, task: &Task) -> bool {
    let has_started = (TaskState::Starting..=TaskState::Running).contains(&task.state());
    (has_started && !is_node_down(view, task)) || stays_on_down_node(view, task)
}

/// Returns whether the container has started and run its hooks, but is not yet healthy or
/// listening. Clustered applications use this state for peer discovery.
pub(crate) fn is_starting(view: &View, task: &Task) -> bool {
    task.state() == TaskState::Starting
        && task.status.as_ref().is_none_or(|status| !status.post_start_pending)
        && task.desired_state() < TaskState::Shutdown
        && task.withholding_check().is_none()
        && !is_node_down(view, task)
}

/// Returns whether the task has an open port, and lacks only its readiness check. It is better than
/// no task: a site whose front page returns 500 may still serve its other pages.
pub(crate) fn is_open_but_unready(view: &View, task: &Task) -> bool {
    is_starting(view, task)
        && !task.canary
        && task.listening().is_some_and(|sockets| !sockets.open_ports().is_empty())
}

/// Returns the networks on which the service is registered, with or without tasks.
pub(crate) fn service_networks(view: &View, service: &Service) -> BTreeSet<IdBuf<Network>> {
    let spec = service.spec.as_ref().and_then(|s| s.task.as_ref());
    let targets = spec.map_or(&[][..], |t| &t.networks).iter().map(|c| c.network_id());
    // Skip the networks that have not been allocated a subnet yet.
    let targets = targets.filter(|id| {
        view.get_including_deleted::<Network>(id)
            .is_some_and(|n| !n.subnet.is_empty() || n.is_configured_per_node())
    });

    let virtual_ips = service.endpoint.as_ref().map_or(&[][..], |e| &e.virtual_ips);
    let mut networks: BTreeSet<IdBuf<Network>> =
        targets.chain(virtual_ips.iter().map(|v| v.network_id())).map(Id::to_owned).collect();

    let ports = service.endpoint.as_ref().map_or(&[][..], |e| &e.ports);
    if ports.iter().any(|p| p.mode() == PublishMode::Ingress) {
        networks.extend(view.ingress_network().map(|n| n.id().to_owned()));
    }
    networks
}

fn is_ingress(view: &View, network_id: &Id<Network>) -> bool {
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
