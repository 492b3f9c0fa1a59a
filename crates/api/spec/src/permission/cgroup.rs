//! Classifies cgroup options. Any stack may restrict its own tasks, but needs a permission to give
//! them priority over other tasks or to let them use resources that quotas do not count.

use swarm_api::container::cgroup::{DEFAULT_BLKIO_WEIGHT, DEFAULT_CPU_SHARES};
use swarm_api::stack::policy::PermissionKind;
use swarm_api::{BlockDeviceLimits, CgroupOptions, TaskSpec};

use super::Need;

/// Returns the permissions that the cgroup options of a task need.
pub(super) fn needs(task: &TaskSpec) -> Vec<Need> {
    let Some(options) = task.container.as_ref().and_then(|c| c.cgroup.as_ref()) else {
        return Vec::new();
    };
    let CgroupOptions {
        swap_bytes,
        memory_swappiness: _,
        oom_kill_disable,
        cpu_shares,
        // The CPU limit applies to any period.
        cpu_period: _,
        cpu_rt_runtime,
        cpu_rt_period: _,
        // A cpuset is not exclusive.
        cpuset_cpus: _,
        cpuset_mems: _,
        blkio_weight,
        blkio_devices,
    } = options;

    let limits = task.resources.as_ref().and_then(|resources| resources.limits.as_ref());
    let memory = limits.map_or(0, |limits| limits.memory_bytes);
    let swap = swap_bytes.unwrap_or(0);
    let weight = blkio_devices.iter().map(device_weight).fold(*blkio_weight, u32::max);

    let mut needs = Vec::new();
    if swap < 0 {
        needs.push(Need::new(PermissionKind::Limits, "unlimited swap"));
    }
    if swap > memory {
        let setting = format!("{swap} bytes of swap (above the memory limit)");
        needs.push(Need::new(PermissionKind::Limits, setting));
    }
    if *oom_kill_disable {
        needs.push(Need::new(PermissionKind::Limits, "oom_kill_disable"));
    }
    if *cpu_shares > DEFAULT_CPU_SHARES {
        let setting = format!("cpu_shares {cpu_shares} (above {DEFAULT_CPU_SHARES})");
        needs.push(Need::new(PermissionKind::Priority, setting));
    }
    if weight > DEFAULT_BLKIO_WEIGHT {
        let setting = format!("block I/O weight {weight} (above {DEFAULT_BLKIO_WEIGHT})");
        needs.push(Need::new(PermissionKind::Priority, setting));
    }

    // Like the `rtprio` ulimit, real-time scheduling lets the container starve the node's
    // processes.
    if *cpu_rt_runtime > 0 {
        needs.push(Need::new(PermissionKind::HostAccess, "real-time CPU time"));
    }
    needs
}

fn device_weight(device: &BlockDeviceLimits) -> u32 {
    let BlockDeviceLimits {
        path: _,
        weight,
        read_bps: _,
        write_bps: _,
        read_iops: _,
        write_iops: _,
    } = device;
    *weight
}

#[cfg(test)]
mod tests {
    use super::*;
    use swarm_api::{ContainerSpec, ResourceRequirements, Resources};

    fn needs_permission(edit: fn(&mut CgroupOptions)) -> bool {
        let mut container = ContainerSpec::default();
        container.edit_cgroup(edit);
        let limits = Some(Resources { memory_bytes: 100, ..Resources::default() });
        let resources = Some(ResourceRequirements { limits, reservations: None });
        !needs(&TaskSpec { container: Some(container), resources, ..TaskSpec::default() })
            .is_empty()
    }

    #[test]
    fn only_values_above_the_defaults_need_a_permission() {
        assert!(!needs_permission(|o| (o.cpu_shares, o.swap_bytes) = (1024, Some(100))));
        assert!(!needs_permission(|o| o.blkio_device("/dev/sda").read_bps = 1));
        assert!(needs_permission(|o| o.cpu_shares = 1025));
        assert!(needs_permission(|o| o.swap_bytes = Some(101)));
        assert!(needs_permission(|o| o.swap_bytes = Some(-1)));
        assert!(needs_permission(|o| o.oom_kill_disable = true));
        assert!(needs_permission(|o| o.cpu_rt_runtime = 1));
        assert!(needs_permission(|o| o.blkio_device("/dev/sda").weight = 501));
    }
}
