//! Name ownership. A stack owns the names that start with `STACK_`. If several stacks match, as
//! `shop` and `shop_db` do for `shop_db_data`, the longest one owns the name.

use std::collections::{BTreeMap, BTreeSet};

use swarm_access::error::ApiError;
use swarm_api::mount::Type;
use swarm_api::object::Stored;
use swarm_api::*;
use swarm_raft_store::{Transaction, View};

/// Returns the object's stack name, or an empty string if it has none.
pub fn stack_name<T: Stored>(object: &T) -> &str {
    let stack = object.labels().and_then(|labels| labels.get(stack::NAMESPACE_LABEL));
    stack.map_or("", String::as_str)
}

/// Returns the objects of kind `T` that belong to `stack`.
pub fn members<'v, T: Stored>(view: &'v View, stack: &str) -> impl Iterator<Item = &'v T> {
    view.all::<T>().filter(move |object| stack_name(*object) == stack)
}

/// Returns whether any service, network, secret or config belongs to `stack`.
pub fn has_members(view: &View, stack: &str) -> bool {
    StackMember::all(view).any(|member| member.stack == stack)
}

/// Returns the stacks that are assigned to operators.
pub fn assigned_stacks(cluster: Option<&Cluster>) -> BTreeSet<&str> {
    let clients = cluster.into_iter().flat_map(|cluster| &cluster.api_clients);
    clients.flat_map(|client| &client.stacks).map(String::as_str).collect()
}

/// Returns the stacks that follow a repository. Their controllers are operators, but they have no dedicated quota.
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
        let services = view.all::<Service>().flat_map(|service| {
            let volume = |mount: &'a Mount| Self {
                noun: "volume",
                name: &mount.source,
                ..Self::from_object(service)
            };
            let volumes: Vec<Self> = named_volumes(service).map(volume).collect();
            std::iter::once(Self::from_object(service)).chain(volumes)
        });
        let networks = view.all::<Network>().map(Self::from_object);
        let secrets = view.all::<Secret>().map(Self::from_object);
        services.chain(networks).chain(secrets).chain(view.all::<Config>().map(Self::from_object))
    }
}

/// The stacks that have objects, an operator or a quota.
pub struct Stacks<'a>(BTreeSet<&'a str>);

impl<'a> Stacks<'a> {
    pub fn from_view(view: &'a View) -> Self {
        let mut stacks = assigned_stacks(view.cluster());
        let quotas = view.cluster().into_iter().flat_map(|cluster| cluster.stack_quotas.keys());
        stacks.extend(quotas.map(String::as_str));
        stacks.extend(followed_stacks(view));
        stacks.extend(view.all::<Service>().map(stack_name));
        stacks.extend(view.all::<Network>().map(stack_name));
        stacks.extend(view.all::<Secret>().map(stack_name));
        stacks.extend(view.all::<Config>().map(stack_name));
        stacks.remove("");
        Self(stacks)
    }

    /// Returns the stacks whose names start with `STACK_`, such as `shop_db` for `shop`. Returns all stacks if `stack` is empty.
    pub fn nested_in(&self, stack: &str) -> impl Iterator<Item = &'a str> {
        let is_nested =
            move |other: &&str| stack.is_empty() || stack::strip_prefix(other, stack).is_some();
        self.0.iter().copied().filter(is_nested)
    }

    /// Rejects an object if its stack does not own its name.
    pub fn check_name<T: Stored>(&self, view: &View, object: &T) -> Result<(), ApiError> {
        let (noun, name, stack) = (T::NOUN, object.name(), stack_name(object));
        let deny = |reason: String| Err(ApiError::Denied(format!("{noun} {name}: {reason}")));
        if stack.is_empty() {
            if is_reserved(view, name) {
                return deny("the name is reserved for a system object or matches an ID".into());
            }
        } else {
            name::validate_service(stack)
                .map_err(|error| ApiError::Invalid(format!("stack: {error}")))?;
            if !name.starts_with(&format!("{stack}_")) {
                return deny(format!("names in stack {stack} must start with {stack}_"));
            }
        }
        match self.nested_in(stack).find(|other| stack::strip_prefix(name, other).is_some()) {
            Some(owner) => deny(format!("names that start with {owner}_ belong to stack {owner}")),
            None => Ok(()),
        }
    }
}

/// Returns whether a name without a stack prefix could be mistaken for another object. Lookups prefer names to ID
/// prefixes, and IDs never contain the underscore of a stack prefix.
fn is_reserved(view: &View, name: &str) -> bool {
    let first_label = name.split('.').next().unwrap_or_default();
    let mut ids = StackMember::all(view)
        .map(|member| member.id)
        .chain(view.all::<Task>().map(|task| task.id.as_str()));
    let may_be_id =
        name.len() >= id::SHORT_ID_LEN && name.bytes().all(|b| b.is_ascii_alphanumeric());
    first_label.eq_ignore_ascii_case(stack::REGISTRY_NAME)
        || first_label.to_ascii_lowercase().starts_with(stack::REGISTRY_CACHE_PREFIX)
        || (may_be_id && ids.any(|id| id.starts_with(name)))
}

/// Rejects a new stack, such as `shop_db`, if an enclosing stack, such as `shop`, already has names with the new prefix
/// and either stack has an operator. Otherwise the new stack would adopt a secret or volume created by the enclosing
/// stack.
pub fn check_new_stacks(tx: &Transaction) -> Result<(), ApiError> {
    let view = tx.view();
    let mut assigned_now = assigned_stacks(view.cluster());
    assigned_now.extend(followed_stacks(view));
    if assigned_now.is_empty() {
        return Ok(());
    }
    let cluster_before = tx.changes::<Cluster>().next().map_or(view.cluster(), |(old, _)| old);
    let mut assigned_before = assigned_stacks(cluster_before);
    let unfollowed =
        tx.changes::<Stack>().filter(|(old, _)| old.is_none_or(|s| s.follow.is_none()));
    let unfollowed: BTreeSet<&str> =
        unfollowed.filter_map(|(_, new)| new.map(Stack::name)).collect();
    assigned_before.extend(followed_stacks(view).filter(|stack| !unfollowed.contains(stack)));
    let objects = added_to_stack::<Service>(tx).chain(added_to_stack::<Network>(tx));
    let added_objects: BTreeMap<&str, &str> =
        objects.chain(added_to_stack::<Secret>(tx)).chain(added_to_stack::<Config>(tx)).collect();
    let candidates: BTreeSet<&str> = added_objects.values().chain(&assigned_now).copied().collect();
    for stack in candidates.difference(&assigned_before).filter(|stack| stack.contains('_')) {
        let is_assigned = assigned_now.contains(stack);
        let existed = |member: StackMember<'_>| {
            member.stack == *stack && !added_objects.contains_key(member.id)
        };
        if !is_assigned && StackMember::all(view).any(existed) {
            continue;
        }
        let overlaps = |member: &StackMember<'_>| {
            (is_assigned || assigned_now.contains(member.stack))
                && stack::strip_prefix(stack, member.stack).is_some()
                && may_have_prefix(member.name, stack)
        };
        if let Some(StackMember { noun, name, stack: other, .. }) =
            StackMember::all(view).find(overlaps)
        {
            return Err(ApiError::Conflict(format!(
                "stack {stack} would own the name of {noun} {name} in stack {other}: choose a \
                 stack name that does not start with {other}_"
            )));
        }
    }
    Ok(())
}

/// Returns the ID and stack of each object that the transaction added to a stack.
fn added_to_stack<T: Stored>(tx: &Transaction) -> impl Iterator<Item = (&str, &str)> {
    tx.changes::<T>().filter_map(|(before, after)| {
        let after = after.filter(|after| before.map(stack_name) != Some(stack_name(*after)))?;
        Some((after.id(), stack_name(after)))
    })
}

/// Returns the text before the first template action in `name`, and whether `name` contains an action.
pub fn literal_prefix(name: &str) -> (&str, bool) {
    // `{{-` also trims the white space before it.
    name.split_once("{{").map_or((name, false), |(literal, _)| (literal.trim_end(), true))
}

/// Returns whether a name, which may be a template, can start with the prefix of `stack`.
pub fn may_have_prefix(name: &str, stack: &str) -> bool {
    let (literal, is_template) = literal_prefix(name);
    let head = stack.get(..literal.len());
    stack::strip_prefix(literal, stack).is_some()
        || (is_template && head.is_some_and(|head| head.eq_ignore_ascii_case(literal)))
}
