//! Converts the host access of a task, and resolves its GPUs and CDI devices on this node.

use std::path::Path;

use swarm_api::container::{host_access, runtime};
use swarm_api::{ContainerSpec, Device, HostAccess, IpcMode, NodeDescription, Task};
use swarm_engine::{Engine, Phase, cdi, spec as engine};

use super::error::SpecError;

/// Returns an engine spec that has only the host access and namespace modes of `spec`. Performs no
/// I/O.
pub(super) fn to_engine_access(spec: &ContainerSpec) -> Result<engine::ContainerSpec, SpecError> {
    let access = spec.host_access.clone().unwrap_or_default();
    let devices = access.devices.into_iter().filter(|device| !host_access::is_cdi_device(device));
    let rules = access.device_cgroup_rules.iter().map(|rule| to_engine_rule(rule));

    Ok(engine::ContainerSpec {
        privileged: access.privileged,
        devices: devices.map(to_engine_device).collect(),
        device_rules: rules.collect::<Result<_, _>>()?,
        pid: sharing(access.pid),
        ipc: sharing(access.ipc),
        uts: sharing(access.uts),
        cgroup: sharing(access.cgroupns),
        cgroup_parent: access.cgroup_parent,
        runtime: runtime::canonical(&spec.runtime).to_owned(),
        shm: match spec.ipc_mode() {
            IpcMode::Private => engine::SharedMemory::Private,
            IpcMode::Shareable => engine::SharedMemory::Shareable,
            IpcMode::None => engine::SharedMemory::None,
        },
        ..engine::ContainerSpec::default()
    })
}

fn sharing(is_host: bool) -> engine::Sharing {
    if is_host { engine::Sharing::Host } else { engine::Sharing::Private }
}

fn to_engine_device(Device { source, target, access }: Device) -> engine::Device {
    let file = engine::DeviceFile::default();
    engine::Device { source: source.into(), target: target.into(), access, file }
}

fn to_engine_rule(text: &str) -> Result<engine::DeviceRule, SpecError> {
    let Ok(host_access::DeviceRule { kind, major, minor, access }) =
        host_access::parse_device_rule(text)
    else {
        return Err(SpecError::Invalid { field: "device cgroup rule", value: text.to_owned() });
    };
    Ok(engine::DeviceRule { kind, major, minor, access })
}

/// If `/dev/shm` is shared with other containers, removes the tmpfs mount at that path and keeps
/// only its size. A task spec expresses `shm_size` as such a mount, but the mount would hide the
/// shared directory.
pub(super) fn use_shared_shm(spec: &mut engine::ContainerSpec) {
    if matches!(spec.shm, engine::SharedMemory::Private | engine::SharedMemory::None) {
        return;
    }

    let shm_size = &mut spec.shm_size;
    spec.mounts.retain(|mount| {
        if let engine::MountKind::Tmpfs { size, .. } = &mount.kind
            && mount.target == Path::new("/dev/shm")
        {
            *shm_size = *size;
            return false;
        }
        true
    });
}

/// Adds the names of the engine's registered runtimes to `description`.
pub(super) fn with_runtimes(mut description: NodeDescription, engine: &Engine) -> NodeDescription {
    let names = engine.runtime_config().runtimes.iter().map(|runtime| runtime.name.clone());
    description.engine.get_or_insert_default().runtimes = names.collect();
    description
}

/// Returns the names of this node's CDI devices.
pub(super) async fn cdi_devices(engine: &Engine) -> Vec<String> {
    let dirs = engine.runtime_config().cdi_spec_dirs.clone();
    tokio::task::spawn_blocking(move || cdi::device_names(&dirs)).await.unwrap_or_default()
}

/// Returns the names of the CDI devices and GPUs that `access` requests for `task`.
pub(super) async fn resolve_cdi_devices(
    engine: &Engine,
    task: &Task,
    access: &HostAccess,
) -> Result<Vec<String>, SpecError> {
    let available = cdi_devices(engine).await;

    // A task that starts before its predecessor stops can take over the GPUs of that task.
    let own_slot = format!("{}.", task.slot_name());
    let mut in_use = Vec::new();
    for container in engine.list() {
        if !matches!(container.phase, Phase::Exited(_)) && !container.name.starts_with(&own_slot) {
            in_use.extend_from_slice(&container.spec().cdi);
        }
    }
    Ok(access.resolve_cdi_devices(&available, &in_use)?)
}
