//! Keeps a template from the data of other stacks. The prefix of its stack is not enough: the key
//! `shop_db` in the stack `my` names the volume `db` of the stack `my_shop`.

use std::collections::BTreeSet;

use swarm_access::error::ApiError;
use swarm_api::container::mount::Type;
use swarm_api::{Service, StackSpec, Volume};
use swarm_control::operator::ownership::{named_volumes, stack_name};
use swarm_raft_store::View;

/// Returns the managed volumes of `stack` that exist already. Fails if one could belong to another stack.
pub fn find_existing<'a>(view: &View, stack: &'a StackSpec) -> Result<Vec<&'a str>, ApiError> {
    let containers = stack.services.iter().filter_map(|service| service.spec.as_ref()?.container());
    let mounts = containers.flat_map(|container| &container.mounts);
    let named = mounts.filter(|mount| mount.r#type() == Type::Volume && !mount.source.is_empty());
    let names: BTreeSet<&str> = named.map(|mount| mount.source.as_str()).collect();

    let mut existing = Vec::new();
    for name in names {
        if name.contains("{{") {
            return Err(ApiError::Invalid(format!(
                "the template's volume {name:?} has no fixed name"
            )));
        }

        // Only a managed volume is an object.
        let volume = view.by_name::<Volume>(name);
        let users = view
            .all::<Service>()
            .filter(|service| named_volumes(service).any(|m| m.source == name));
        let mut owners = volume.map(stack_name).into_iter().chain(users.map(stack_name));
        if owners.any(|owner| owner != stack.name) {
            return Err(ApiError::Conflict(format!(
                "the template would mount volume {name}, which does not belong to stack {}: use another \
                 stack name",
                stack.name
            )));
        }
        existing.extend(volume.map(|_| name));
    }
    Ok(existing)
}
