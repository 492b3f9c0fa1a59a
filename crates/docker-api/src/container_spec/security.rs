//! Parses container security settings: privileges, devices and the parent cgroup.
//!
//! In Docker: <https://github.com/moby/moby/blob/v28.5.2/daemon/daemon_unix.go>.

use swarm_api::container::host_access;
use swarm_docker_types::container::{DeviceMapping, HostConfig};
use swarm_engine::{
    ContainerSpec, Device, DeviceFile, DeviceRule, RestrictedPaths, Seccomp, TerminalSize,
};

use super::list;
use crate::error::{Error, Result};

pub(super) fn parse(host_config: &HostConfig, spec: &mut ContainerSpec) -> Result<()> {
    spec.privileged = host_config.privileged;
    spec.cap_add = list(&host_config.cap_add);
    spec.cap_drop = list(&host_config.cap_drop);
    spec.read_only = host_config.readonly_rootfs;
    spec.groups = list(&host_config.group_add);
    spec.sysctls.clone_from(&host_config.sysctls);
    spec.init = host_config.init.unwrap_or(false);

    spec.devices = list(&host_config.devices).into_iter().map(parse_device).collect();
    for rule in host_config.device_cgroup_rules.iter().flatten() {
        spec.device_rules.push(parse_device_rule(rule)?);
    }

    // The Docker CLI sends empty lists for `systempaths=unconfined`.
    spec.restricted_paths = RestrictedPaths {
        masked: host_config.masked_paths.clone(),
        read_only: host_config.readonly_paths.clone(),
    };
    for option in host_config.security_opt.iter().flatten() {
        apply_security_opt(option, spec)?;
    }

    spec.cgroup_parent.clone_from(&host_config.cgroup_parent);
    let [rows, columns] = host_config.console_size;
    spec.console = TerminalSize { rows, columns };

    let isolation = &host_config.isolation;
    if !isolation.is_empty() && !isolation.eq_ignore_ascii_case("default") {
        let message = format!("invalid isolation ({isolation}): linux only supports 'default'");
        return Err(Error::invalid(message));
    }

    Ok(())
}

fn parse_device(device: DeviceMapping) -> Device {
    let source = device.path_on_host;
    let target = device.path_in_container;
    let access = device.cgroup_permissions;

    Device {
        target: if target.is_empty() { source.clone().into() } else { target.into() },
        source: source.into(),
        access: if access.is_empty() { "rwm".to_owned() } else { access },
        file: DeviceFile::default(),
    }
}

/// Parses a device cgroup rule such as `c 7:* rwm`.
fn parse_device_rule(text: &str) -> Result<DeviceRule> {
    let host_access::DeviceRule { kind, major, minor, access } =
        host_access::parse_device_rule(text)
            .map_err(|_| Error::invalid(format!("invalid device cgroup rule format: '{text}'")))?;
    Ok(DeviceRule { kind, major, minor, access })
}

/// Applies a single `--security-opt` value to `spec`.
fn apply_security_opt(option: &str, spec: &mut ContainerSpec) -> Result<()> {
    // Docker numbers its two messages: 1 for a missing separator, and 2 for any other error.
    let invalid = |number| Error::invalid(format!("invalid --security-opt {number}: \"{option}\""));
    let (key, value) = match option {
        "no-new-privileges" | "writable-cgroups" => (option, "true"),
        "disable" => ("label", option),
        // Docker also accepts a colon as a legacy separator.
        _ => option.split_once(['=', ':']).ok_or_else(|| invalid(1))?,
    };

    match (key, value) {
        ("no-new-privileges", _) => {
            spec.no_new_privileges = parse_bool(value).ok_or_else(|| invalid(2))?
        }
        ("writable-cgroups", _) => {
            spec.writable_cgroups = parse_bool(value).ok_or_else(|| invalid(2))?
        }
        ("seccomp", "unconfined") => spec.seccomp = Seccomp::Unconfined,
        ("seccomp", "" | "builtin" | "default") => {}
        ("seccomp", profile) => spec.seccomp = Seccomp::Profile(profile.to_owned()),
        ("apparmor", "") => spec.apparmor = None,
        ("apparmor", profile) => spec.apparmor = Some(profile.to_owned()),
        ("systempaths", "unconfined") => spec.restricted_paths = RestrictedPaths::unconfined(),
        // Containers have no SELinux labels. Docker also ignores these options unless SELinux
        // support is enabled.
        ("label", _) => {}
        _ => return Err(invalid(2)),
    }
    Ok(())
}

/// Parses a boolean like Go's `strconv.ParseBool`.
fn parse_bool(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "True" | "TRUE" => Some(true),
        "0" | "f" | "F" | "false" | "False" | "FALSE" => Some(false),
        _ => None,
    }
}
