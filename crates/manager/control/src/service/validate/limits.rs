//! Size limits for service specs. Each task embeds most of the spec, and every manager stores every
//! task.

use prost::Message;
use swarm_access::error::ApiError;
use swarm_api::ServiceSpec;
use swarm_api::limits::MAX_OBJECT_BYTES;
use swarm_api::network::port::MAX_PORTS_PER_SERVICE;

/// Maximum number of entries per list.
const MAX_ENTRIES_PER_LIST: usize = 1000;
/// Number of list entries that a redirect pattern counts as, because validation compiles it.
const ENTRIES_PER_PATTERN: usize = 20;

/// Rejects an oversized spec. The error identifies the list that is too long, if any.
pub fn check(spec: &ServiceSpec) -> Result<(), ApiError> {
    let ports = spec.ports().len();
    if ports > MAX_PORTS_PER_SERVICE {
        return Err(ApiError::Invalid(format!(
            "{ports} ports exceed the limit of {MAX_PORTS_PER_SERVICE}; use --network host to \
             expose all ports on the node"
        )));
    }

    let lists = list_lengths(spec);
    if let Some((field, count)) = lists.into_iter().find(|(_, count)| *count > MAX_ENTRIES_PER_LIST)
    {
        let message = format!("{count} {field} exceed the limit of {MAX_ENTRIES_PER_LIST}");
        return Err(ApiError::Invalid(message));
    }

    match spec.encoded_len() {
        0..=MAX_OBJECT_BYTES => Ok(()),
        bytes => Err(ApiError::Invalid(format!(
            "spec is {bytes} bytes, which exceeds the limit of {MAX_OBJECT_BYTES}: put large data \
             into configs"
        ))),
    }
}

/// Returns the total number of entries in the lists of a spec, as a measure of the cost of its
/// validation. A redirect pattern counts as several entries.
pub fn count_list_entries(spec: &ServiceSpec) -> usize {
    let entries: usize = list_lengths(spec).into_iter().map(|(_, count)| count).sum();
    entries
        + spec.ports().len()
        + count_network_rules(spec)
        + count_patterns(spec) * ENTRIES_PER_PATTERN
}

/// Returns the number of policy rules and of allowed subnets of ports, which have separate limits.
fn count_network_rules(spec: &ServiceSpec) -> usize {
    let rules = [spec.ingress_rules(), spec.egress_rules()].into_iter().flatten();
    let subnets = spec.ports().iter().map(|port| port.allow.as_slice());
    rules.chain(subnets).map(<[String]>::len).sum()
}

/// Returns the number of redirect patterns in the routes and Traefik labels of a spec.
fn count_patterns(spec: &ServiceSpec) -> usize {
    let middleware = spec.routes.iter().flat_map(|route| &route.middleware);
    let in_routes = middleware
        .flat_map(|entry| &entry.redirects)
        .filter(|redirect| !redirect.pattern.is_empty());

    let labels = spec.annotations.iter().flat_map(|annotations| annotations.labels.keys());
    let in_labels = labels.filter(|key| key.to_ascii_lowercase().ends_with(".redirectregex.regex"));

    in_routes.count() + in_labels.count()
}

/// Returns the name and length of each list in a spec, except for the ports.
fn list_lengths(spec: &ServiceSpec) -> Vec<(&'static str, usize)> {
    let mut lists = vec![("routes", spec.routes.len()), ("dependencies", spec.depends_on.len())];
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

        if let Some(access) = &container.host_access {
            // A request that names no devices counts as one entry.
            let gpus = access.gpus.iter().map(|request| request.device_ids.len().max(1));
            lists.push(("GPU requests", gpus.sum()));
            lists.push(("device cgroup rules", access.device_cgroup_rules.len()));
        }
    }
    lists
}
