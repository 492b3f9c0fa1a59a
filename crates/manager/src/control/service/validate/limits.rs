//! Limits the size of a service's spec. Every task contains most of it, and every manager stores every task.

use prost::Message;
use swarm_api::ServiceSpec;
use swarm_api::limits::OBJECT_BYTES;

use crate::error::ApiError;

/// Most entries of one list.
const MAX_ENTRIES: usize = 1000;

/// Refuses a spec that is too large, naming the list that is too long.
pub fn check(spec: &ServiceSpec) -> Result<(), ApiError> {
    let lists = lists(spec);
    if let Some((field, count)) = lists.into_iter().find(|(_, count)| *count > MAX_ENTRIES) {
        let hint = match field {
            "ports" => "; a task on the host's network (--network host) has all of its node's",
            _ => "",
        };
        let message = format!("{count} {field} are more than the {MAX_ENTRIES} allowed{hint}");
        return Err(ApiError::Invalid(message));
    }
    match spec.encoded_len() {
        0..=OBJECT_BYTES => Ok(()),
        bytes => Err(ApiError::Invalid(format!(
            "its spec has {bytes} bytes, more than the {OBJECT_BYTES} allowed: put large data into \
             configs"
        ))),
    }
}

/// Returns the total number of entries in the lists of a spec.
pub fn list_entries(spec: &ServiceSpec) -> usize {
    lists(spec).into_iter().map(|(_, count)| count).sum()
}

/// All lists of a spec with their lengths.
fn lists(spec: &ServiceSpec) -> Vec<(&'static str, usize)> {
    let mut lists = vec![
        ("ports", spec.endpoint.as_ref().map_or(0, |endpoint| endpoint.ports.len())),
        ("dependencies", spec.depends_on.len()),
    ];
    let Some(task) = &spec.task else { return lists };
    lists.push(("networks", task.networks.len()));
    let aliases = task.networks.iter().map(|network| network.aliases.len());
    lists.push(("network aliases", aliases.sum()));
    if let Some(placement) = &task.placement {
        lists.push(("placement constraints", placement.constraints.len()));
        lists.push(("placement preferences", placement.preferences.len()));
        lists.push(("platforms", placement.platforms.len()));
    }
    if let Some(container) = &task.container {
        lists.extend([
            ("mounts", container.mounts.len()),
            ("secrets", container.secrets.len()),
            ("configs", container.configs.len()),
            ("host entries", container.hosts.len()),
            ("groups", container.groups.len()),
            ("ulimits", container.ulimits.len()),
            ("capabilities", container.cap_add.len() + container.cap_drop.len()),
            ("devices", container.host_access.as_ref().map_or(0, |access| access.devices.len())),
        ]);
    }
    lists
}
