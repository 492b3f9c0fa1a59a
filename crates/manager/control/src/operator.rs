//! Authorization of writes by operators. An operator may change only objects in its stacks, using
//! names owned by these stacks, and within the stack quotas. [`crate::policy`] decides what the
//! services of a stack may use.
//!
//! The checks inspect a transaction's writes, so they apply to every RPC.
//!
//! An *operator* is an API client that may deploy but is not an admin. A stack that follows a Git
//! repository is deployed by a built-in operator, its *controller*.

use std::cell::OnceCell;

use swarm_access::error::ApiError;
use swarm_api::object::Stored;
use swarm_api::stack::gitops;
use swarm_api::*;
use swarm_raft_store::{Transaction, View};
use swarm_spec::permission;

pub mod ownership;
pub mod quota;
mod route_limits;
mod service;
pub(crate) mod usage;
mod volume;

use ownership::{Stacks, enters_stack, stack_name};

use crate::policy;

/// Rejects a transaction that `client` is not allowed to commit. `client` is `None` for the local
/// root user.
pub fn check(client: Option<&ApiClient>, before: &View, tx: &Transaction) -> Result<(), ApiError> {
    if let Some(client) = restricted_client(client) {
        OperatorAuthorizer::new(client, tx.view()).check_writes(tx)?;
        route_limits::check(client, tx)?;
        quota::check(tx)?;
    }

    // This check applies to admins too, whose new names may conflict with those of an operator.
    ownership::check_new_stacks(before, tx)
}

/// Denies reading the data of an object, which only clients that may change the object may do. Used
/// where a response would reveal the data, even if only through a comparison.
pub fn check_readable<T: Stored>(client: Option<&ApiClient>, object: &T) -> Result<(), ApiError> {
    match restricted_client(client) {
        Some(client) => check_access(client, object),
        None => Ok(()),
    }
}

/// Denies a request on a stack that `client` may not change, even if the request would write
/// nothing.
pub fn check_stack(client: Option<&ApiClient>, stack: &str) -> Result<(), ApiError> {
    if let Some(client) = client
        && !client.may_change(stack)
    {
        return Err(out_of_scope(client, &format!("stack {stack} is out of scope")));
    }
    Ok(())
}

/// Denies a request on the volume `name` or its backups, unless `client` could mount the volume.
pub fn check_volume(client: Option<&ApiClient>, view: &View, name: &str) -> Result<(), ApiError> {
    let Some(client) = restricted_client(client) else { return Ok(()) };
    OperatorAuthorizer::new(client, view).check_volume_access(name)
}

/// Returns the client unless it is an admin.
pub fn restricted_client(client: Option<&ApiClient>) -> Option<&ApiClient> {
    client.filter(|client| client.role() != ClientRole::Admin)
}

/// Denies access to system objects, and to objects outside of the stacks that `client` may change.
fn check_access<T: Stored>(client: &ApiClient, object: &T) -> Result<(), ApiError> {
    let noun = T::NOUN;
    let name = object.name();
    if stack::is_system(object.labels()) {
        return Err(admin_only(client, &format!("{noun} {name} is a system object")));
    }

    let stack = stack_name(object);
    if client.may_change(stack) {
        return Ok(());
    }
    let owner = if stack.is_empty() { "no stack".into() } else { format!("stack {stack}") };
    Err(out_of_scope(client, &format!("{noun} {name} belongs to {owner}")))
}

fn out_of_scope(client: &ApiClient, reason: &str) -> ApiError {
    ApiError::Denied(format!(
        "{reason}: client {} may {}",
        client.name,
        client.describe_permissions()
    ))
}

fn admin_only(client: &ApiClient, reason: &str) -> ApiError {
    let name = &client.name;
    ApiError::Denied(format!("{reason}: this requires an admin, and client {name} is an operator"))
}

/// Authorization context: an operator and the cluster state after its transaction.
struct OperatorAuthorizer<'a> {
    client: &'a ApiClient,
    view: &'a View,
    /// Computed lazily because it scans every object.
    stacks: OnceCell<Stacks<'a>>,
}

impl<'a> OperatorAuthorizer<'a> {
    fn new(client: &'a ApiClient, view: &'a View) -> Self {
        Self { client, view, stacks: OnceCell::new() }
    }

    fn stacks(&self) -> &Stacks<'a> {
        self.stacks.get_or_init(|| Stacks::from_view(self.view))
    }

    fn check_writes(&self, tx: &Transaction) -> Result<(), ApiError> {
        for (before, after) in tx.changes::<Service>() {
            self.check_service(before, after)?;
        }

        for (before, after) in tx.changes::<Network>() {
            // Deploying a service allocates addresses in its networks, which may be shared with
            // other stacks. That write does not count as a change of the network.
            if let (Some(before), Some(after)) = (before, after)
                && before.spec == after.spec
                && before.pending_delete == after.pending_delete
            {
                continue;
            }
            self.check_object(before, after, |network| {
                permission::restricted_network_setting(network.spec.as_ref()?)
            })?;
        }

        for (before, after) in tx.changes::<Secret>() {
            self.check_object(before, after, |secret| {
                permission::restricted_secret_setting(secret.spec.as_ref()?)
            })?;
        }

        for (before, after) in tx.changes::<Config>() {
            self.check_object(before, after, |config| {
                permission::restricted_config_setting(config.spec.as_ref()?)
            })?;
        }

        for (before, after) in tx.changes::<Stack>() {
            for stack in [before, after].into_iter().flatten() {
                self.check_writable(stack)?;
            }
        }

        for (before, after) in tx.changes::<Task>() {
            if let Some(after) = after {
                self.check_task(before, after)?;
            }
        }

        for (before, after) in tx.changes::<Volume>() {
            if let Some(after) = after {
                self.check_volume_destination(before, after)?;
            }
        }
        Ok(())
    }

    /// Checks a write to an object. `restricted_setting` returns the object's first setting that
    /// requires host access.
    fn check_object<T: Stored>(
        &self,
        before: Option<&T>,
        after: Option<&T>,
        restricted_setting: fn(&T) -> Option<String>,
    ) -> Result<(), ApiError> {
        self.check_ownership(before, after)?;

        for object in [before, after].into_iter().flatten() {
            let policy = policy::effective(self.view, stack_name(object));
            if let Some(setting) = restricted_setting(object)
                && !policy.is_some_and(StackPolicy::has_host_access)
            {
                let reason = format!("{} {} has {setting}", T::NOUN, object.name());
                return Err(admin_only(self.client, &reason));
            }
        }
        Ok(())
    }

    /// Checks that the object is in one of the operator's stacks before and after the write. If the
    /// object enters a stack, that stack must own its name.
    fn check_ownership<T: Stored>(
        &self,
        before: Option<&T>,
        after: Option<&T>,
    ) -> Result<(), ApiError> {
        for object in [before, after].into_iter().flatten() {
            self.check_writable(object)?;
        }

        if let Some(after) = after
            && enters_stack(before, after)
        {
            self.stacks().check_name(after)?;
        }
        Ok(())
    }

    fn check_writable<T: Stored>(&self, object: &T) -> Result<(), ApiError> {
        check_access(self.client, object)?;
        self.check_trust_level(stack_name(object))
    }

    /// Denies a write to a stack that is not restricted. The client was read at the start of the
    /// request, so it does not show whether an admin has changed the policy since.
    fn check_trust_level(&self, stack: &str) -> Result<(), ApiError> {
        // A stack with host access follows only a repository that an admin has selected.
        let is_controller = gitops::controlled_stack(&self.client.id).is_some();
        let policy = if is_controller {
            policy::effective(self.view, stack)
        } else {
            policy::stored(self.view, stack)
        };

        match policy {
            Some(policy) if is_controller || policy.admits_operators() => Ok(()),
            Some(_) => Err(admin_only(self.client, &format!("stack {stack} has host access"))),
            None => Err(ApiError::Denied(format!(
                "stack {stack} has no policy: an admin can create one with 'swarmctl stack policy \
                 set {stack}'"
            ))),
        }
    }
}
