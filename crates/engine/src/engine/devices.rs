//! Selects and checks the devices that a container spec requests.

use crate::plan::Devices;
use crate::profile::device::{expand, resolve_node};
use crate::spec::{ContainerSpec, Device, DeviceFile, DeviceRule};

/// Path, major number and minor number of the TUN/TAP device.
const TUN: (&str, u32, u32) = ("/dev/net/tun", 10, 200);

/// Returns the devices of a container that has `capabilities`.
///
/// VPN images create the TUN device themselves, which Docker allows. Using it requires `CAP_NET_ADMIN`. A process in a user
/// namespace cannot create device nodes, so such a container gets the node in advance.
pub fn from_spec(spec: &ContainerSpec, capabilities: &[String]) -> Devices {
    let (mut devices, mut rules) = (spec.devices.clone(), spec.device_rules.clone());
    if spec.privileged {
        return Devices::All(devices);
    }
    if capabilities.iter().any(|name| name == "CAP_NET_ADMIN") {
        let (path, major, minor, access) = (TUN.0, Some(TUN.1), Some(TUN.2), "rwm".to_owned());
        if spec.users.is_some() {
            let (kind, mode) = (Some('c'), Some(0o666));
            let file = DeviceFile { kind, major, minor, mode, ..DeviceFile::default() };
            devices.push(Device { source: path.into(), target: path.into(), access, file });
        } else {
            rules.push(DeviceRule { kind: 'c', major, minor, access });
        }
    }
    Devices::Some(devices, rules)
}

/// Fails if a requested device is missing on the host or has an invalid target. As in Docker, a privileged container has all
/// devices at their host paths, so such requests are not checked. Performs blocking I/O.
pub fn check_sources(spec: &ContainerSpec) -> Result<(), String> {
    let requested = spec.devices.iter().filter(|d| !spec.privileged || d.source != d.target);
    for device in requested {
        let reason = match device.source.try_exists() {
            Ok(true) if expand(device).iter().any(|d| resolve_node(d).is_some()) => {
                if device.target.starts_with("/dev") {
                    continue;
                }
                format!("{} must be under /dev", device.target.display())
            }
            Ok(true) => "not a device node".to_owned(),
            Ok(false) => "no such file or directory".to_owned(),
            Err(error) => error.to_string(),
        };
        let path = device.source.display();
        return Err(format!(
            "error gathering device information while adding custom device \"{path}\": {reason}"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::profile::device::{Rule, rules};

    fn device(source: &str, target: &str) -> Device {
        let (access, file) = ("r".to_owned(), DeviceFile::default());
        Device { source: source.into(), target: target.into(), access, file }
    }

    #[test]
    fn missing_device_is_ignored_only_at_its_host_path_in_privileged_container() {
        let check = |privileged, source, target| {
            let devices = vec![device(source, target)];
            let spec = ContainerSpec { privileged, devices, ..ContainerSpec::default() };
            check_sources(&spec).err().unwrap_or_default()
        };
        assert_eq!(check(false, "/dev/null", "/dev/x"), "");
        assert_eq!(check(true, "/dev/missing", "/dev/missing"), "");
        assert!(check(true, "/dev/missing", "/dev/x").ends_with("no such file or directory"));
        assert!(check(false, "/dev/null", "/etc/x").ends_with("must be under /dev"));
        assert!(check(false, "/etc/passwd", "/dev/x").ends_with("not a device node"));
    }

    #[test]
    fn tun_device_requires_net_admin() {
        let tun = Rule { kind: 'c', major: Some(10), minor: Some(200), access: "rwm" };
        let allows_tun = |users, capability: &str| {
            let spec = ContainerSpec { users, ..ContainerSpec::default() };
            rules(&from_spec(&spec, &[capability.to_owned()])).contains(&tun)
        };
        let users = Some(crate::spec::IdMap::single_range(1 << 20));
        assert!(allows_tun(None, "CAP_NET_ADMIN") && allows_tun(users, "CAP_NET_ADMIN"));
        assert!(!allows_tun(None, "CAP_MKNOD"));
    }
}
