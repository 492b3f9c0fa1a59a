//! Parses the request body of `/containers/{id}/update`.

use axum::http::StatusCode;
use swarm_docker_types::container as docker;
use swarm_engine::Resources;
use swarm_standalone::restart::RestartPolicy;

use super::limits::parse_resources;
use super::parse_restart_policy;
use crate::error::{Error, Result};
use crate::fields::Fields;
use crate::version::Version;

/// First API version in which `PidsLimit` is optional. Older clients always send 0.
const OPTIONAL_PIDS_LIMIT: Version = Version::new(1, 40);

/// A parsed container update request.
#[derive(Debug)]
pub struct ContainerUpdate {
    /// All limits of the container, including the unchanged ones.
    pub resources: Resources,
    pub restart: Option<RestartPolicy>,
}

/// Parses an update of a container that has the limits `current`. `auto_remove` is set if it is
/// removed when it exits.
pub fn parse_update(
    mut body: Fields,
    version: Version,
    current: &Resources,
    auto_remove: bool,
) -> Result<ContainerUpdate> {
    let policy: docker::RestartPolicy = body.object("RestartPolicy")?.decode()?;
    let mut request: docker::Resources = body.decode()?;

    let restart = if policy.name.is_empty() { None } else { Some(parse_restart_policy(&policy)?) };
    if auto_remove && restart.is_some_and(|policy| policy != RestartPolicy::Never) {
        let message =
            "Restart policy cannot be updated because AutoRemove is enabled for the container";
        return Err(Error::new(StatusCode::CONFLICT, message));
    }

    // The swap limit keeps its value when only the memory limit changes.
    let default_swap = current.memory.map(|memory| memory.cast_signed().saturating_mul(2));
    let mut current =
        Resources { memory_swap: current.memory_swap.or(default_swap), ..current.clone() };
    if let Some(message) = find_conflict(&request, &current) {
        return Err(Error::new(StatusCode::CONFLICT, message));
    }

    // Unlike in a create request, 0 removes the limit.
    if let Some(limit) = request.pids_limit.take()
        && version >= OPTIONAL_PIDS_LIMIT
    {
        current.pids = Some(limit.max(0));
    }

    Ok(ContainerUpdate { resources: parse_resources(&request, current)?, restart })
}

/// Returns the message for a requested limit that conflicts with a current one.
fn find_conflict(request: &docker::Resources, current: &Resources) -> Option<String> {
    let has_quota = current.cpu_quota.is_some_and(|quota| quota > 0);
    let cpu_conflicts = [
        (request.nano_cpus, "Nano CPUs", current.cpu_period.is_some(), "CPU Period"),
        (request.nano_cpus, "Nano CPUs", has_quota, "CPU Quota"),
        (request.cpu_period, "CPU Period", current.nano_cpus.is_some(), "NanoCPUs"),
        (request.cpu_quota, "CPU Quota", current.nano_cpus.is_some(), "NanoCPUs"),
    ];
    for (value, requested, is_set, existing) in cpu_conflicts {
        if is_set && value > 0 {
            return Some(format!(
                "Conflicting options: {requested} cannot be updated as {existing} has already \
                 been set"
            ));
        }
    }

    let memory = request.memory;
    let exceeds_swap = current.memory_swap.is_some_and(|swap| swap > 0 && memory > swap);
    if exceeds_swap && request.memory_swap == 0 {
        let message = "Memory limit should be smaller than already set memoryswap limit, update \
                       the memoryswap at the same time";
        return Some(message.to_owned());
    }

    None
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn update(body: Value, minor: u32) -> Result<Resources> {
        let current = Resources {
            memory: Some(100 << 20),
            nano_cpus: Some(500_000_000),
            pids: Some(32),
            ..Resources::default()
        };
        let body = Fields::parse(body.to_string().as_bytes()).unwrap();
        parse_update(body, Version::new(1, minor), &current, true).map(|update| update.resources)
    }

    #[test]
    fn keeps_omitted_limits() {
        let resources = update(json!({"Memory": 50 << 20}), 51).unwrap();
        assert_eq!((resources.memory, resources.memory_swap), (Some(50 << 20), Some(200 << 20)));
        assert_eq!((resources.nano_cpus, resources.pids), (Some(500_000_000), Some(32)));
    }

    #[test]
    fn zero_removes_pids_limit_except_for_old_clients() {
        let pids = |limit: i64, minor| update(json!({"PidsLimit": limit}), minor).unwrap().pids;
        assert_eq!([pids(0, 51), pids(-2, 51), pids(0, 39)], [Some(0), Some(0), Some(32)]);
    }

    #[test]
    fn rejects_invalid_and_conflicting_updates() {
        for (body, status, expected) in [
            (json!({"Memory": 2 << 20}), 400, "Minimum memory limit allowed is 6MB"),
            (json!({"Memory": 300 << 20}), 409, "already set memoryswap limit"),
            (json!({"CpuQuota": 80_000}), 409, "CPU Quota cannot be updated as NanoCPUs"),
            (json!({"RestartPolicy": {"Name": "always"}}), 409, "AutoRemove is enabled"),
        ] {
            let error = update(body, 51).unwrap_err();
            assert!(error.status == status && error.message.contains(expected), "{error:?}");
        }
    }
}
