//! Validates the templates of a service by expanding them for a sample task, as SwarmKit does.
//!
//! In SwarmKit: <https://github.com/moby/swarmkit/blob/v2.1.2/manager/controlapi/service.go>.

use std::collections::BTreeSet;

use swarm_access::error::ApiError;
use swarm_api::container::mount;
use swarm_api::{Mount, ServiceSpec, name};
use swarm_template::{Context, Expander};

use super::invalid;

/// Maximum size in bytes of a hostname template. Managers parse it for every task.
const MAX_HOSTNAME_TEMPLATE_BYTES: usize = 4096;

pub(super) fn check(spec: &ServiceSpec) -> Result<(), ApiError> {
    let Some(container) = spec.container() else { return Ok(()) };
    if container.hostname.len() > MAX_HOSTNAME_TEMPLATE_BYTES {
        return Err(invalid(format!(
            "the hostname is longer than {MAX_HOSTNAME_TEMPLATE_BYTES} bytes"
        )));
    }

    let context = Context::sample(spec.annotations.clone().unwrap_or_default().labels);
    let expander = Expander::new(&context);

    for (variable, value) in container.env.iter().filter_map(|entry| entry.split_once('=')) {
        expander.expand_value(value).map_err(|error| {
            invalid(format!("expanding env failed: variable {variable}: {error}"))
        })?;
    }

    let mut targets = BTreeSet::new();
    for mount in &container.mounts {
        expander.expand_name(&mount.source).map_err(mount_error)?;
        for value in mount.volume_labels.values().chain(mount.volume_driver_opts.values()) {
            expander.expand_value(value).map_err(mount_error)?;
        }

        let target = expander.expand_value(&mount.target).map_err(mount_error)?;
        if !targets.insert(target.trim_end_matches('/').to_owned()) {
            return Err(invalid(format!("ContainerSpec: duplicate mount point: {}", mount.target)));
        }
    }

    expander
        .expand_name(&container.hostname)
        .map_err(|error| invalid(format!("expanding hostname failed: {error}")))?;

    // SwarmKit's sample task has an empty ID, and a slot that is too short to be a name.
    let context = Context { task_id: "taskid".into(), task_slot: "10".into(), ..context.clone() };
    check_volume_names(&container.mounts, &Expander::new(&context))
}

/// Rejects a template that expands to a volume name which every node would refuse.
fn check_volume_names(mounts: &[Mount], expander: &Expander<'_>) -> Result<(), ApiError> {
    for Mount { source, target, .. } in mounts.iter().filter(|m| m.r#type() == mount::Type::Volume)
    {
        let expanded = expander.expand_name(source).map_err(mount_error)?;
        if source.contains("{{") && !expanded.is_empty() {
            name::validate_volume(&expanded)
                .map_err(|error| mount_error(format!("volume at {target}: {error}")))?;
        }
    }
    Ok(())
}

fn mount_error(error: impl std::fmt::Display) -> ApiError {
    invalid(format!("expanding mounts failed: {error}"))
}
