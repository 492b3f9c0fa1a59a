//! Limits the load that the routes of an operator's stack put on every proxy.
//!
//! The cost of a route can grow although its service is not written: a secret that it uses grows,
//! the labels of another service define more middleware for it, or an automatic rollback restores
//! earlier routes. All of these are taken into account.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message;
use swarm_access::error::ApiError;
use swarm_api::id::Id;
use swarm_api::ingress::route::effective_routes;
use swarm_api::object::Stored;
use swarm_api::stack::policy::PermissionKind;
use swarm_api::{ApiClient, Cluster, HttpRoute, Secret, Service};
use swarm_raft_store::{Transaction, View};
use swarm_route_state::ServiceChange;

use super::ownership::{members, stack_name};
use super::usage::may_roll_back;
use crate::policy;

/// The limits of a stack.
const LIMITS: Cost = Cost { routes: 200, bytes: 2 << 20, patterns: 200 };

/// The cost of a set of routes for each proxy.
#[derive(Clone, Copy, Default)]
struct Cost {
    /// Number of routes. Each host may cause a certificate order.
    routes: usize,
    /// Size of the routes and their secrets. A proxy receives a copy of a secret for each route.
    bytes: usize,
    /// Number of redirect patterns. A compiled pattern is much larger than its text.
    patterns: usize,
}

impl Cost {
    fn is_within_limits(self) -> bool {
        self.routes <= LIMITS.routes
            && self.bytes <= LIMITS.bytes
            && self.patterns <= LIMITS.patterns
    }
}

/// Rejects a transaction that raises the cost of one of the client's stacks above a limit.
pub(super) fn check(client: &ApiClient, tx: &Transaction) -> Result<(), ApiError> {
    let services = tx.changes::<Service>().filter_map(|(_, after)| after.map(stack_name));
    let secrets = tx.changes::<Secret>().filter_map(|(_, after)| after.map(stack_name));
    let stacks: BTreeSet<&str> = services.chain(secrets).filter(|s| client.may_change(s)).collect();

    let view = tx.view();
    for stack in stacks {
        let stored_secret_size = |name: &str| data_size(view.by_name(name));
        let after = stack_cost(view, members(view, stack), &stored_secret_size);
        if after.is_within_limits() {
            continue;
        }

        // A stack that an admin has taken above a limit may stay there, but not grow.
        let before = previous_cost(tx, stack);
        for (amount, previous, limit, unit) in [
            (after.routes, before.routes, LIMITS.routes, "routes"),
            (after.bytes, before.bytes, LIMITS.bytes, "bytes of routes and their secrets"),
            (after.patterns, before.patterns, LIMITS.patterns, "redirect patterns"),
        ] {
            if amount > limit && amount > previous {
                let action = format!("{amount} {unit} (above {limit})");
                policy::require(view, stack, PermissionKind::Limits, &action)?;
            }
        }
    }
    Ok(())
}

/// Returns the cost of `stack` before the transaction.
fn previous_cost(tx: &Transaction, stack: &str) -> Cost {
    let view = tx.view();

    // Undo the transaction: take the services that it did not write, and the old versions of the
    // others.
    let written_ids: BTreeSet<&Id<Service>> =
        tx.changes::<Service>().filter_map(|(_, after)| after.map(Service::id)).collect();
    let unchanged =
        members::<Service>(view, stack).filter(|service| !written_ids.contains(service.id()));
    let old_versions = tx.changes::<Service>().filter_map(|(before, _)| before);
    let services = unchanged.chain(old_versions.filter(|service| stack_name(*service) == stack));

    // A secret that the transaction created had no data. Every other written secret had its old
    // size.
    let mut old_sizes: BTreeMap<&str, usize> = BTreeMap::new();
    for secret in tx.changes::<Secret>().filter_map(|(_, after)| after) {
        old_sizes.insert(secret.name(), 0);
    }
    for secret in tx.changes::<Secret>().filter_map(|(before, _)| before) {
        old_sizes.insert(secret.name(), data_size(Some(secret)));
    }

    stack_cost(view, services, &|name| match old_sizes.get(name) {
        Some(old_size) => *old_size,
        None => data_size(view.by_name(name)),
    })
}

/// Sums the cost of `services`. Each counts with its current or its rolled-back routes, whichever
/// cost more.
fn stack_cost<'a>(
    view: &View,
    services: impl Iterator<Item = &'a Service>,
    secret_size: &dyn Fn(&str) -> usize,
) -> Cost {
    let services: Vec<&Service> = services.collect();
    let rolled_back = after_rollback(view, &services);

    let mut total = Cost::default();
    for service in services {
        let current = cost(effective_routes(service), secret_size);
        let restored_routes = rolled_back.get(&service.id).map(effective_routes);
        let restored = cost(restored_routes.unwrap_or_default(), secret_size);

        total.routes += current.routes.max(restored.routes);
        total.bytes += current.bytes.max(restored.bytes);
        total.patterns += current.patterns.max(restored.patterns);
    }
    total
}

/// Simulates an automatic rollback of each of `services` that can still have one. Returns the new
/// state of the services that this would change, by ID.
fn after_rollback(view: &View, services: &[&Service]) -> BTreeMap<String, Service> {
    let mut restored: Vec<Service> = Vec::new();
    for &service in services {
        if service.previous_spec.is_some() && may_roll_back(view, service) {
            restored.push(Service { spec: service.previous_spec.clone(), ..service.clone() });
        }
    }

    // Routes can also come from Traefik labels, and the restored labels of one service can define
    // middleware for the routes of another. The labels of all services are therefore translated
    // again. In `by_id`, later entries replace earlier ones.
    let settings = view.cluster().map(Cluster::http_settings).unwrap_or_default();
    if settings.traefik_labels && !restored.is_empty() {
        let mut by_id = BTreeMap::new();
        for service in view.all::<Service>().chain(services.iter().copied()).chain(&restored) {
            by_id.insert(service.id(), service);
        }
        let all: Vec<&Service> = by_id.into_values().collect();

        // Each pair is the state before and after a change. The restored services are passed as new
        // ones.
        let changes: Vec<ServiceChange<'_>> =
            restored.iter().map(|service| (None, Some(service))).collect();
        let translated = swarm_route_state::update_label_routes(&all, &settings, Some(&changes));
        restored.extend(translated);
    }

    // A translated service replaces its earlier entry.
    let mut changed = BTreeMap::new();
    changed.extend(restored.into_iter().map(|service| (service.id.clone(), service)));
    changed
}

fn cost(routes: &[HttpRoute], secret_size: &dyn Fn(&str) -> usize) -> Cost {
    let mut cost = Cost { routes: routes.len(), ..Cost::default() };
    for route in routes {
        cost.bytes += route.encoded_len() + route.secret_names().map(secret_size).sum::<usize>();

        let redirects = route.middleware.iter().flat_map(|middleware| &middleware.redirects);
        cost.patterns += redirects.filter(|redirect| !redirect.pattern.is_empty()).count();
    }
    cost
}

fn data_size(secret: Option<&Secret>) -> usize {
    secret.and_then(|secret| secret.spec.as_ref()).map_or(0, |spec| spec.data.len())
}
