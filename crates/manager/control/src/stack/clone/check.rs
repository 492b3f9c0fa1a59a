//! Keeps the services of a clone within its [`Isolation`], whichever request writes them.

use std::collections::BTreeMap;

use swarm_access::error::ApiError;
use swarm_api::ingress::route::effective_routes;
use swarm_api::object::Stored;
use swarm_api::stack::stack_clone::Allowance;
use swarm_api::stack::{namespace, stack_of};
use swarm_api::{Network, Service, Stack, Task};
use swarm_raft_store::{Transaction, View};

use super::isolation::{Isolation, describe};
use super::rename::is_scoped;
use crate::operator::ownership::members;
use crate::stack::manifest::declared_state;

/// Rejects a transaction that lets a clone do more than its options allow.
pub fn check(tx: &Transaction) -> Result<(), ApiError> {
    let view = tx.view();
    for service in affected_services(tx)?.into_values() {
        check_service(view, service)?;
        check_hostnames(view, service)?;
    }

    for (before, after) in tx.changes::<Task>() {
        after.map_or(Ok(()), |task| check_connections(view, before, task))?;
    }
    Ok(())
}

/// Returns the services whose spec or whose clone's options change, by ID.
fn affected_services(tx: &Transaction) -> Result<BTreeMap<&str, &Service>, ApiError> {
    let view = tx.view();
    let is_in_clone = |service: &Service| super::find(view, stack_of(service)).is_some();

    let mut affected = BTreeMap::new();
    for (before, after) in tx.changes::<Service>() {
        let Some(after) = after else { continue };
        // The service would take the data along, and running tasks would bring their rights.
        if let Some(before) = before.filter(|before| stack_of(before) != stack_of(after))
            && (is_in_clone(before) || is_in_clone(after))
        {
            let name = after.name();
            return Err(ApiError::Invalid(format!("service {name} cannot enter or leave a clone")));
        }
        if is_in_clone(after) && before.is_none_or(|before| before.spec != after.spec) {
            affected.insert(after.id.as_str(), after);
        }
    }

    for (before, after) in tx.changes::<Stack>() {
        if let Some(stack) = after.filter(|stack| stack.clone_state.is_some())
            && before.is_none_or(|before| before.clone_state != stack.clone_state)
        {
            affected.extend(members::<Service>(view, stack.name()).map(|s| (s.id.as_str(), s)));
        }
    }
    Ok(affected)
}

/// Fails if `service` is in a clone, and has a setting that the clone may not have.
pub(super) fn check_service(view: &View, service: &Service) -> Result<(), ApiError> {
    let stack = stack_of(service);
    let Some(state) = super::find(view, stack) else { return Ok(()) };
    let isolation = Isolation::new(stack, state)?;

    // The isolation recognizes the clone's volumes and peers by the names of its services.
    if !is_scoped(service.name(), stack) {
        return Err(
            isolation.rejection(service.name(), &format!("its name must start with {stack}_"))
        );
    }

    let mut spec = declared_state(view, service).spec.unwrap_or_default();
    let removed = isolation.apply(&mut spec)?;
    if removed.is_empty() {
        return Ok(());
    }
    let reason = format!(
        "a clone cannot have {}: change the clone with 'swarmctl stack clone' instead",
        describe(&removed, "--allow")
    );
    Err(isolation.rejection(service.name(), &reason))
}

/// Even with another path, a clone's route would take requests from the stack that has its hostname.
fn check_hostnames(view: &View, service: &Service) -> Result<(), ApiError> {
    for route in effective_routes(service) {
        let has_host =
            |other: &&Service| effective_routes(other).iter().any(|r| r.host == route.host);
        let mut others = view.all::<Service>().filter(|other| stack_of(other) != stack_of(service));
        if let Some(other) = others.find(has_host) {
            return Err(ApiError::Conflict(format!(
                "hostname {} belongs to service {}: give the clone another one",
                route.host,
                other.name()
            )));
        }
    }
    Ok(())
}

/// Rejects connecting a running task of a clone to a network outside it.
fn check_connections(view: &View, before: Option<&Task>, task: &Task) -> Result<(), ApiError> {
    let stack = namespace(task.service_annotations.as_ref());
    let Some(state) = super::find(view, stack) else { return Ok(()) };
    let isolation = Isolation::new(stack, state)?;

    let old = before.map_or(&[][..], |before| &before.networks);
    let added =
        task.networks.iter().filter(|new| old.iter().all(|o| o.network_id != new.network_id));
    for network in added.filter_map(|new| view.get::<Network>(new.network_id())) {
        let allowance = Allowance::Network(network.name().to_owned());
        if !network.is_ingress()
            && !is_scoped(network.name(), stack)
            && !isolation.allows(&allowance)
        {
            let reason = format!("network {} needs --allow {allowance}", network.name());
            return Err(isolation.rejection(task.service_name(), &reason));
        }
    }
    Ok(())
}
