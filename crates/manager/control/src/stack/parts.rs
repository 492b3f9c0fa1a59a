//! Decides what the removal of a stack deletes, and what it keeps.
//!
//! A stack with data loses only its services and networks. Any of its secrets, configs, variables and
//! Compose files can have the password or the key without which that data is useless, and no spec
//! shows which one does.

use swarm_api::object::Stored;
use swarm_api::text::natural_sort::natural_cmp;
use swarm_api::{Config, Network, Secret, Service, Stack, Volume};
use swarm_raft_store::View;
use swarm_rpc::StackPart;
use swarm_rpc::stack_part::{Fate, Type};

use super::data::StackData;
use crate::operator::ownership::members;

/// Returns the parts of a stack that has `data`, with their fates in a removal that is no purge.
pub fn list(view: &View, stack: &str, data: &StackData<'_>) -> Vec<StackPart> {
    let stored = view.by_name::<Stack>(stack);
    let variables = stored.and_then(|stored| stored.variables.as_ref());
    let variables = variables.into_iter().flat_map(|variables| variables.values.keys());
    let history = stored.filter(|stored| !stored.revisions.is_empty()).map(|_| "");
    let own_volumes: Vec<String> = data.own_volumes.iter().copied().map(volume_name).collect();
    let of_values = if data.is_empty() { Fate::Removed } else { Fate::Kept };

    [
        named(Type::Service, Fate::Removed, member_names::<Service>(view, stack)),
        named(Type::Network, Fate::Removed, member_names::<Network>(view, stack)),
        named(Type::Volume, Fate::Kept, own_volumes.iter().map(String::as_str)),
        named(Type::Volume, Fate::External, data.other_volumes.iter().copied()),
        named(Type::HostPath, Fate::External, data.host_paths.iter().copied()),
        named(Type::Secret, of_values, member_names::<Secret>(view, stack)),
        named(Type::Config, of_values, member_names::<Config>(view, stack)),
        named(Type::Variable, of_values, variables.map(String::as_str)),
        named(Type::History, of_values, history),
    ]
    .concat()
}

/// The random name of an anonymous volume says nothing about its data, so its place stands for it.
fn volume_name(volume: &Volume) -> String {
    let Some(anonymous) = &volume.anonymous else { return volume.name().to_owned() };
    let target = anonymous.mount.as_ref().map_or("", |mount| &mount.target);
    match anonymous.slot {
        0 => format!("{target} of {} on {}", anonymous.service_name, volume.hostname),
        slot => format!("{target} of {}.{slot}", anonymous.service_name),
    }
}

fn member_names<'v, T: Stored>(view: &'v View, stack: &str) -> impl Iterator<Item = &'v str> {
    members::<T>(view, stack).map(T::name)
}

/// Returns a part for each name, in natural order.
fn named<'a>(kind: Type, fate: Fate, names: impl IntoIterator<Item = &'a str>) -> Vec<StackPart> {
    let mut names = Vec::from_iter(names);
    names.sort_by(|a, b| natural_cmp(a, b));

    let part = |name: &str| StackPart { r#type: kind.into(), name: name.into(), fate: fate.into() };
    names.into_iter().map(part).collect()
}
