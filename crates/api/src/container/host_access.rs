//! Host access for containers: privileged mode, devices, and the namespaces of the host and of
//! other services.

use std::collections::BTreeSet;

use crate::{ContainerSpec, Device, HostAccess};

/// Name of the host access that a hook with `privileged` has.
pub const PRIVILEGED_HOOK: &str = "a privileged hook";

/// Maximum length of the vendor, class or name of a CDI device.
const MAX_CDI_PART_LEN: usize = 128;

/// Error returned for an invalid device specification.
#[derive(Debug, thiserror::Error)]
#[error("invalid device \"{0}\": expected /dev/PATH[:/dev/PATH[:rwm]] or vendor.com/class=name")]
pub struct InvalidDevice(String);

/// Returns whether `device` is a Container Device Interface (CDI) device. Its source is then the
/// CDI name and its other fields are empty.
pub fn is_cdi_device(device: &Device) -> bool {
    device.target.is_empty()
}

/// Returns whether both devices have the same target path or CDI name, so that one replaces the
/// other.
pub fn has_same_target(a: &Device, b: &Device) -> bool {
    target_or_cdi_name(a) == target_or_cdi_name(b)
}

fn target_or_cdi_name(device: &Device) -> &str {
    if is_cdi_device(device) { &device.source } else { &device.target }
}

/// Returns whether `text` has the form `vendor.com/class=name`.
pub fn is_cdi_name(text: &str) -> bool {
    let Some((kind, name)) = text.split_once('=') else { return false };
    let Some((vendor, class)) = kind.split_once('/') else { return false };
    [vendor, class, name].into_iter().all(is_cdi_name_part)
}

/// Returns whether `part` is valid as the vendor, class or name of a CDI device.
pub(crate) fn is_cdi_name_part(part: &str) -> bool {
    part.len() <= MAX_CDI_PART_LEN
        && part.starts_with(|c: char| c.is_ascii_alphanumeric())
        && part.chars().all(|c| c.is_ascii_alphanumeric() || ".-_:".contains(c))
}

/// Error returned for an invalid device cgroup rule.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid device cgroup rule {0:?}: expected TYPE MAJOR:MINOR ACCESS, such as c 189:* rwm")]
pub struct InvalidDeviceRule(String);

/// A device cgroup rule that allows access.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeviceRule {
    /// `b` for block devices, `c` for character devices, `a` for both.
    pub kind: char,
    /// Major number, or `None` to match any.
    pub major: Option<u32>,
    /// Minor number, or `None` to match any.
    pub minor: Option<u32>,
    /// Any combination of `r` (read), `w` (write) and `m` (mknod).
    pub access: String,
}

/// Parses a device cgroup rule such as `c 7:* rwm`.
pub fn parse_device_rule(text: &str) -> Result<DeviceRule, InvalidDeviceRule> {
    let invalid = || InvalidDeviceRule(text.to_owned());
    let parts: Vec<&str> = text.split_whitespace().collect();
    let [kind, numbers, access] = parts[..] else { return Err(invalid()) };

    let Ok(kind @ ('a' | 'b' | 'c')) = kind.parse::<char>() else { return Err(invalid()) };
    let (major, minor) = numbers.split_once(':').ok_or_else(invalid)?;
    if !is_access(access) {
        return Err(invalid());
    }

    Ok(DeviceRule {
        kind,
        major: parse_device_number(major).map_err(|_| invalid())?,
        minor: parse_device_number(minor).map_err(|_| invalid())?,
        access: access.into(),
    })
}

/// Returns `None` for the wildcard.
fn parse_device_number(text: &str) -> Result<Option<u32>, std::num::ParseIntError> {
    if text == "*" { Ok(None) } else { text.parse().map(Some) }
}

fn is_access(mode: &str) -> bool {
    !mode.is_empty() && mode.chars().all(|letter| "rwm".contains(letter))
}

/// Parses `SOURCE[:TARGET[:ACCESS]]` or a CDI device name, like `docker run --device`.
pub fn parse_device(text: &str) -> Result<Device, InvalidDevice> {
    let invalid = || InvalidDevice(text.to_owned());
    if is_cdi_name(text) {
        return Ok(Device { source: text.into(), ..Device::default() });
    }

    let (paths, access) = match text.rsplit_once(':') {
        Some((paths, access)) if is_access(access) => (paths, access),
        _ => (text, "rwm"),
    };

    // The paths in `/dev/serial/by-path` have colons, so the target starts at the next `/dev/`. A
    // source with a colon needs a target, or else a mistyped access would become part of it.
    let (source, target) = match paths.find(":/dev/") {
        Some(colon) => (&paths[..colon], &paths[colon + 1..]),
        None if paths.contains(':') => return Err(invalid()),
        None => (paths, paths),
    };
    if paths == text && target.contains(':') {
        return Err(invalid());
    }

    if ![source, target].iter().all(|path| path.starts_with("/dev/")) {
        return Err(invalid());
    }
    Ok(Device { source: source.into(), target: target.into(), access: access.into() })
}

/// Formats a device in the syntax accepted by [`parse_device`].
pub fn format_device(device: &Device) -> String {
    if is_cdi_device(device) {
        return device.source.clone();
    }
    format!("{}:{}:{}", device.source, device.target, device.access)
}

impl HostAccess {
    /// Returns the enabled options, named as in Compose files.
    pub fn enabled_options(&self) -> impl Iterator<Item = &'static str> {
        let options = [
            (self.privileged, "privileged"),
            (!self.devices.is_empty(), "devices"),
            (self.pid, "pid: host"),
            (self.ipc, "ipc: host"),
            (self.uts, "uts: host"),
            (self.cgroupns, "cgroup: host"),
            (!self.cgroup_parent.is_empty(), "cgroup_parent"),
            (!self.device_cgroup_rules.is_empty(), "device_cgroup_rules"),
            (!self.gpus.is_empty(), "gpus"),
            (!self.network_service.is_empty(), "network_mode: service"),
            (!self.pid_service.is_empty(), "pid: service"),
            (!self.ipc_service.is_empty(), "ipc: service"),
        ];
        options.into_iter().filter_map(|(enabled, name)| enabled.then_some(name))
    }

    /// Returns the names of the services whose namespaces the container joins.
    pub fn joined_services(&self) -> BTreeSet<&str> {
        let names = [&self.network_service, &self.pid_service, &self.ipc_service];
        names.into_iter().map(String::as_str).filter(|name| !name.is_empty()).collect()
    }
}

impl ContainerSpec {
    /// Returns the names of the enabled host access options. Empty for most containers.
    pub fn host_access_options(&self) -> Vec<&'static str> {
        let hook = self.hooks().any(|hook| hook.privileged).then_some(PRIVILEGED_HOOK);
        self.host_access.iter().flat_map(HostAccess::enabled_options).chain(hook).collect()
    }

    /// Modifies the host access settings, and unsets them if the result equals the default.
    pub fn edit_host_access(&mut self, edit: impl FnOnce(&mut HostAccess)) {
        let mut access = self.host_access.take().unwrap_or_default();
        edit(&mut access);
        self.host_access = Some(access).filter(|access| *access != HostAccess::default());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_devices_like_docker() {
        for (text, expected) in [
            ("/dev/kvm", "/dev/kvm:/dev/kvm:rwm"),
            ("/dev/kvm:r", "/dev/kvm:/dev/kvm:r"),
            ("/dev/sda:/dev/xvda", "/dev/sda:/dev/xvda:rwm"),
            ("/dev/sda:/dev/xvda:rw", "/dev/sda:/dev/xvda:rw"),
            ("vendor.com/class=name", "vendor.com/class=name"),
            ("/dev/by-path/0:2:1.0:/dev/tty", "/dev/by-path/0:2:1.0:/dev/tty:rwm"),
            ("/dev/by-path/0:2:/dev/by-path/0:2:r", "/dev/by-path/0:2:/dev/by-path/0:2:r"),
        ] {
            assert_eq!(format_device(&parse_device(text).unwrap()), expected);
        }
        assert_eq!(parse_device("/dev/a:1:/dev/b:2:r").unwrap().source, "/dev/a:1");
        for invalid in
            ["", "kvm", "/etc/passwd", "/dev/a:/etc/b", "/dev/a:/dev/b:x", "/dev/a:b:c:d"]
        {
            assert!(parse_device(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn default_host_access_is_unset() {
        let mut container = ContainerSpec::default();
        container.edit_host_access(|access| access.privileged = true);
        assert_eq!(container.host_access_options(), ["privileged"]);
        container.edit_host_access(|access| access.privileged = false);
        assert_eq!(container, ContainerSpec::default());
    }
}
