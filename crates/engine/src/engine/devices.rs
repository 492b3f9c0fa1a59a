//! Selects and checks the devices that a container spec requests.

use std::io;
use std::path::PathBuf;

use crate::plan::Devices;
use crate::profile::device::{expand, resolve_node};
use crate::spec::{ContainerSpec, Device, DeviceFile, DeviceRule};

const TUN_PATH: &str = "/dev/net/tun";
const TUN_MAJOR: u32 = 10;
const TUN_MINOR: u32 = 200;

/// A requested device that cannot be added. The message is Docker's.
#[derive(Debug, thiserror::Error)]
#[error("error gathering device information while adding custom device \"{path}\": {source}")]
pub struct DeviceError {
    path: PathBuf,
    source: DeviceProblem,
}

#[derive(Debug, thiserror::Error)]
enum DeviceProblem {
    #[error("no such file or directory")]
    Missing,
    #[error("not a device node")]
    NotADevice,
    #[error("{0} must be under /dev")]
    TargetOutsideDev(PathBuf),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Returns the devices of a container that has `capabilities`.
///
/// VPN images create the TUN device themselves, which Docker allows. Using it requires
/// `CAP_NET_ADMIN`. A process in a user namespace cannot create device nodes, so such a container
/// gets the node in advance.
pub fn from_spec(spec: &ContainerSpec, capabilities: &[String]) -> Devices {
    let mut devices = spec.devices.clone();
    if spec.privileged {
        return Devices::All(devices);
    }

    let mut rules = spec.device_rules.clone();
    if capabilities.iter().any(|name| name == "CAP_NET_ADMIN") {
        let major = Some(TUN_MAJOR);
        let minor = Some(TUN_MINOR);
        let access = "rwm".to_owned();
        if spec.users.is_some() {
            let file = DeviceFile {
                kind: Some('c'),
                major,
                minor,
                mode: Some(0o666),
                ..DeviceFile::default()
            };
            devices.push(Device { source: TUN_PATH.into(), target: TUN_PATH.into(), access, file });
        } else {
            rules.push(DeviceRule { kind: 'c', major, minor, access });
        }
    }
    Devices::Some(devices, rules)
}

/// Fails if a requested device is missing on the host or has an invalid target. As in Docker, a
/// privileged container has all devices at their host paths, so such requests are not checked.
/// Performs blocking I/O.
pub fn check_sources(spec: &ContainerSpec) -> Result<(), DeviceError> {
    for device in &spec.devices {
        if spec.privileged && device.source == device.target {
            continue;
        }
        check_device(device)
            .map_err(|source| DeviceError { path: device.source.clone(), source })?;
    }
    Ok(())
}

fn check_device(device: &Device) -> Result<(), DeviceProblem> {
    if !device.source.try_exists()? {
        return Err(DeviceProblem::Missing);
    }
    if !expand(device).iter().any(|file| resolve_node(file).is_some()) {
        return Err(DeviceProblem::NotADevice);
    }
    if !device.target.starts_with("/dev") {
        return Err(DeviceProblem::TargetOutsideDev(device.target.clone()));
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
            check_sources(&spec).err().map(|error| error.to_string()).unwrap_or_default()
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
