//! Converts a task's resource limits and cgroup options to the engine's limits.

use swarm_api::container::cgroup::nano_cpus_to_quota;
use swarm_api::stack::quota;
use swarm_api::{BlockDeviceLimits, Task, TaskSpec, stack};
use swarm_engine::cgroup;
use swarm_engine::spec::{DeviceLimit, LimitKind, MemoryGroupMember, Resources};
use swarm_spec::volume::tmpfs;

use super::spec::non_empty;

/// Value of a swap or process limit that means no limit.
const UNLIMITED: i64 = -1;
/// The highest process limit that the kernel accepts.
const PID_MAX_LIMIT: i64 = 1 << 22;

/// Returns the limits of the task's container. Performs no I/O.
pub(super) fn to_engine_resources(task: &TaskSpec) -> Resources {
    let requirements = task.resources.clone().unwrap_or_default();
    let limits = requirements.limits.unwrap_or_default();
    let reserved = requirements.reservations.unwrap_or_default();
    let options = task.container.as_ref().and_then(|spec| spec.cgroup.clone()).unwrap_or_default();

    // The engine converts `nano_cpus` to a quota for the default CPU period. If the task sets
    // another period, compute the quota here instead.
    let cpu_period = non_zero(options.cpu_period);
    let mut nano_cpus = positive(limits.nano_cpus);
    let mut cpu_quota = None;
    if let Some(cpus) = nano_cpus
        && let Some(period) = cpu_period
    {
        cpu_quota = Some(signed(nano_cpus_to_quota(cpus, period)));
        nano_cpus = None;
    }

    // The task limits swap alone, but the engine's limit covers memory and swap together.
    let memory_swap = match options.swap_bytes {
        Some(swap) if swap < 0 => Some(UNLIMITED),
        Some(swap) => Some(limits.memory_bytes.saturating_add(swap)),
        None => None,
    };

    Resources {
        nano_cpus,
        cpu_quota,
        cpu_period,
        cpu_shares: non_zero(options.cpu_shares),
        cpu_rt_runtime: non_zero(options.cpu_rt_runtime).map(signed),
        cpu_rt_period: non_zero(options.cpu_rt_period),
        cpuset_cpus: non_empty(&options.cpuset_cpus),
        cpuset_mems: non_empty(&options.cpuset_mems),
        memory: positive(limits.memory_bytes),
        memory_reservation: positive(reserved.memory_bytes),
        memory_swap,
        swappiness: options.memory_swappiness.map(u64::from),
        oom_kill_disable: options.oom_kill_disable,
        pids: pids_limit(limits.pids),
        blkio_weight: u16::try_from(options.blkio_weight).ok().filter(|weight| *weight > 0),
        block_io: options.blkio_devices.iter().flat_map(device_limits).collect(),
    }
}

/// Returns the group that keeps the tasks of a stack with a memory quota within what the quota has
/// counted for them. A task without limits, which only an admin can have started, is in none.
pub(super) fn memory_group(task: &Task) -> Option<MemoryGroupMember> {
    let spec = task.spec.as_deref().filter(|_| task.has_memory_quota)?;
    let has_limit = to_engine_resources(spec).memory.is_some();

    let mounts = spec.container.iter().flat_map(|container| &container.mounts);
    let volumes = mounts.map(|mount| tmpfs::max_memory(&mount.volume_driver_opts));
    let volume_bytes = volumes.fold(0, u64::saturating_add);
    if !has_limit || volume_bytes == quota::UNLIMITED {
        return None;
    }

    let name = stack::namespace(task.service_annotations.as_ref()).to_owned();
    Some(MemoryGroupMember { name, volume_bytes })
}

/// Converts a process limit. 0 selects the engine's default, and a negative value removes the limit.
fn pids_limit(requested: i64) -> Option<i64> {
    match requested {
        0 => None,
        1..=PID_MAX_LIMIT => Some(requested),
        _ => Some(UNLIMITED),
    }
}

fn positive(value: i64) -> Option<u64> {
    u64::try_from(value).ok().and_then(non_zero)
}

fn non_zero(value: u64) -> Option<u64> {
    if value == 0 { None } else { Some(value) }
}

fn signed(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

fn device_limits(device: &BlockDeviceLimits) -> Vec<DeviceLimit> {
    let values = [
        (LimitKind::Weight, u64::from(device.weight)),
        (LimitKind::ReadBps, device.read_bps),
        (LimitKind::WriteBps, device.write_bps),
        (LimitKind::ReadIops, device.read_iops),
        (LimitKind::WriteIops, device.write_iops),
    ];
    values
        .into_iter()
        .filter(|(_, value)| *value > 0)
        .map(|(kind, value)| DeviceLimit { kind, path: device.path.clone().into(), value })
        .collect()
}

/// Removes the limits that this node's kernel does not support, as Docker does, and returns their
/// names.
pub(super) fn discard_unsupported(limits: &mut Resources) -> Vec<&'static str> {
    let mut discarded = Vec::new();

    if limits.swappiness.is_some() && !cgroup::supports_swappiness() {
        limits.swappiness = None;
        discarded.push("memory swappiness");
    }
    if limits.blkio_weight.is_some() && !cgroup::supports_io_weight() {
        limits.blkio_weight = None;
        discarded.push("block I/O weight");
    }
    if limits.oom_kill_disable && !cgroup::supports_oom_kill_disable() {
        limits.oom_kill_disable = false;
        discarded.push("disabling the OOM killer");
    }
    if limits.block_io.iter().any(|limit| !limit.kind.is_supported()) {
        limits.block_io.retain(|limit| limit.kind.is_supported());
        discarded.push("per-device block I/O settings");
    }

    discarded
}

#[cfg(test)]
mod tests {
    use swarm_api::{ContainerSpec, ResourceRequirements};

    use super::*;

    #[test]
    fn scales_the_quota_to_the_period_and_adds_swap_to_memory() {
        let mut container = ContainerSpec::default();
        container.edit_cgroup(|options| {
            (options.cpu_period, options.swap_bytes) = (20_000, Some(0));
            options.blkio_device("/dev/sda").write_iops = 7;
        });
        let limits =
            swarm_api::Resources { nano_cpus: 500_000_000, memory_bytes: 64, ..Default::default() };
        let resources = Some(ResourceRequirements { limits: Some(limits), reservations: None });
        let task = TaskSpec { container: Some(container), resources, ..TaskSpec::default() };
        let actual = to_engine_resources(&task);
        assert_eq!((actual.nano_cpus, actual.cpu_quota), (None, Some(10_000)));
        assert_eq!(actual.memory_swap, Some(64));
        let limit = DeviceLimit { kind: LimitKind::WriteIops, path: "/dev/sda".into(), value: 7 };
        assert_eq!(actual.block_io, [limit]);
    }

    #[test]
    fn negative_pids_limit_removes_the_default() {
        assert_eq!([0, 9, -1, i64::MAX].map(pids_limit), [None, Some(9), Some(-1), Some(-1)]);
    }
}
