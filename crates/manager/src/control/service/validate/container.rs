//! Validates the container spec.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use swarm_api::mount::Type;
use swarm_api::time::to_std;
use swarm_api::*;
use swarm_reference::ImageRef;

use super::{check_duration, invalid};
use crate::error::ApiError;

/// Maximum size in bytes of a hostname template. Managers parse it for every task.
const MAX_HOSTNAME_TEMPLATE_BYTES: usize = 4096;
/// Minimum health check interval.
const MIN_HEALTH_INTERVAL: Duration = Duration::from_millis(1);

pub fn check(container: &ContainerSpec) -> Result<(), ApiError> {
    ImageRef::parse(&container.image).map_err(invalid)?;
    check_duration(container.stop_grace_period.as_ref(), "stop grace period")?;
    if container.command == [""] && container.args.is_empty() {
        let message =
            "no command specified: clearing the entrypoint also clears the image's command";
        return Err(ApiError::Invalid(message.into()));
    }
    let health_args = container.healthcheck.iter().flat_map(|health| &health.test);
    let mut args = container.command.iter().chain(&container.args).chain(health_args);
    if args.any(|arg| arg.contains('\0')) {
        let message = "command and health check arguments must not contain NUL bytes";
        return Err(ApiError::Invalid(message.into()));
    }
    if !container.dir.is_empty() && !container.dir.starts_with('/') {
        let message = format!("working directory {:?} must be an absolute path", container.dir);
        return Err(ApiError::Invalid(message));
    }
    check_templates(container)?;
    check_env(&container.env)?;
    check_mounts(&container.mounts)?;
    check_file_targets(container)?;
    check_network_settings(container)?;
    check_healthcheck(container.healthcheck.as_ref())?;
    let (allowed, score) = (limits::OOM_SCORE_ADJ_RANGE, container.oom_score_adj);
    if !allowed.contains(&score) {
        let (min, max) = (allowed.start(), allowed.end());
        let message = format!("oom score {score} must be from {min} to {max}");
        return Err(ApiError::Invalid(message));
    }
    container.privileges.iter().try_for_each(Privileges::check).map_err(invalid)?;
    check_devices(container)?;
    check_kernel_names(container)
}

fn check_devices(container: &ContainerSpec) -> Result<(), ApiError> {
    let devices = container.host_access.iter().flat_map(|access| &access.devices);
    for device in devices {
        host_access::parse_device(&host_access::format_device(device)).map_err(invalid)?;
    }
    Ok(())
}

fn check_templates(container: &ContainerSpec) -> Result<(), ApiError> {
    let mounts = container.mounts.iter().flat_map(|m| {
        let volume_values = m.volume_labels.values().chain(m.volume_driver_opts.values());
        volume_values.chain([&m.source, &m.target])
    });
    for value in mounts.chain([&container.hostname]) {
        template::check_value(value).map_err(invalid)?;
    }
    for (name, value) in container.env.iter().filter_map(|entry| entry.split_once('=')) {
        template::check_value(value)
            .map_err(|error| invalid(format!("variable {name}: {error}")))?;
    }
    Ok(())
}

/// Validates signal, capability and ulimit names.
fn check_kernel_names(container: &ContainerSpec) -> Result<(), ApiError> {
    let signal = &container.stop_signal;
    if !signal.is_empty() && !kernel::is_signal(signal) {
        return Err(ApiError::Invalid(format!("unknown stop signal {signal:?}")));
    }
    let mut capabilities = container.cap_add.iter().chain(&container.cap_drop);
    if let Some(unknown) = capabilities.find(|name| !kernel::is_capability(name)) {
        return Err(ApiError::Invalid(format!("unknown capability {unknown:?}")));
    }
    for ulimit in &container.ulimits {
        if !kernel::is_ulimit(&ulimit.name) {
            return Err(ApiError::Invalid(format!("unknown ulimit {:?}", ulimit.name)));
        }
        if ulimit.soft > ulimit.hard && ulimit.hard >= 0 {
            return Err(ApiError::Invalid(format!(
                "ulimit {}: soft limit {} is above hard limit {}",
                ulimit.name, ulimit.soft, ulimit.hard
            )));
        }
    }
    Ok(())
}

fn check_env(env: &[String]) -> Result<(), ApiError> {
    match env.iter().find(|e| e.is_empty() || e.starts_with('=') || e.contains('\0')) {
        None => Ok(()),
        Some(value) => {
            let message = format!("invalid environment variable {value:?}: expected NAME=VALUE");
            Err(ApiError::Invalid(message))
        }
    }
}

fn check_mounts(mounts: &[Mount]) -> Result<(), ApiError> {
    let mut targets = BTreeSet::new();
    for mount in mounts {
        let target = mount.target.as_str();
        if !target.starts_with('/') || target == "/" {
            return Err(ApiError::Invalid(format!(
                "invalid mount target {target:?}: must be an absolute path other than /"
            )));
        }
        if !targets.insert(target.trim_end_matches('/')) {
            let message = format!("ContainerSpec: duplicate mount point: {target}");
            return Err(ApiError::Invalid(message));
        }
        check_mount_source(mount)?;
        check_sharing_label(mount)?;
        check_mount_options(mount)?;
        check_propagation(mount)?;
    }
    Ok(())
}

fn check_mount_options(mount: &Mount) -> Result<(), ApiError> {
    let describe = |error| format!("volume {}: {error}", mount.source);
    mount::check_volume_options(&mount.volume_driver, &mount.volume_driver_opts)
        .map_err(|e| ApiError::Invalid(describe(e)))?;
    mount
        .tmpfs_options
        .iter()
        .try_for_each(|option| mount::check_tmpfs_option(option))
        .map_err(invalid)
}

fn check_sharing_label(mount: &Mount) -> Result<(), ApiError> {
    match mount.volume_labels.get(mount::SHARING_LABEL).map(String::as_str) {
        Some(other) if !mount::SHARING_MODES.contains(&other) => Err(ApiError::Invalid(format!(
            "volume {}: invalid label {}={other}: expected {}",
            mount.source,
            mount::SHARING_LABEL,
            mount::SHARING_MODES.join(" or ")
        ))),
        _ => Ok(()),
    }
}

fn check_propagation(mount: &Mount) -> Result<(), ApiError> {
    match mount.bind_propagation.as_str() {
        "" | "private" | "rprivate" | "slave" | "rslave" => Ok(()),
        mode @ ("shared" | "rshared") => Err(ApiError::Unsupported(format!(
            "bind propagation {mode} for {} is not supported",
            mount.target
        ))),
        other => Err(ApiError::Invalid(format!(
            "invalid bind propagation {other:?} for {}: expected [r]private or [r]slave",
            mount.target
        ))),
    }
}

fn check_mount_source(mount: &Mount) -> Result<(), ApiError> {
    let source = mount.source.as_str();
    match mount.r#type() {
        Type::Bind if !source.starts_with('/') => Err(ApiError::Invalid(format!(
            "invalid bind mount source {source:?}: must be an absolute path"
        ))),
        Type::Tmpfs if !source.is_empty() => {
            let message = format!("invalid tmpfs source {source:?}: must be empty");
            Err(ApiError::Invalid(message))
        }
        // An empty name creates an anonymous volume. Templates are expanded on the node.
        Type::Volume if !source.is_empty() && !source.contains("{{") => {
            name::validate_volume(source).map_err(invalid)
        }
        _ => Ok(()),
    }
}

/// Rejects secrets or configs with duplicate target paths.
fn check_file_targets(container: &ContainerSpec) -> Result<(), ApiError> {
    let mut paths = BTreeSet::new();
    for secret in &container.secrets {
        let file = target_path(secret.file.as_ref(), "secret", &secret.secret_name)?;
        let path =
            if file.starts_with('/') { file.to_owned() } else { format!("/run/secrets/{file}") };
        insert_target(&mut paths, path, "secret", &secret.secret_name)?;
    }
    for config in &container.configs {
        let file = target_path(config.file.as_ref(), "config", &config.config_name)?;
        let path = format!("/{}", file.trim_start_matches('/'));
        insert_target(&mut paths, path, "config", &config.config_name)?;
    }
    Ok(())
}

/// Returns the target path. The owner must be numeric because user names can only be resolved inside the image.
fn target_path<'a>(
    file: Option<&'a FileTarget>,
    kind: &str,
    name: &'a str,
) -> Result<&'a str, ApiError> {
    let Some(file) = file else { return Ok(name) };
    match [&file.uid, &file.gid].into_iter().find(|id| id.parse::<u32>().is_err()) {
        None => Ok(&file.name),
        Some(value) => Err(ApiError::Invalid(format!(
            "{kind} {name}: invalid file owner {value:?}: expected a number"
        ))),
    }
}

fn insert_target(
    paths: &mut BTreeSet<String>,
    path: String,
    kind: &str,
    name: &str,
) -> Result<(), ApiError> {
    if path.ends_with('/') || path.split('/').any(|part| part == "..") {
        return Err(ApiError::Invalid(format!(
            "{kind} {name}: target {path:?} is not a valid file path"
        )));
    }
    if paths.contains(&path) {
        let message =
            format!("duplicate {kind} target for {name} not allowed: {path} is already in use");
        return Err(ApiError::Invalid(message));
    }
    paths.insert(path);
    Ok(())
}

/// Validates the hostname, `/etc/hosts` entries, DNS settings and sysctls.
fn check_network_settings(container: &ContainerSpec) -> Result<(), ApiError> {
    if container.hostname.len() > MAX_HOSTNAME_TEMPLATE_BYTES {
        return Err(invalid(format!(
            "the hostname is longer than {MAX_HOSTNAME_TEMPLATE_BYTES} bytes"
        )));
    }
    if !container.hostname.is_empty() {
        let masked = template::mask_placeholders(&container.hostname).map_err(invalid)?;
        name::validate_container_hostname(&masked).map_err(invalid)?;
    }
    if let Some(value) = container.hosts.iter().find(|line| !hosts::is_valid_entry(line)) {
        return Err(ApiError::Invalid(format!(
            "invalid host entry {value:?}: expected \"IP NAME\""
        )));
    }
    let servers = container.dns.iter().flat_map(|d| &d.nameservers);
    if let Some(value) = servers.into_iter().find(|s| s.parse::<IpAddr>().is_err()) {
        return Err(ApiError::Invalid(format!(
            "invalid dns server {value:?}: expected an IP address"
        )));
    }
    let entries = container.dns.iter().flat_map(|d| d.search.iter().chain(&d.options));
    if let Some(value) =
        entries.into_iter().find(|w| w.is_empty() || w.contains(char::is_whitespace))
    {
        let message = format!(
            "invalid dns search domain or option {value:?}: must not be empty or contain whitespace"
        );
        return Err(ApiError::Invalid(message));
    }
    if let Some(value) = container.sysctls.keys().find(|k| !k.contains('.')) {
        return Err(ApiError::Invalid(format!(
            "invalid sysctl {value:?}: expected a name such as a.b.c"
        )));
    }
    Ok(())
}

fn check_healthcheck(health: Option<&HealthConfig>) -> Result<(), ApiError> {
    let Some(health) = health else { return Ok(()) };
    match health.test.first().map(String::as_str) {
        None | Some("NONE" | "CMD" | "CMD-SHELL") => {}
        Some(other) => {
            return Err(ApiError::Invalid(format!(
                "invalid healthcheck test {other:?}: must begin with NONE, CMD or CMD-SHELL"
            )));
        }
    }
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
