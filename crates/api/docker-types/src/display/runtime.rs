//! Display text for the settings of a task that Docker services do not have.

use swarm_api::text::size::format_binary;
use swarm_api::{CgroupOptions, TaskSpec};

use crate::spec::container::{ipc_mode, pull_policy};

/// Returns a label and a value for each cgroup, device, namespace and interface setting that is not
/// the default.
pub fn runtime_settings(task: &TaskSpec) -> Vec<(&'static str, String)> {
    let Some(container) = &task.container else { return Vec::new() };
    let access = container.host_access.clone().unwrap_or_default();

    let mut settings = container.cgroup.as_ref().map(cgroup_settings).unwrap_or_default();
    settings.extend(access.gpus.iter().map(|request| ("GPUs", request.to_string())));

    let policy = if container.pull_policy == 0 { "" } else { pull_policy(container.pull_policy()) };
    let ipc = if container.ipc_mode == 0 { "" } else { ipc_mode(container.ipc_mode()) };

    settings.extend([
        ("Runtime", container.runtime.clone()),
        ("Host access", container.host_access_options().join(", ")),
        ("Device rules", access.device_cgroup_rules.join(", ")),
        ("Cgroup parent", access.cgroup_parent),
        ("Network of", access.network_service),
        ("PID namespace of", access.pid_service),
        ("IPC namespace of", access.ipc_service),
        ("IPC mode", ipc.to_owned()),
        ("Domain name", container.domainname.clone()),
        ("Pull policy", policy.to_owned()),
    ]);

    for (key, value) in &container.annotations {
        settings.push(("Annotation", format!("{key}={value}")));
    }

    for interface in task.networks.iter().filter_map(|network| network.interface.as_ref()) {
        settings.push(("Interface", interface.name.clone()));
        settings.push(("MAC address", interface.mac_address.clone()));
        settings.push(("Gateway priority", non_zero(interface.gateway_priority)));
    }

    // Settings that have their default were added with an empty value.
    settings.retain(|(_, value)| !value.is_empty());
    settings
}

fn cgroup_settings(options: &CgroupOptions) -> Vec<(&'static str, String)> {
    let mut settings = vec![
        ("Swap", options.swap_bytes.map(format_swap).unwrap_or_default()),
        ("Swappiness", options.memory_swappiness.map(|n| n.to_string()).unwrap_or_default()),
        ("OOM killer disabled", non_zero(options.oom_kill_disable)),
        ("CPU shares", non_zero(options.cpu_shares)),
        ("CPU period", non_zero(options.cpu_period)),
        ("CPU RT runtime", non_zero(options.cpu_rt_runtime)),
        ("CPU RT period", non_zero(options.cpu_rt_period)),
        ("Cpuset CPUs", options.cpuset_cpus.clone()),
        ("Cpuset memory nodes", options.cpuset_mems.clone()),
        ("Block I/O weight", non_zero(options.blkio_weight)),
    ];

    for device in &options.blkio_devices {
        let limits = [
            ("weight", u64::from(device.weight)),
            ("read-bps", device.read_bps),
            ("write-bps", device.write_bps),
            ("read-iops", device.read_iops),
            ("write-iops", device.write_iops),
        ];
        let limits = limits.iter().filter(|(_, value)| *value > 0);
        let limits: Vec<String> = limits.map(|(name, value)| format!("{name}={value}")).collect();
        settings.push(("Block I/O", format!("{} {}", device.path, limits.join(" "))));
    }
    settings
}

fn format_swap(bytes: i64) -> String {
    match u64::try_from(bytes) {
        Ok(bytes) => format_binary(bytes),
        Err(_) => "unlimited".into(),
    }
}

/// Formats a value, or returns an empty string for the default.
fn non_zero<T: Default + PartialEq + ToString>(value: T) -> String {
    if value == T::default() { String::new() } else { value.to_string() }
}
