//! The PID, IPC, UTS, cgroup and user namespace modes of a container.

use swarm_docker_types::container::HostConfig;
use swarm_engine::{ContainerSpec, Engine, RuntimeConfig, SharedMemory, Sharing, cgroup};
use swarm_standalone::host_config::ContainerSettings;

use crate::error::{Error, Result};
use crate::version::Version;

/// Prefix of a mode that joins the namespace of another container.
const CONTAINER_PREFIX: &str = "container:";

/// The modes that a request leaves to the daemon's defaults.
#[derive(Debug, Default)]
pub struct UnsetModes {
    ipc: bool,
    cgroup: bool,
}

pub(super) fn parse(
    host_config: &HostConfig,
    spec: &mut ContainerSpec,
    settings: &mut ContainerSettings,
) -> Result<UnsetModes> {
    let mut unset = UnsetModes::default();

    match host_config.pid_mode.as_str() {
        "" | "private" => {}
        "host" => spec.pid = Sharing::Host,
        mode => settings.pid = Some(parse_container_mode("PID", mode)?),
    }

    match host_config.ipc_mode.as_str() {
        "" => unset.ipc = true,
        "private" => {}
        "host" => spec.ipc = Sharing::Host,
        "none" => spec.shm = SharedMemory::None,
        "shareable" => spec.shm = SharedMemory::Shareable,
        mode => spec.shm = SharedMemory::Container(parse_container_mode("IPC", mode)?),
    }

    match host_config.uts_mode.as_str() {
        "" => {}
        "host" if has_custom_hostname(spec) => {
            return Err(Error::invalid("conflicting options: hostname and the UTS mode"));
        }
        "host" => spec.uts = Sharing::Host,
        mode => return Err(invalid_mode("UTS", mode)),
    }

    match host_config.cgroupns_mode.as_str() {
        "" => unset.cgroup = true,
        "private" => {}
        "host" => spec.cgroup = Sharing::Host,
        mode => return Err(invalid_mode("cgroup namespace", mode)),
    }

    match host_config.userns_mode.as_str() {
        "" | "host" => Ok(unset),
        mode => Err(invalid_mode("USER", mode)),
    }
}

/// Returns the container in a mode of the form `container:NAME`.
fn parse_container_mode(namespace: &str, mode: &str) -> Result<String> {
    match mode.strip_prefix(CONTAINER_PREFIX) {
        Some(name) if !name.is_empty() => Ok(name.to_owned()),
        _ => Err(invalid_mode(namespace, mode)),
    }
}

fn invalid_mode(namespace: &str, mode: &str) -> Error {
    Error::invalid(format!("invalid {namespace} mode: {mode}"))
}

/// Returns whether the request has a hostname that conflicts with a shared namespace.
pub(super) fn has_custom_hostname(spec: &ContainerSpec) -> bool {
    spec.hostname.as_deref().is_some_and(|name| !is_default_hostname(name))
}

/// Returns whether `name` is a short container ID or the host's name, which inspect reports if no
/// hostname was requested.
fn is_default_hostname(name: &str) -> bool {
    const SHORT_ID_LEN: usize = 12;
    if name.len() == SHORT_ID_LEN && name.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return true;
    }

    std::fs::read_to_string("/proc/sys/kernel/hostname")
        .is_ok_and(|host_name| host_name.trim_end() == name)
}

impl UnsetModes {
    /// Applies the defaults, which depend on the daemon's flags and the client's API version.
    pub fn apply_defaults(&self, config: &RuntimeConfig, api: Version, spec: &mut ContainerSpec) {
        if self.ipc {
            let is_legacy = api < Version::new(1, 40);
            spec.shm = if is_legacy { SharedMemory::Shareable } else { config.default_shm.clone() };
        }

        if self.cgroup {
            let is_host = !cgroup::is_unified() && (spec.privileged || api < Version::new(1, 41));
            spec.cgroup =
                if is_host { Sharing::Host } else { config.default_cgroup_namespace.clone() };
        }
    }
}

/// Replaces the names in the PID and IPC modes with container IDs, which do not change on a rename.
pub fn resolve_containers(
    engine: &Engine,
    spec: &mut ContainerSpec,
    settings: &mut ContainerSettings,
) -> Result<()> {
    let ipc = match &mut spec.shm {
        SharedMemory::Container(name) => Some(name),
        _ => None,
    };

    for name in settings.pid.iter_mut().chain(ipc) {
        let Ok(container) = engine.inspect(name.trim_start_matches('/')) else {
            return Err(Error::invalid(format!("No such container: {name}")));
        };
        *name = container.id;
    }
    Ok(())
}

/// Returns the value of `HostConfig.IpcMode`.
pub fn ipc_mode(spec: &ContainerSpec) -> String {
    match &spec.shm {
        _ if spec.ipc == Sharing::Host => "host".to_owned(),
        SharedMemory::Private => "private".to_owned(),
        SharedMemory::None => "none".to_owned(),
        SharedMemory::Shareable => "shareable".to_owned(),
        SharedMemory::Container(id) => format!("{CONTAINER_PREFIX}{id}"),
    }
}

/// Returns the value of `HostConfig.PidMode`.
pub fn pid_mode(spec: &ContainerSpec, settings: &ContainerSettings) -> String {
    match &settings.pid {
        Some(id) => format!("{CONTAINER_PREFIX}{id}"),
        None if spec.pid == Sharing::Host => "host".to_owned(),
        None => String::new(),
    }
}

/// Returns the value of `HostConfig.CgroupnsMode`.
pub fn cgroupns_mode(spec: &ContainerSpec) -> String {
    if spec.cgroup == Sharing::Host { "host" } else { "private" }.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolved_ipc_mode(mode: &str, api: Version) -> Result<String> {
        let host_config = HostConfig { ipc_mode: mode.to_owned(), ..HostConfig::default() };
        let mut spec = ContainerSpec::default();
        let unset = parse(&host_config, &mut spec, &mut ContainerSettings::default())?;
        unset.apply_defaults(&RuntimeConfig::default(), api, &mut spec);
        Ok(ipc_mode(&spec))
    }

    #[test]
    fn ipc_mode_round_trips_and_defaults_by_api_version() {
        let (legacy, current) = (Version::new(1, 39), Version::new(1, 40));
        for mode in ["private", "host", "none", "shareable", "container:db"] {
            assert_eq!(resolved_ipc_mode(mode, legacy).unwrap(), mode);
        }
        assert_eq!(resolved_ipc_mode("", legacy).unwrap(), "shareable");
        assert_eq!(resolved_ipc_mode("", current).unwrap(), "private");
        assert!(resolved_ipc_mode("container:", current).is_err());
    }
}
