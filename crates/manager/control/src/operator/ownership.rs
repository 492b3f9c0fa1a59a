//! Name ownership. A stack owns the names that start with `STACK_`. If several stacks match, as
//! `shop` and `shop_db` do for `shop_db_data`, the longest one owns the name.
//!
//! A stack is *nested* in another if its name has the other's prefix, as `shop_db` is in `shop`,
//! which then *encloses* it. A stack is *operated* if an operator is assigned to it or if it
//! follows a Git repository.

use std::collections::{BTreeMap, BTreeSet};

use swarm_access::error::ApiError;
use swarm_api::container::mount::Type;
use swarm_api::object::Stored;
use swarm_api::*;
use swarm_raft_store::{Transaction, View};
use swarm_spec::volume::claim::literal_prefix;

/// Returns the object's stack name, or an empty string if it has none.
pub fn stack_name<T: Stored>(object: &T) -> &str {
    let stack = object.labels().and_then(|labels| labels.get(stack::NAMESPACE_LABEL));
    stack.map_or("", String::as_str)
}

/// Returns whether a write creates the object or changes its stack.
pub(super) fn enters_stack<T: Stored>(before: Option<&T>, after: &T) -> bool {
    before.is_none_or(|before| stack_name(before) != stack_name(after))
}

/// Returns the objects of kind `T` that belong to `stack`.
pub fn members<'v, T: Stored>(view: &'v View, stack: &str) -> impl Iterator<Item = &'v T> {
    view.by_stack(stack)
}

/// Returns whether any service, network, secret or config belongs to `stack`.
pub fn has_members(view: &View, stack: &str) -> bool {
    members::<Service>(view, stack).next().is_some()
        || members::<Network>(view, stack).next().is_some()
        || members::<Secret>(view, stack).next().is_some()
        || members::<Config>(view, stack).next().is_some()
}

/// Returns the stacks that are assigned to operators.
fn assigned_stacks(view: &View) -> BTreeSet<&str> {
    view.clients().flat_map(|client| &client.stacks).map(String::as_str).collect()
}

/// Returns the stacks that follow a repository. Their controllers are operators.
fn followed_stacks(view: &View) -> impl Iterator<Item = &str> {
    view.all::<Stack>().filter(|stack| stack.follow.is_some()).map(Stack::name)
}

/// Returns the mounts of named volumes in a service's spec.
pub fn named_volumes(service: &Service) -> impl Iterator<Item = &Mount> {
    let container = service.spec.as_ref().and_then(ServiceSpec::container);
    let mounts = container.into_iter().flat_map(|container| &container.mounts);
    mounts.filter(|mount| mount.r#type() == Type::Volume && !mount.source.is_empty())
}

/// Named object or volume that belongs to a stack.
struct StackMember<'a> {
    /// ID of the object. For a volume, the ID of the service that mounts it.
    id: &'a str,
    stack: &'a str,
    noun: &'static str,
    name: &'a str,
}

impl<'a> StackMember<'a> {
    fn from_object<T: Stored>(object: &'a T) -> Self {
        Self { id: object.id(), stack: stack_name(object), noun: T::NOUN, name: object.name() }
    }

    /// Returns all services, networks, secrets, configs and mounted volumes.
    fn all(view: &'a View) -> impl Iterator<Item = Self> {
        let services = view.all::<Service>().flat_map(Self::service_and_volumes);
        let networks = view.all::<Network>().map(Self::from_object);
        let secrets = view.all::<Secret>().map(Self::from_object);
        let configs = view.all::<Config>().map(Self::from_object);
        services.chain(networks).chain(secrets).chain(configs)
    }

    fn service_and_volumes(service: &'a Service) -> impl Iterator<Item = Self> {
        let volumes = named_volumes(service).map(move |mount| Self {
            noun: "volume",
            name: &mount.source,
            ..Self::from_object(service)
        });
        std::iter::once(Self::from_object(service)).chain(volumes)
    }
}

/// The stacks that have objects or a policy.
pub struct Stacks<'a> {
    names: BTreeSet<&'a str>,
}

impl<'a> Stacks<'a> {
    pub fn from_view(view: &'a View) -> Self {
        let mut stacks: BTreeSet<&str> = crate::policy::all(view).into_keys().collect();
        stacks.extend(view.all::<Service>().map(stack_name));
        stacks.extend(view.all::<Network>().map(stack_name));
        stacks.extend(view.all::<Secret>().map(stack_name));
        stacks.extend(view.all::<Config>().map(stack_name));

        // Objects outside of stacks have the empty stack name.
        stacks.remove("");
        Self { names: stacks }
    }

    /// Returns the names of all stacks.
    pub(crate) fn names(&self) -> impl Iterator<Item = &'a str> {
        self.names.iter().copied()
    }

    /// Returns the stacks whose names start with `STACK_`, such as `shop_db` for `shop`.
    pub fn nested_in(&self, stack: &str) -> impl Iterator<Item = &'a str> {
        self.names().filter(move |other| stack::strip_prefix(other, stack).is_some())
    }

    /// Rejects an object if its stack does not own its name.
    pub fn check_name<T: Stored>(&self, object: &T) -> Result<(), ApiError> {
        let name = object.name();
        let stack = stack_name(object);
        let deny = |reason: String| Err(ApiError::Denied(format!("{} {name}: {reason}", T::NOUN)));

        if !name.starts_with(&format!("{stack}_")) {
            return deny(format!("names in stack {stack} must start with {stack}_"));
        }

        // Stack `shop` may not create `shop_db_data` if there is a stack `shop_db`.
        match self.nested_in(stack).find(|other| stack::strip_prefix(name, other).is_some()) {
            Some(owner) => deny(format!("names that start with {owner}_ belong to stack {owner}")),
            None => Ok(()),
        }
    }
}

/// Rejects a new stack that would take over names from an enclosing stack.
///
/// Suppose that stack `shop` has a secret `shop_db_password`. A new stack `shop_db` would own that
/// name, because the longest prefix wins. This is rejected if either stack is operated.
pub fn check_new_stacks(before: &View, tx: &Transaction) -> Result<(), ApiError> {
    let view = tx.view();
    let mut operated = assigned_stacks(view);
    operated.extend(followed_stacks(view));
    if operated.is_empty() {
        return Ok(());
    }

    // The candidates for new stacks are the operated ones and those that have received an object. A
    // stack that was operated before the transaction is not new.
    let operated_before = operated_stacks_before(before, tx);
    let stacks_by_added_id: BTreeMap<&str, &str> = added_to_stack::<Service>(tx)
        .chain(added_to_stack::<Network>(tx))
        .chain(added_to_stack::<Secret>(tx))
        .chain(added_to_stack::<Config>(tx))
        .collect();
    let candidates: BTreeSet<&str> =
        stacks_by_added_id.values().chain(&operated).copied().collect();

    for &stack in candidates.difference(&operated_before) {
        // Only a name with an underscore can be nested in another stack.
        if !stack.contains('_') {
            continue;
        }

        // A candidate is new if it has just become operated, or if this transaction has added all
        // of its members.
        let mut members = StackMember::all(view).filter(|member| member.stack == stack);
        let is_new = operated.contains(stack)
            || members.all(|member| stacks_by_added_id.contains_key(member.id));
        if is_new {
            check_takes_no_names(view, stack, &operated)?;
        }
    }
    Ok(())
}

/// Rejects `stack` if an enclosing stack has a name with its prefix, and one of the two stacks is
/// in `operated`.
fn check_takes_no_names(
    view: &View,
    stack: &str,
    operated: &BTreeSet<&str>,
) -> Result<(), ApiError> {
    for StackMember { noun, name, stack: owner, .. } in StackMember::all(view) {
        let involves_operator = operated.contains(stack) || operated.contains(owner);
        let is_enclosing = stack::strip_prefix(stack, owner).is_some();

        if involves_operator && is_enclosing && may_have_prefix(name, stack) {
            return Err(ApiError::Conflict(format!(
                "stack {stack} would own the name of {noun} {name} in stack {owner}: choose a \
                 stack name that does not start with {owner}_"
            )));
        }
    }
    Ok(())
}

/// Returns the stacks that had an operator before the transaction, or that followed a repository
/// then and still do.
fn operated_stacks_before<'a>(view_before: &'a View, tx: &'a Transaction) -> BTreeSet<&'a str> {
    let mut followed: BTreeSet<&str> = followed_stacks(tx.view()).collect();
    for (before, after) in tx.changes::<Stack>() {
        let was_followed = before.is_some_and(|stack| stack.follow.is_some());
        if !was_followed && let Some(after) = after {
            followed.remove(after.name());
        }
    }

    let mut stacks = assigned_stacks(view_before);
    stacks.extend(followed);
    stacks
}

/// Returns the ID and stack of each object that the transaction added to a stack.
fn added_to_stack<T: Stored>(tx: &Transaction) -> impl Iterator<Item = (&str, &str)> {
    tx.changes::<T>().filter_map(|(before, after)| {
        let after = after?;
        if !enters_stack(before, after) {
            return None;
        }
        Some((after.id().as_str(), stack_name(after)))
    })
}

/// Returns whether a name, which may be a template, can start with the prefix of `stack`.
pub fn may_have_prefix(name: &str, stack: &str) -> bool {
    let (literal, is_template) = literal_prefix(name);
    if stack::strip_prefix(literal, stack).is_some() {
        return true;
    }

    // A template such as `sh{{...}}` can expand to `shop_data`.
    let stack_starts_with_literal =
        stack.get(..literal.len()).is_some_and(|head| head.eq_ignore_ascii_case(literal));
    is_template && stack_starts_with_literal
}
