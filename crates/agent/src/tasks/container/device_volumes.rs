//! Prevents clients with the `operator` role from mounting a volume backed by a device or network
//! share after the service that defined it is removed.
//!
//! The managers can only check volume options in specs, but the options persist in the volume,
//! which any later task could mount by name. The node therefore labels such a volume when a task
//! creates it, and denies it to tasks defined by operators. Plugin volumes are denied to them
//! regardless of labels.

use std::collections::BTreeMap;

use swarm_api::Task;
use swarm_engine::Engine;
use swarm_engine::spec::{ContainerSpec, MountKind};
use swarm_spec::grant;

use super::error::SpecError;

/// Marks a volume that only services defined by admins may mount.
const ADMIN_ONLY_LABEL: &str = "swarm.admin-only";

/// Labels the volumes that `spec` would create with a device.
///
/// # Errors
///
/// Fails if the task was defined by an operator and mounts a labeled volume or a plugin volume.
pub async fn check_and_label(
    engine: &Engine,
    task: &Task,
    spec: &mut ContainerSpec,
) -> Result<(), SpecError> {
    // The managers set `dns_scoped` on the services that operators define. Operators cannot request
    // host access, so a service that has both must have been redefined by an admin.
    let is_operator_task =
        task.dns_scoped && task.spec.as_deref().and_then(grant::first_host_access).is_none();

    for mount in &mut spec.mounts {
        let MountKind::Volume { name, labels, options, .. } = &mut mount.kind else { continue };
        if has_device(options) {
            labels.insert(ADMIN_ONLY_LABEL.to_owned(), "true".to_owned());
        }

        if !is_operator_task || name.is_empty() {
            continue;
        }
        // If the volume cannot be read, the engine reports the error at mount time.
        let Ok(volume) = engine.volumes().get(name.as_str()).await else { continue };
        if volume.is_plugin() {
            return Err(SpecError::PluginVolume { volume: volume.name, driver: volume.driver });
        }
        if volume.labels.contains_key(ADMIN_ONLY_LABEL) {
            return Err(SpecError::AdminOnlyVolume(volume.name));
        }
    }

    Ok(())
}

/// Returns whether the driver options make the volume anything other than a directory or a tmpfs.
fn has_device(options: &BTreeMap<String, String>) -> bool {
    !options.is_empty() && options.get("type").is_none_or(|kind| kind != "tmpfs")
}
