//! Changes of policies within a transaction. Callers must be admins.
//!
//! The write path rejects a result that the stack's services violate, so a revoked permission is
//! never still in use.

use std::collections::BTreeSet;

use swarm_access::error::ApiError;
use swarm_api::image::image_access::owns_repository;
use swarm_api::service::constraint::Constraint;
use swarm_api::stack::policy::{Permission, PermissionKind};
use swarm_raft_store::{Transaction, View};
use swarm_rpc::prelude::*;

use super::compliance::Compliance;
use super::trust;
use crate::context::stored_cluster;
use crate::operator::ownership::{members, stack_name};

/// Maximum number of policies. They are all stored in the cluster object.
const MAX_POLICIES: usize = 1024;
/// Maximum number of permissions in a policy.
pub(super) const MAX_PERMISSIONS: usize = 256;
/// Maximum number of constraints in a policy.
const MAX_CONSTRAINTS: usize = 16;

/// The kinds that a new policy takes over from the stack's services. Each names one resource that
/// the stack already has. The others would give operators more than that, so an admin must name them.
const INHERITED_KINDS: [PermissionKind; 7] = [
    PermissionKind::Port,
    PermissionKind::Domain,
    PermissionKind::AuthTarget,
    PermissionKind::Network,
    PermissionKind::Secret,
    PermissionKind::RouteSecret,
    PermissionKind::Config,
];

/// Creates or changes the policy of a stack.
pub fn update(tx: &mut Transaction, request: &UpdateStackPolicyRequest) -> Result<(), ApiError> {
    let stack = request.stack.as_str();
    name::validate_service(stack).map_err(|error| ApiError::Invalid(format!("stack: {error}")))?;

    let old = match super::stored(tx.view(), stack) {
        Some(policy) => policy.clone(),
        None => {
            let built_in = super::effective(tx.view(), stack).cloned();
            initial_policy(tx.view(), stack, built_in.unwrap_or_default())
        }
    };
    replace(tx, &old, request)
}

/// Gives `stack` a policy for a new operator, and adds the permissions in `allow`. The operator must
/// already be stored.
pub(crate) fn assign_operator(
    tx: &mut Transaction,
    stack: &str,
    allow: &[String],
) -> Result<(), ApiError> {
    update(tx, &allow_request(stack, allow))
}

/// Adds the permissions in `allow` for a stack that has just been followed. The built-in policy
/// remains if it suffices for the stack's services.
pub fn allow_repository(
    tx: &mut Transaction,
    stack: &str,
    allow: &[String],
) -> Result<(), ApiError> {
    let view = tx.view();
    let is_sufficient = match (super::stored(view, stack), super::effective(view, stack)) {
        (None, Some(built_in)) => {
            initial_policy(view, stack, built_in.clone()).permissions == built_in.permissions
        }
        _ => true,
    };
    if is_sufficient && allow.is_empty() {
        Ok(())
    } else {
        update(tx, &allow_request(stack, allow))
    }
}

/// Removes the policy of a stack, so that only admins may write it. If operators could enter its
/// tasks, this only starts the removal.
pub(super) fn remove(
    tx: &mut Transaction,
    request: &RemoveStackPolicyRequest,
) -> Result<(), ApiError> {
    let stack = request.stack.as_str();
    let mut cluster = stored_cluster(tx.view())?.clone();
    let Some(mut policy) = cluster.stack_policies.remove(stack) else {
        return Err(ApiError::NotFound(format!("stack {stack} has no stored policy")));
    };

    if let Some(client) = operators(tx.view(), stack).next() {
        return Err(ApiError::Conflict(format!(
            "stack {stack} has an operator: run 'swarmctl client rm {}' first",
            client.name
        )));
    }
    if policy.had_operators && !trust::raise(tx, stack, &mut policy, request.confirm)? {
        policy.set_transition(PolicyTransition::Removal);
        cluster.stack_policies.insert(stack.to_owned(), policy);
    }
    Ok(tx.update(cluster)?)
}

/// Returns the operators of `stack`.
pub(crate) fn operators<'a>(view: &'a View, stack: &'a str) -> impl Iterator<Item = &'a ApiClient> {
    view.clients().filter(move |client| client.stacks.iter().any(|own| own == stack))
}

pub(super) fn allow_request(stack: &str, allow: &[String]) -> UpdateStackPolicyRequest {
    UpdateStackPolicyRequest { stack: stack.into(), allow: allow.to_vec(), ..Default::default() }
}

fn is_inherited(permission: &Permission) -> bool {
    let is_port_range = permission.kind == PermissionKind::Port && permission.value.contains('-');
    INHERITED_KINDS.contains(&permission.kind) && !is_port_range
}

/// Extends `base` so that the existing services of `stack` keep their ports, names and references.
fn initial_policy(view: &View, stack: &str, base: StackPolicy) -> StackPolicy {
    let mut compliance = Compliance::new(view, stack, &base);
    let mut aliases = Vec::new();
    for service in members::<Service>(view, stack) {
        // The write path reports the error, unless the request also allows host access.
        compliance.add_service(service).ok();
        aliases.extend(shared_aliases(view, service));
    }
    let missing = compliance.into_missing();

    let mut policy = base;
    for permission in missing.iter().filter(|needed| is_inherited(needed)) {
        policy.add(permission);
    }
    for alias in aliases {
        policy.add(&Permission::new(PermissionKind::Alias, alias));
    }

    // Until now, the operators of `shop` could write volumes and images with the names of `shop_db`.
    let mut others = view.cluster().into_iter().flat_map(|cluster| &cluster.stack_policies);
    policy.had_operators |=
        others.any(|(other, policy)| policy.had_operators && owns_repository(other, stack));
    policy
}

/// Returns the names by which other stacks resolve `service`, and which its stack does not own.
fn shared_aliases(view: &View, service: &Service) -> Vec<String> {
    let Some(spec) = &service.spec else { return Vec::new() };
    let exported = service.exported_names();

    let mut names = Vec::new();
    for attachment in spec.networks() {
        let network = view.get::<Network>(attachment.network_id());
        if network.is_some_and(|network| stack_name(network) != stack_name(service)) {
            names.extend(spec.declared_names(attachment));
        }
    }
    names.retain(|name| exported.contains(name) && !service.owns_name(name));
    names
}

/// Stores the result of applying `request` to `old`, with everything that is derived from it.
fn replace(
    tx: &mut Transaction,
    old: &StackPolicy,
    request: &UpdateStackPolicyRequest,
) -> Result<(), ApiError> {
    let stack = request.stack.as_str();
    let host_access = Permission::from(PermissionKind::HostAccess);

    // Host access that has been confirmed stays requested, unless this request revokes it.
    let mut requested = old.clone();
    if old.transition() == PolicyTransition::HostAccess {
        requested.add(&host_access);
    }
    let mut policy = edit(requested, request)?;
    super::constraints::check_verifiable(tx.view(), &request.add_constraints)?;
    let mut cluster = stored_cluster(tx.view())?.clone();

    // Operators control the pace of a rolling update, so they could keep the old tasks forever.
    if policy.runtime != old.runtime && members::<Service>(tx.view(), stack).next().is_some() {
        return Err(ApiError::Conflict(format!(
            "cannot change the runtime of stack {stack} while it has services: run 'swarmctl stack \
             rm {stack}', set the runtime, and deploy the stack again"
        )));
    }

    let must_wait = policy.has_host_access()
        && policy.had_operators
        && !trust::raise(tx, stack, &mut policy, request.confirm)?;
    if must_wait {
        remove_entry(&mut policy.permissions, &host_access.to_string())?;
        policy.set_transition(PolicyTransition::HostAccess);
    } else {
        policy.set_transition(PolicyTransition::None);
        policy.confirmed_index = 0;
    }

    if policy.has_host_access() {
        policy.had_operators = false;
    } else if operators(tx.view(), stack).next().is_some() {
        // Operators also write through containers and builds, which the store does not record.
        policy.had_operators = true;
    }

    if policy.constraints != old.constraints {
        super::spec::constrain_existing_services(tx, stack, &policy.constraints)?;
    }

    cluster.stack_policies.insert(stack.to_owned(), policy);
    if cluster.stack_policies.len() > MAX_POLICIES {
        return Err(ApiError::Conflict(format!(
            "the cluster already has {MAX_POLICIES} stack policies: remove one with 'swarmctl stack \
             policy rm'"
        )));
    }
    tx.update(cluster)?;
    update_clients(tx)
}

fn edit(
    mut policy: StackPolicy,
    request: &UpdateStackPolicyRequest,
) -> Result<StackPolicy, ApiError> {
    let additions = request.allow.len().max(request.revoke.len());
    check_count("permissions", additions, MAX_PERMISSIONS)?;
    let constraints = request.add_constraints.len().max(request.remove_constraints.len());
    check_count("constraints", constraints, MAX_CONSTRAINTS)?;

    for text in &request.revoke {
        remove_entry(&mut policy.permissions, &parse_permission(text)?.to_string())?;
    }
    for text in &request.allow {
        policy.add(&parse_permission(text)?);
    }

    for text in &request.remove_constraints {
        remove_entry(&mut policy.constraints, &canonical_constraint(text)?)?;
    }
    for text in &request.add_constraints {
        let constraint = canonical_constraint(text)?;
        if !policy.constraints.contains(&constraint) {
            policy.constraints.push(constraint);
        }
    }
    check_count("permissions", policy.permissions.len(), MAX_PERMISSIONS)?;
    check_count("constraints", policy.constraints.len(), MAX_CONSTRAINTS)?;

    if let Some(name) = &request.runtime {
        swarm_api::container::runtime::check_name(name)
            .map_err(|error| ApiError::Invalid(error.to_string()))?;
        policy.runtime = swarm_api::container::runtime::canonical(name).to_owned();
    }
    if let Some(quota) = &request.quota {
        policy.quota = Some(quota.or(&policy.quota.unwrap_or_default()));
    }
    if let Some(retention) = &request.min_backup_retention {
        policy.min_backup_retention = Some(time::to_proto(time::to_std(retention)));
    }
    Ok(policy)
}

fn parse_permission(text: &str) -> Result<Permission, ApiError> {
    text.parse::<Permission>().map_err(|error| ApiError::Invalid(error.to_string()))
}

fn canonical_constraint(text: &str) -> Result<String, ApiError> {
    match Constraint::parse_satisfiable(text) {
        Ok(constraint) => Ok(constraint.to_string()),
        Err(error) => Err(ApiError::Invalid(error.to_string())),
    }
}

/// Removes an entry. Fails if there is none, because a wider one might still apply.
fn remove_entry(entries: &mut Vec<String>, entry: &str) -> Result<(), ApiError> {
    let Some(index) = entries.iter().position(|existing| existing == entry) else {
        let existing = if entries.is_empty() { "none".to_owned() } else { entries.join(", ") };
        let message = format!("the policy has no entry {entry}: it has {existing}");
        return Err(ApiError::NotFound(message));
    };
    entries.remove(index);
    Ok(())
}

fn check_count(noun: &str, count: usize, limit: usize) -> Result<(), ApiError> {
    if count > limit {
        return Err(ApiError::Invalid(format!("too many {noun}: {count}, the limit is {limit}")));
    }
    Ok(())
}

/// Copies into each client what nodes need to know about the policies of its stacks.
pub(crate) fn update_clients(tx: &mut Transaction) -> Result<(), ApiError> {
    let view = tx.view().clone();
    Ok(tx.update_clients(|client| {
        let mut images = BTreeSet::new();
        client.host_stacks.clear();
        for stack in &client.stacks {
            let Some(policy) = super::stored(&view, stack) else { continue };
            if policy.admits_operators() {
                images.extend(policy.values(PermissionKind::Image));
            } else {
                client.host_stacks.push(stack.clone());
            }
        }
        client.images = images.into_iter().map(str::to_owned).collect();
    })?)
}
