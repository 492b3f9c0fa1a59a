//! Enforcement of stack policies. See `docs/design/access.md`.
//!
//! Every transaction preserves these invariants, regardless of the caller:
//!
//! - The services of a restricted stack use only what its policy allows (`compliance`).
//! - No service with host access uses anything that an operator can write (`host_inputs`).
//! - Each service has the restrictions of its stack's current policy.
//!
//! [`crate::operator`] decides who may write a stack at all.

pub mod change;
mod compliance;
pub(crate) mod constraints;
mod dns_names;
pub mod handlers;
mod host_inputs;
mod host_ports;
mod previous_spec;
pub(crate) mod spec;
pub mod transitions;
mod trust;
pub(crate) mod volumes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use swarm_access::error::ApiError;
use swarm_api::object::Stored;
use swarm_api::stack::policy::{Permission, PermissionKind, grant_command};
use swarm_api::stack::stack_of;
use swarm_api::{
    ApiClient, Cluster, Network, PolicyTransition, Secret, Service, Stack, StackPolicy, Task,
};
use swarm_raft_store::{Transaction, View};
use swarm_spec::permission::Need;

use self::compliance::Compliance;
use self::host_inputs::HostInputs;
use crate::operator::ownership::members;
use crate::operator::{check_stack, restricted_client};
use crate::stack::clone;

/// The policy of a followed stack that has no stored one. An admin adds the ports, domains and
/// networks, usually those of the first commit.
static REPOSITORY_POLICY: LazyLock<StackPolicy> =
    LazyLock::new(|| StackPolicy::from_iter([Permission::from(PermissionKind::Builds)]));

/// Returns the policy that an admin has stored for `stack`, or else for its parent if it is a clone.
pub fn stored<'v>(view: &'v View, stack: &str) -> Option<&'v StackPolicy> {
    view.cluster()?.stack_policies.get(holder(view, stack))
}

/// Returns the stack under whose name an admin changes the policy of `stack`.
pub(crate) fn holder<'a>(view: &'a View, stack: &'a str) -> &'a str {
    let has_policy = view.cluster().is_some_and(|c| c.stack_policies.contains_key(stack));
    match clone::find(view, stack) {
        Some(state) if !has_policy && !state.parent.is_empty() => &state.parent,
        _ => stack,
    }
}

/// Returns the policy that applies to `stack`, or `None` if only admins may write it.
pub fn effective<'v>(view: &'v View, stack: &str) -> Option<&'v StackPolicy> {
    if let Some(policy) = stored(view, stack) {
        return Some(policy);
    }

    let is_followed = |name: &str| view.by_name::<Stack>(name).is_some_and(|s| s.follow.is_some());
    (is_followed(stack) || is_followed(holder(view, stack))).then(|| &*REPOSITORY_POLICY)
}

/// Returns the effective policies by stack name.
pub fn all(view: &View) -> BTreeMap<&str, &StackPolicy> {
    let with_policy = view.cluster().into_iter().flat_map(|cluster| cluster.stack_policies.keys());
    let names = with_policy.map(String::as_str).chain(view.all::<Stack>().map(Stack::name));
    names.filter_map(|stack| Some((stack, effective(view, stack)?))).collect()
}

/// Returns the client that syncs `stack`, if it follows a repository.
pub fn controller(view: &View, stack: &Stack) -> Option<ApiClient> {
    stack.controller(view.cluster()?)
}

/// Denies `action`, such as "building an image", unless the policy of `stack` allows `kind`.
pub fn require(
    view: &View,
    stack: &str,
    kind: PermissionKind,
    action: &str,
) -> Result<(), ApiError> {
    if effective(view, stack).is_some_and(|policy| policy.allows(kind)) {
        return Ok(());
    }
    Err(denial(stack, action, &[kind.into()]))
}

/// Denies `client` the use of `secret` in a service of `stack`. `kind` is the permission that a
/// secret of another stack needs. For callers whose errors reveal something about the data, and who
/// therefore cannot rely on the checks at the end of the transaction.
pub fn check_secret_use(
    client: Option<&ApiClient>,
    view: &View,
    stack: &str,
    secret: &Secret,
    kind: PermissionKind,
) -> Result<(), ApiError> {
    if restricted_client(client).is_none() {
        return Ok(());
    }
    check_stack(client, stack)?;

    let Some(Need { permission, setting }) =
        compliance::file_need(stack, kind, secret, &secret.version_of)
    else {
        return Ok(());
    };
    if effective(view, stack).is_some_and(|policy| policy.permits(&permission)) {
        return Ok(());
    }
    Err(denial(stack, &setting, &[permission]))
}

/// Denies connecting a running task of `stack` to a network that its policy does not allow.
pub(crate) fn check_network_use(
    view: &View,
    stack: &str,
    network: &Network,
) -> Result<(), ApiError> {
    let Some(policy) = effective(view, stack) else { return Ok(()) };
    match compliance::network_need(stack, policy, network) {
        Some(Need { permission, setting }) if !policy.permits(&permission) => {
            Err(denial(stack, &setting, &[permission]))
        }
        _ => Ok(()),
    }
}

/// Returns the error for `subject`, with the command that adds the missing `permissions`.
fn denial(stack: &str, subject: &str, permissions: &[Permission]) -> ApiError {
    let command = grant_command(stack, permissions);
    let raises_level = permissions.iter().any(|needed| needed.kind == PermissionKind::HostAccess);
    let effect =
        if raises_level { ", after which operators can only scale and restart it" } else { "" };
    let message = format!(
        "the policy of stack {stack} does not allow {subject}: an admin can run '{command}'{effect}"
    );
    ApiError::MissingPermissions(message, permissions.iter().map(Permission::to_string).collect())
}

/// Rejects a new policy that the existing services violate, and updates the restrictions of the
/// services that `tx` affects. Runs before the features derive routes from these restrictions.
pub(crate) fn complete(tx: &mut Transaction) -> Result<(), ApiError> {
    let changed_stacks = stacks_with_new_policy(tx);

    // A policy in a transition is checked when that ends.
    let mut settled_stacks = changed_stacks.clone();
    settled_stacks.retain(|stack| {
        stored(tx.view(), stack).is_none_or(|policy| policy.transition() == PolicyTransition::None)
    });
    if !settled_stacks.is_empty() {
        check_existing_workloads(tx.view(), &settled_stacks)?;
    }
    previous_spec::discard_forbidden(tx, &changed_stacks)?;

    let view = tx.view().clone();
    let mut affected: BTreeMap<&str, &Service> = BTreeMap::new();
    for (before, after) in tx.changes::<Service>() {
        let Some(after) = after else { continue };
        // The job of an ACME hook is in no stack, but has the restrictions of its template.
        let is_outside_stacks = before.into_iter().chain([after]).all(|s| stack_of(s).is_empty());
        if !is_outside_stacks && let Some(service) = view.get::<Service>(after.id()) {
            affected.insert(service.id.as_str(), service);
        }
    }
    for stack in &changed_stacks {
        affected.extend(members::<Service>(&view, stack).map(|s| (s.id.as_str(), s)));
    }

    for service in affected.into_values() {
        let policy = effective(&view, stack_of(service));
        let restrictions =
            policy.filter(|_| !is_debug_session(service)).and_then(StackPolicy::restrictions);
        if restrictions != service.restrictions {
            tx.update(Service { restrictions, ..service.clone() })?;
        }
    }
    Ok(())
}

/// Returns the stacks whose effective policy `tx` changes.
fn stacks_with_new_policy(tx: &Transaction) -> BTreeSet<String> {
    let mut stacks = BTreeSet::new();
    for change in tx.changes::<Cluster>() {
        let (Some(before), Some(after)) = change else { continue };
        let (old, new) = (&before.stack_policies, &after.stack_policies);
        let names = old.keys().chain(new.keys());
        stacks.extend(names.filter(|name| old.get(*name) != new.get(*name)).cloned());
    }

    // The built-in policy applies while the stack is followed.
    let is_followed = |stack: Option<&Stack>| stack.is_some_and(|stack| stack.follow.is_some());
    for (before, after) in tx.changes::<Stack>() {
        if is_followed(before) != is_followed(after)
            && let Some(stack) = before.or(after)
            && stored(tx.view(), stack.name()).is_none()
        {
            stacks.insert(stack.name().to_owned());
        }
    }

    if !stacks.is_empty() {
        let view = tx.view();
        let clones = view.all::<Stack>().filter(|stack| {
            stack.clone_state.as_ref().is_some_and(|state| stacks.contains(&state.parent))
        });
        let names: Vec<String> = clones.map(|stack| stack.name().to_owned()).collect();
        stacks.extend(names);
    }
    stacks
}

/// Checks the services and tasks of the cluster against the new policies of `stacks`.
fn check_existing_workloads(view: &View, stacks: &BTreeSet<String>) -> Result<(), ApiError> {
    // A task keeps its rights until it stops, and an operator can delay an update indefinitely.
    let live_tasks: Vec<&Task> = view.all::<Task>().filter(|task| may_run(task)).collect();

    for stack in stacks {
        let Some(policy) = effective(view, stack) else { continue };
        let mut compliance = Compliance::new(view, stack, policy);
        for service in members::<Service>(view, stack).filter(|service| !is_debug_session(service))
        {
            compliance.add_service(service)?;
            host_ports::check_unshared(view, service, policy)?;
        }

        for &task in &live_tasks {
            // If the service has moved to this stack, the task is restarted with its new labels.
            let service = view.get::<Service>(task.service_id());
            if swarm_api::stack::namespace(task.service_annotations.as_ref()) == stack
                || service.is_some_and(|service| stack_of(service) == stack)
            {
                compliance.add_task(task)?;

                // A restricted stack's old task may have a port that it has given up to another.
                if service.is_some_and(|service| !service.is_restricted())
                    && let Some(old) = compliance::outdated_definition(view, task)
                {
                    host_ports::check_unshared(view, &old, policy)?;
                }
            }
        }
        compliance.finish()?;
    }

    let inputs = HostInputs::new(view);
    view.all::<Service>().try_for_each(|service| inputs.check(service))?;
    for task in live_tasks {
        compliance::outdated_definition(view, task).map_or(Ok(()), |old| inputs.check(&old))?;
    }
    Ok(())
}

fn may_run(task: &Task) -> bool {
    task.should_run() || !task.is_terminal()
}

/// Rejects a transaction whose services break one of the invariants.
pub(crate) fn check(client: Option<&ApiClient>, tx: &Transaction) -> Result<(), ApiError> {
    let view = tx.view();
    let is_admin = restricted_client(client).is_none();
    let inputs = HostInputs::new(view);

    // One error names everything that a deployment lacks, so that one command can allow it.
    let mut by_stack: BTreeMap<&str, Compliance<'_>> = BTreeMap::new();
    for (before, after) in tx.changes::<Service>() {
        let Some(service) = after else { continue };

        // Restarting a paused update makes its older previous spec the target of a rollback again.
        let resumes_update = before.is_some_and(Service::is_update_paused)
            && compliance::after_rollback(view, service).is_some();
        let is_unchanged =
            !resumes_update && before.is_some_and(|old| spec::keeps_definition(old, service));
        if is_unchanged || (is_admin && is_debug_session(service)) {
            continue;
        }
        inputs.check(service)?;

        let stack = stack_of(service);
        let Some(policy) = effective(view, stack) else { continue };
        let compliance =
            by_stack.entry(stack).or_insert_with(|| Compliance::new(view, stack, policy));

        // No admin has agreed to the built-in policy, so it binds them only to the trust level.
        if is_admin && stored(view, stack).is_none() {
            compliance.add_host_access(service);
            if let Some(restored) = compliance::after_rollback(view, service) {
                compliance.add_host_access(&restored);
            }
        } else {
            compliance.add_service(service)?;
        }

        // A service that enters the stack brings the tasks of its earlier specs.
        if before.is_some_and(|old| stack_of(old) != stack) {
            for task in view.outdated_tasks(service).filter(|task| may_run(task)) {
                compliance.add_task(task)?;
            }
        }
    }

    by_stack.into_values().try_for_each(Compliance::finish)?;
    host_ports::check_conflicts(tx)?;
    dns_names::check_conflicts(tx)
}

/// Returns whether the service is a job of `swarmctl debug`, whose only host access is that it joins
/// the namespaces of a task in the same stack. Admins may run it in a restricted stack.
fn is_debug_session(service: &Service) -> bool {
    let Some(task) = service.task_spec() else { return false };
    let Some(container) = &task.container else { return false };
    let Some(access) = &container.host_access else { return false };
    let joins_own_stack = access.pid_service == access.network_service
        && swarm_api::stack::strip_prefix(&access.pid_service, stack_of(service)).is_some();
    if !joins_own_stack
        || !container.labels.contains_key(swarm_api::service::one_off::DEBUGGED_TASK_LABEL)
    {
        return false;
    }

    // Operators can set the label, so it must not exempt anything else that an admin adds later.
    let mut rest = task.clone();
    let container = rest.container.get_or_insert_default();
    container.edit_host_access(|access| {
        access.pid_service.clear();
        access.network_service.clear();
    });
    container.cap_add.retain(|name| name != "CAP_SYS_PTRACE");
    swarm_spec::permission::first_host_access(&rest).is_none()
}
