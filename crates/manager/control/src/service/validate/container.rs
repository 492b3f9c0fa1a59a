//! Validates the container spec.

use std::collections::BTreeMap;
use std::time::Duration;

use swarm_access::error::ApiError;
use swarm_api::container::mount::Sharing;
use swarm_api::container::{hook, host_access};
use swarm_api::service::task_check;
use swarm_api::time::to_std;
use swarm_api::*;
use swarm_reference::ImageRef;
use swarm_spec::file_target;
use swarm_spec::mount;

use super::{check_duration, invalid};

/// Minimum health check interval.
const MIN_HEALTH_INTERVAL: Duration = Duration::from_millis(1);

pub fn check(container: &ContainerSpec) -> Result<(), ApiError> {
    check_image(&container.image)?;
    check_duration(container.stop_grace_period.as_ref(), "stop grace period")?;
    check_mounts(&container.mounts)?;
    check_file_targets(container)?;
    check_hook_counts(container)?;
    task_check::validate(&container.checks).map_err(invalid)?;
    check_healthcheck(container.healthcheck.as_ref())?;
    if let Some(privileges) = &container.privileges {
        privileges.check().map_err(invalid)?;
    }
    check_devices(container)
}

fn check_image(image: &str) -> Result<(), ApiError> {
    let Err(error) = ImageRef::parse(image) else { return Ok(()) };
    let problem = match image {
        "" => "image reference must be provided".to_owned(),
        _ => format!("{image:?} is not a valid repository/tag"),
    };
    Err(invalid(format!("ContainerSpec: {problem}: {error}")))
}

fn check_hook_counts(container: &ContainerSpec) -> Result<(), ApiError> {
    let max = hook::MAX_HOOKS;
    match container.hooks_by_kind().into_iter().find(|(_, hooks)| hooks.len() > max) {
        Some((kind, hooks)) => {
            Err(invalid(format!("{} {kind} hooks exceed the limit of {max}", hooks.len())))
        }
        None => Ok(()),
    }
}

fn check_devices(container: &ContainerSpec) -> Result<(), ApiError> {
    let devices = container.host_access.iter().flat_map(|access| &access.devices);
    for device in devices {
        // The parser of the `--device` syntax is the only validator. Docker clients read and write
        // that syntax, so it must preserve the device.
        let text = host_access::format_device(device);
        let parsed = host_access::parse_device(&text).map_err(invalid)?;
        if parsed != *device && !host_access::is_cdi_device(device) {
            return Err(ApiError::Invalid(format!(
                "invalid device {text:?}: expected two paths in /dev, and an access such as rwm"
            )));
        }
    }
    Ok(())
}

fn check_mounts(mounts: &[Mount]) -> Result<(), ApiError> {
    for mount in mounts {
        check_sharing_label(mount)?;
        check_mount_options(mount)?;
        check_propagation(mount)?;
    }
    Ok(())
}

fn check_mount_options(mount: &Mount) -> Result<(), ApiError> {
    mount::check_options(mount).map_err(invalid)?;
    mount::check_volume_options(&mount.volume_driver, &mount.volume_driver_opts)
        .map_err(|error| invalid(format!("volume {}: {error}", mount.source)))?;

    for option in &mount.tmpfs_options {
        mount::check_tmpfs_option(option).map_err(invalid)?;
    }
    Ok(())
}

fn check_sharing_label(mount: &Mount) -> Result<(), ApiError> {
    let Some(mode) = mount.volume_labels.get(mount::SHARING_LABEL) else { return Ok(()) };
    if Sharing::of(mount).is_some() {
        return Ok(());
    }

    Err(ApiError::Invalid(format!(
        "volume {}: invalid label {}={mode}: expected all, onewriter or per-node",
        mount.source,
        mount::SHARING_LABEL
    )))
}

fn check_propagation(mount: &Mount) -> Result<(), ApiError> {
    match mount.bind_propagation.as_str() {
        "" | "private" | "rprivate" | "slave" | "rslave" | "shared" | "rshared" => Ok(()),
        other => Err(ApiError::Invalid(format!(
            "invalid bind propagation {other:?} for {}: expected [r]private, [r]slave or [r]shared",
            mount.target
        ))),
    }
}

/// Rejects secrets or configs with duplicate target paths, and invalid variable targets.
fn check_file_targets(container: &ContainerSpec) -> Result<(), ApiError> {
    swarm_api::container::env_secret::check_targets(container)
        .map_err(|error| invalid(error.to_string()))?;

    let mut names = BTreeMap::new();
    for file in file_target::files(container) {
        let path = file.path();
        if let Some(other) = names.insert(path.clone(), file.name) {
            return Err(invalid(format!(
                "{} references '{other}' and '{}' have a conflicting target: '{path}'",
                file.kind, file.name
            )));
        }
    }
    Ok(())
}

fn check_healthcheck(health: Option<&HealthConfig>) -> Result<(), ApiError> {
    let Some(health) = health else { return Ok(()) };
    let periods = [
        (&health.interval, "interval"),
        (&health.timeout, "timeout"),
        (&health.start_period, "start period"),
        (&health.start_interval, "start interval"),
    ];

    for (period, field) in periods {
        check_duration(period.as_ref(), &format!("healthcheck {field}"))?;
        let period = period.as_ref().map(to_std);
        if period.is_some_and(|p| !p.is_zero() && p < MIN_HEALTH_INTERVAL) {
            let message = format!("healthcheck {field} must be at least 1ms");
            return Err(ApiError::Invalid(message));
        }
    }
    Ok(())
}
