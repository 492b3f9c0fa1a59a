//! Limits what the routes of an operator's stack cost every proxy. The cost also grows without a write to the service of a route:
//! through a secret, through middleware in the labels of another service, and through an automatic rollback.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message;
use swarm_access::error::ApiError;
use swarm_api::object::Stored;
use swarm_api::route::effective_routes;
use swarm_api::{ApiClient, Cluster, GrantKind, HttpRoute, Secret, Service};
use swarm_raft_store::{Transaction, View};
use swarm_route_state::ServiceChange;

use super::missing_grant;
use super::ownership::{members, stack_name};
use super::usage::may_roll_back;

/// The limits of a stack, in the order of [`Cost`]. Each host may cause a certificate order, every proxy receives a copy of a
/// secret for each route, and a compiled pattern is much larger than its text.
const LIMITS: [(usize, &str); 3] =
    [(200, "routes"), (2 << 20, "bytes of routes and their secrets"), (200, "redirect patterns")];

type Cost = [usize; LIMITS.len()];

/// Rejects a transaction that raises the cost of one of the client's stacks above a limit.
pub(super) fn check(client: &ApiClient, tx: &Transaction) -> Result<(), ApiError> {
    if client.has_grant(GrantKind::Limits) {
        return Ok(());
    }
    let services = tx.changes::<Service>().filter_map(|(_, after)| after.map(stack_name));
    let secrets = tx.changes::<Secret>().filter_map(|(_, after)| after.map(stack_name));
    let stacks: BTreeSet<&str> = services.chain(secrets).filter(|s| client.may_change(s)).collect();
    let view = tx.view();
    for stack in stacks {
        let after = stack_cost(view, members(view, stack), &|name| size(view.by_name(name)));
        let exceeded: Vec<usize> = (0..LIMITS.len()).filter(|i| after[*i] > LIMITS[*i].0).collect();
        if exceeded.is_empty() {
            continue;
        }
        let before = previous_cost(tx, stack);
        if let Some(index) = exceeded.into_iter().find(|i| after[*i] > before[*i]) {
            let (amount, (limit, unit)) = (after[index], LIMITS[index]);
            let reason = format!("the stack would have {amount} {unit} (above {limit})");
            return Err(missing_grant(client, GrantKind::Limits, &reason));
        }
    }
    Ok(())
}

/// Returns the cost of `stack` before the transaction.
fn previous_cost(tx: &Transaction, stack: &str) -> Cost {
    let view = tx.view();
    let written: BTreeSet<&str> =
        tx.changes::<Service>().filter_map(|(_, after)| after.map(Service::id)).collect();
    let unchanged = members::<Service>(view, stack).filter(|s| !written.contains(s.id()));
    let replaced = tx.changes::<Service>().filter_map(|(before, _)| before);
    let services = unchanged.chain(replaced.filter(|service| stack_name(*service) == stack));
    // A name that only the transaction has introduced had no data.
    let new = tx.changes::<Secret>().filter_map(|(_, after)| Some((after?.name(), None)));
    let old = tx.changes::<Secret>().filter_map(|(before, _)| Some((before?.name(), before)));
    let secrets: BTreeMap<&str, Option<&Secret>> = new.chain(old).collect();
    stack_cost(view, services, &|name| {
        size(secrets.get(name).copied().unwrap_or_else(|| view.by_name(name)))
    })
}

fn stack_cost<'a>(
    view: &View,
    services: impl Iterator<Item = &'a Service>,
    secret_size: &dyn Fn(&str) -> usize,
) -> Cost {
    let services: Vec<&Service> = services.collect();
    let rolled_back = after_rollback(view, &services);
    services.into_iter().fold(Cost::default(), |total, service| {
        let current = cost(effective_routes(service), secret_size);
        let previous =
            cost(rolled_back.get(&service.id).map_or(&[][..], effective_routes), secret_size);
        std::array::from_fn(|index| total[index] + current[index].max(previous[index]))
    })
}

/// Returns the services that change if every possible automatic rollback of `services` occurs, by ID.
fn after_rollback(view: &View, services: &[&Service]) -> BTreeMap<String, Service> {
    let restore = |service: &Service| {
        let spec = service.previous_spec.as_ref().filter(|_| may_roll_back(view, service))?;
        Some(Service { spec: Some(spec.clone()), ..service.clone() })
    };
    let mut restored: Vec<Service> = services.iter().copied().filter_map(restore).collect();
    let settings = view.cluster().map(Cluster::http_settings).unwrap_or_default();
    if settings.traefik_labels && !restored.is_empty() {
        let mut by_id = BTreeMap::new();
        for service in view.all::<Service>().chain(services.iter().copied()).chain(&restored) {
            by_id.insert(service.id(), service);
        }
        let all: Vec<&Service> = by_id.into_values().collect();
        let changes: Vec<ServiceChange<'_>> = restored.iter().map(|s| (None, Some(s))).collect();
        let translated = swarm_route_state::update_label_routes(&all, &settings, Some(&changes));
        restored.extend(translated);
    }
    // A translated service replaces its earlier entry.
    let mut changed = BTreeMap::new();
    changed.extend(restored.into_iter().map(|service| (service.id.clone(), service)));
    changed
}

fn cost(routes: &[HttpRoute], secret_size: &dyn Fn(&str) -> usize) -> Cost {
    let bytes = |route: &HttpRoute| {
        route.encoded_len() + route.secret_names().map(secret_size).sum::<usize>()
    };
    let redirects = routes.iter().flat_map(|route| &route.middleware).flat_map(|m| &m.redirects);
    let patterns = redirects.filter(|redirect| !redirect.pattern.is_empty()).count();
    [routes.len(), routes.iter().map(bytes).sum(), patterns]
}

fn size(secret: Option<&Secret>) -> usize {
    secret.and_then(|secret| secret.spec.as_ref()).map_or(0, |spec| spec.data.len())
}
