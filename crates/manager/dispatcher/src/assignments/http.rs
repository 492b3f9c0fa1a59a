//! Assignments of the HTTP proxy. They are computed once for all nodes that run it, and updated
//! from the difference between two views. Nodes that must not serve some domains receive a version
//! without them, which they share with all nodes that have the same restriction.

mod identity_headers;
mod service;
mod site;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use swarm_api::assignment::Item;
use swarm_api::id::{Id, IdBuf};
use swarm_api::ingress::proxy_node::ExcludedDomains;
use swarm_api::{
    BackendProtocol, HttpMiddleware, HttpServiceAssignment, Network, Node, Secret, Service, Task,
};
use swarm_raft_store::View;

use self::service::Resolver;
pub use self::service::backends;
use crate::assignments::cache::Desired;
use crate::assignments::http_settings::{cluster_settings, excluded_domains, is_proxy_node};
use crate::assignments::shared_item::SharedItem;
use crate::assignments::{AssignmentKey, Scope, to_assignment};

/// Reason why a route is disabled on a node that a domain constraint excludes.
const EXCLUDED: &str = "this node does not satisfy the constraints of the domain";

/// Changes to the assignments that the sessions have not been notified of.
#[derive(Debug, Default)]
pub(crate) struct HttpChanges {
    /// Whether the settings changed, the first route was added or the last one was removed.
    pub(crate) all: bool,
    /// IDs of the services whose assignment was added, changed or removed.
    pub(crate) services: BTreeSet<IdBuf<Service>>,
}

/// The proxy's assignments for one view.
#[derive(Debug, Default)]
pub(crate) struct HttpCache {
    view: View,
    /// Assignments of the routed services and of their forward authentication targets.
    services: BTreeMap<IdBuf<Service>, ProxiedService>,
    /// IDs of the services whose routes refer to a secret, to another service or to people.
    referrers: BTreeSet<IdBuf<Service>>,
    changes: HttpChanges,
}

#[derive(Debug)]
struct ProxiedService {
    assignment: HttpServiceAssignment,
    /// The versions that nodes have needed, by the positions of the routes that are disabled.
    versions: BTreeMap<Vec<usize>, Arc<SharedItem>>,
}

impl HttpCache {
    /// Advances to `view`, which must not be older than the previous one.
    pub(crate) fn advance(&mut self, view: &View) {
        if self.view.ptr_eq(view) {
            return;
        }

        let before = std::mem::replace(&mut self.view, view.clone());
        let was_needed = self.is_proxy_needed(&before);
        let resolver = Resolver::new(view);
        for id in self.outdated_services(&before) {
            let service = view.get::<Service>(&id).filter(|service| service.is_proxied());
            self.update(id, service.map(|service| resolver.assignment(service)));
        }

        let settings_differ = cluster_settings(&before) != cluster_settings(view);
        let is_needed = self.is_proxy_needed(view);
        self.changes.all |= was_needed != is_needed || (settings_differ && is_needed);
    }

    fn is_proxy_needed(&self, view: &View) -> bool {
        !self.services.is_empty() || view.cluster().is_some_and(|cluster| cluster.ui_needs_proxy())
    }

    /// Returns the changes since the previous call.
    pub(crate) fn take_changes(&mut self) -> HttpChanges {
        std::mem::take(&mut self.changes)
    }

    /// Adds the node's assignments within `scope`.
    pub(crate) fn add_assignments(
        &mut self,
        node_id: &Id<Node>,
        scope: &Scope,
        desired: &mut Desired,
    ) {
        if !self.is_proxy_needed(&self.view) {
            return;
        }
        let node = self.view.get::<Node>(node_id);
        let Some(node) = node.filter(|node| is_proxy_node(&self.view, node)) else { return };

        let excluded = excluded_domains(&self.view, node);
        crate::assignments::certificates::add_assignments(
            &self.view,
            node_id,
            &excluded,
            scope,
            &mut desired.own,
        );

        // A scope that includes the settings includes the whole configuration of the proxy.
        if scope.covers(&AssignmentKey::HttpSettings) {
            let settings = cluster_settings(&self.view).cloned().unwrap_or_default();
            let settings = to_assignment(Item::HttpSettings(settings));
            desired.own.insert(AssignmentKey::HttpSettings, settings);
            for service in self.services.values_mut() {
                service.add_to(desired, &excluded);
            }
        } else {
            for id in &scope.services {
                if let Some(service) = self.services.get_mut(id) {
                    service.add_to(desired, &excluded);
                }
            }
        }
    }

    /// Returns the IDs of the services whose assignment may differ from that in `before`.
    fn outdated_services(&self, before: &View) -> BTreeSet<IdBuf<Service>> {
        let view = &self.view;
        let mut outdated = BTreeSet::new();
        let mut references_may_differ = false;
        for (old, new) in view.changes_since::<Service>(before) {
            outdated.extend(old.or(new).map(|service| service.id().to_owned()));
            references_may_differ |= service::reference_may_differ(old, new);
        }
        // The remaining causes affect only services that already have an assignment.
        if self.services.is_empty() {
            return outdated;
        }

        if references_may_differ
            || view.changes_since::<Secret>(before).next().is_some()
            || site::authority_may_differ(view, before)
        {
            outdated.extend(self.referrers.iter().cloned());
        }

        // All backend addresses are in the ingress network.
        if view.changes_since::<Network>(before).next().is_some()
            && view.ingress_network().map(|n| n.id()) != before.ingress_network().map(|n| n.id())
        {
            outdated.extend(self.services.keys().cloned());
        }

        // A backend changes with its task, and when its node goes down or comes back.
        let changed_tasks = view.changes_since::<Task>(before).filter_map(|(old, new)| old.or(new));
        let changed_nodes = view
            .changes_since::<Node>(before)
            .filter(|(old, new)| old.is_none_or(Node::is_down) != new.is_none_or(Node::is_down))
            .filter_map(|(old, new)| old.or(new));
        for task in changed_tasks.chain(changed_nodes.flat_map(|n| view.tasks_by_node(n.id()))) {
            if self.services.contains_key(task.service_id()) {
                outdated.insert(task.service_id().to_owned());
            }
        }

        outdated
    }

    /// Stores or removes the assignment of a service.
    fn update(&mut self, id: IdBuf<Service>, new: Option<HttpServiceAssignment>) {
        if self.services.get(&id).map(|service| &service.assignment) == new.as_ref() {
            return;
        }

        if new.as_ref().is_some_and(service::has_references) {
            self.referrers.insert(id.clone());
        } else {
            self.referrers.remove(&id);
        }

        self.changes.services.insert(id.clone());
        match new {
            Some(assignment) => {
                self.services.insert(id, ProxiedService { assignment, versions: BTreeMap::new() })
            }
            None => self.services.remove(&id),
        };
    }
}

impl ProxiedService {
    /// Adds the version for a node that must not serve the `excluded` domains.
    fn add_to(&mut self, desired: &mut Desired, excluded: &ExcludedDomains<'_>) {
        let mut disabled = Vec::new();
        for (position, route) in self.assignment.routes.iter().enumerate() {
            // A passthrough route has no secrets.
            if excluded.contains(&route.host) && route.protocol() != BackendProtocol::TlsPassthrough
            {
                disabled.push(position);
            }
        }

        let version = self.versions.entry(disabled).or_insert_with_key(|disabled| {
            SharedItem::http_service(with_disabled_routes(&self.assignment, disabled))
        });
        let key = AssignmentKey::HttpService(self.assignment.service_id().to_owned());
        desired.shared.insert(key, Arc::clone(version));
    }
}

/// Returns `service` without the middleware of the routes at `positions`, which can contain
/// password hashes and header values. The routes remain, so that their requests match no less
/// specific one.
fn with_disabled_routes(
    service: &HttpServiceAssignment,
    positions: &[usize],
) -> HttpServiceAssignment {
    let mut service = service.clone();
    for &position in positions {
        let disabled_reason = EXCLUDED.to_owned();
        let middleware = HttpMiddleware { disabled_reason, ..Default::default() };
        service.routes[position].middleware = Some(middleware);
    }
    service
}
