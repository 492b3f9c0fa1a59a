//! Determines which DNS names of a service other stacks can resolve. Such names are called
//! exported.
//!
//! A service that only admins have changed exports all of its names, as in Docker. Once an operator
//! creates or modifies the service, it permanently has a [`DnsScope`] and exports only the names
//! that its stack owns or that an admin added. Nodes keep all other names private to the stack.
//!
//! A service *declares* a name by having it as its name, an alias or its hostname. In a scope, a
//! declared name is *owned* if it has the prefix of the stack, and *granted* if an admin added it.

use std::collections::{BTreeMap, BTreeSet};

use swarm_access::error::ApiError;
use swarm_api::dns_scope::GrantedName;
use swarm_api::object::Stored;
use swarm_api::*;
use swarm_raft_store::Transaction;

use super::ownership::stack_name;
use super::restricted_client;
use super::update::only_scales_or_restarts;

/// A network ID and a lowercase name on that network.
type NetworkDnsName = (String, String);

/// Updates the scope of a service that `client` creates (`before` is `None`) or updates.
pub fn update_scope(client: Option<&ApiClient>, before: Option<&Service>, after: &mut Service) {
    let old_spec = before.and_then(|before| before.spec.as_ref());
    let Some(spec) = &after.spec else { return };

    let granted = if restricted_client(client).is_some() {
        if old_spec.is_some_and(|old_spec| only_scales_or_restarts(old_spec, spec)) {
            return;
        }
        // An operator keeps the existing grants, but cannot add any.
        before.map(granted_names).unwrap_or_default()
    } else {
        // An admin's change does not give a service a scope. If the service already has one, the
        // names that the admin adds are granted.
        let Some(before) = before else { return };
        if before.dns_scope.is_none() {
            return;
        }

        let mut granted = granted_names(before);
        granted.extend(newly_declared_names(before, spec));
        granted
    };

    after.dns_scope = Some(build_scope(after, granted));
}

/// Returns the names in `spec` that no stored revision of the service declares.
///
/// If an admin rolls back to a revision that an operator wrote, the operator's aliases return.
/// The admin did not choose them, so they must not become grants.
fn newly_declared_names(service: &Service, spec: &ServiceSpec) -> Vec<NetworkDnsName> {
    let history = service.history.iter().filter_map(|revision| revision.spec.as_ref());
    let earlier_specs = history.chain(&service.spec).chain(&service.previous_spec);
    let earlier_names: BTreeSet<NetworkDnsName> = earlier_specs.flat_map(declared_names).collect();

    declared_names(spec).filter(|name| !earlier_names.contains(name)).collect()
}

/// Restricts the DNS names of a task that an operator connects to a network, and gives the task's
/// service a scope if it has none. Has no effect for admins.
pub fn restrict_task(
    client: Option<&ApiClient>,
    tx: &mut Transaction,
    task: &mut Task,
) -> Result<(), ApiError> {
    if restricted_client(client).is_none() {
        return Ok(());
    }

    task.dns_scoped = true;

    if let Some(service) = tx.view().get::<Service>(task.service_id())
        && service.dns_scope.is_none()
    {
        let dns_scope = Some(build_scope(service, granted_names(service)));
        let scoped = Service { dns_scope, ..service.clone() };
        tx.update(scoped)?;
    }
    Ok(())
}

/// Returns the names that admins have granted to a service. For a service without a scope, these
/// are all of its declared names.
fn granted_names(service: &Service) -> BTreeSet<NetworkDnsName> {
    match &service.dns_scope {
        Some(scope) => scope
            .granted
            .iter()
            .map(|grant| (grant.network_id.clone(), grant.name.clone()))
            .collect(),
        None => service.spec.iter().flat_map(declared_names).collect(),
    }
}

/// Builds the scope of a service. Names of the previous spec are kept, for an automatic rollback.
fn build_scope(service: &Service, granted: BTreeSet<NetworkDnsName>) -> DnsScope {
    let specs = service.spec.iter().chain(&service.previous_spec);
    let names: BTreeSet<NetworkDnsName> = specs.flat_map(declared_names).collect();

    let stack = stack_name(service);
    let mut owned = BTreeSet::new();
    if stack::strip_prefix(service.name(), stack).is_some() {
        owned.insert(normalize(service.name()));
    }

    // A name such as `shop_db_pg` could belong to stack `shop` or to a future stack `shop_db`.
    // Creating a stack checks for this conflict with service names but not with aliases, so an
    // alias counts as owned only if it has no further `_` or `.` after the prefix.
    for (_, name) in &names {
        if stack::strip_prefix(name, stack).is_some_and(|suffix| !suffix.contains(['_', '.'])) {
            owned.insert(name.clone());
        }
    }

    // A grant ends when the service no longer declares the name.
    let granted = granted
        .intersection(&names)
        .cloned()
        .map(|(network_id, name)| GrantedName { network_id, name })
        .collect();
    DnsScope { owned: owned.into_iter().collect(), granted }
}

/// Returns the service name, aliases and literal hostname that a spec declares on each of its
/// networks.
fn declared_names(spec: &ServiceSpec) -> impl Iterator<Item = NetworkDnsName> {
    // A hostname that is a template has no value until it is expanded for a task.
    let hostname = spec.container().map(|container| container.hostname.as_str());
    let hostname = hostname.filter(|name| !name.is_empty() && !name.contains("{{"));

    spec.networks().iter().flat_map(move |network| {
        let names = network.aliases.iter().map(String::as_str).chain([spec.name()]).chain(hostname);
        names.map(|name| (network.target.clone(), normalize(name)))
    })
}

fn normalize(name: &str) -> String {
    name.trim_end_matches('.').to_ascii_lowercase()
}

fn owned_names(service: &Service) -> impl Iterator<Item = &String> {
    service.dns_scope.iter().flat_map(|scope| &scope.owned)
}

/// Returns the names that a service exports on any network.
fn exported_names(service: &Service) -> BTreeSet<String> {
    let granted = granted_names(service).into_iter().map(|(_, name)| name);
    granted.chain(owned_names(service).cloned()).collect()
}

/// Rejects a newly exported name that is also exported by a service in another stack, if either
/// service owns the name through its stack prefix. The result does not depend on creation order.
pub fn check_conflicts(tx: &Transaction) -> Result<(), ApiError> {
    let added = newly_exported_names(tx);
    if added.is_empty() {
        return Ok(());
    }

    // Only a service with a scope owns names, so a conflict needs a scope on at least one side.
    let any_added_is_scoped = added.values().flatten().any(|service| service.dns_scope.is_some());
    for other in tx.view().all::<Service>() {
        if !any_added_is_scoped && other.dns_scope.is_none() {
            continue;
        }

        for name in exported_names(other) {
            let Some(exporters) = added.get(&name) else { continue };
            if let Some(service) =
                exporters.iter().find(|service| is_conflict(service, other, &name))
            {
                return Err(ApiError::AlreadyExists(format!(
                    "service {}: the DNS name {name} is used by service {} of another stack",
                    service.name(),
                    other.name()
                )));
            }
        }
    }
    Ok(())
}

/// Returns the services that start to export each name. Names without `_` are omitted, because no
/// stack can own them.
fn newly_exported_names(tx: &Transaction) -> BTreeMap<String, Vec<&Service>> {
    let mut added: BTreeMap<String, Vec<&Service>> = BTreeMap::new();

    for (before, after) in tx.changes::<Service>() {
        let Some(after) = after else { continue };
        let old_names = before.map(exported_names).unwrap_or_default();
        for name in exported_names(after) {
            if name.contains('_') && !old_names.contains(&name) {
                added.entry(name).or_default().push(after);
            }
        }
    }
    added
}

/// Given two services that both export `name`, returns whether they are in different stacks and one
/// of them owns the name.
fn is_conflict(service: &Service, other: &Service, name: &str) -> bool {
    stack_name(service) != stack_name(other)
        && owned_names(service).chain(owned_names(other)).any(|owned| owned == name)
}
