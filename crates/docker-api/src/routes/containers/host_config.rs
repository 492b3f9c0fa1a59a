//! `HostConfig` in inspect responses. Docker always includes nearly all of its keys.

use serde_json::{Map, Value};
use swarm_api::Task;
use swarm_docker_types::container::{self as docker, HostConfig, LogConfig, Resources, Ulimit};
use swarm_docker_types::non_empty;
use swarm_engine::{ContainerSpec, ContainerState, Owner, Seccomp, Sharing, cgroup};
use swarm_standalone::host_config::{ContainerSettings, NetworkMembership, NetworkMode};
use swarm_standalone::restart::RestartPolicy;

use super::network_settings::default_network_mode;
use super::task_host_config;
use crate::container_spec::{DEFAULT_RUNTIME, block_io, namespaces};

/// Keys that Docker omits unless they are set.
const OPTIONAL_KEYS: [&str; 3] = ["Init", "Mounts", "Tmpfs"];

/// Keys other than the resource limits that report the effective value instead of the requested
/// value.
const EFFECTIVE_KEYS: &[&str] = &[
    "BlkioDeviceReadBps",
    "BlkioDeviceReadIOps",
    "BlkioDeviceWriteBps",
    "BlkioDeviceWriteIOps",
    "BlkioWeightDevice",
    "CpuPercent",
    "IpcMode",
    "OomKillDisable",
    "PidMode",
    "LogConfig",
    "MaskedPaths",
    "NetworkMode",
    "ReadonlyPaths",
    "RestartPolicy",
    "ShmSize",
    "Ulimits",
];

/// Returns the container's `HostConfig`, with the values of the create request as the client sent
/// them.
pub fn host_config(container: &ContainerState, task: Option<&Task>) -> Value {
    let settings = ContainerSettings::from_container(container);
    let mut effective = effective_config(container, &settings);
    if container.owner() == Owner::Task {
        task_host_config::apply(&mut effective, container.spec(), task);
    }

    let mut config = to_object(&effective);
    let limits = to_object(&effective.resources);

    let mut echoed = Vec::new();
    for key in config.keys().map(String::as_str).chain(OPTIONAL_KEYS) {
        if EFFECTIVE_KEYS.contains(&key) || limits.contains_key(key) {
            continue;
        }
        if let Some(value) = requested_value(&settings, key) {
            echoed.push((key.to_owned(), value.clone()));
        }
    }
    config.extend(echoed);

    add_disabled_label(&mut config, container.spec());
    config.into()
}

/// Returns the value that the create request has for a `HostConfig` key, unless it is null or an
/// empty string.
fn requested_value<'a>(settings: &'a ContainerSettings, key: &str) -> Option<&'a Value> {
    let value = &settings.request["HostConfig"][key];
    (!value.is_null() && *value != "").then_some(value)
}

/// Adds `label=disable` to `SecurityOpt`, as Docker does for a container with host access that has
/// no label option.
fn add_disabled_label(config: &mut Map<String, Value>, spec: &ContainerSpec) {
    let has_host_access = spec.privileged || spec.pid == Sharing::Host || spec.ipc == Sharing::Host;
    if !has_host_access {
        return;
    }

    let Some(value) = config.get_mut("SecurityOpt") else { return };
    let mut options = value.as_array().cloned().unwrap_or_default();
    if !options.iter().filter_map(Value::as_str).any(|option| option.starts_with("label=")) {
        options.push("label=disable".into());
        *value = options.into();
    }
}

fn to_object(value: &impl serde::Serialize) -> Map<String, Value> {
    match serde_json::to_value(value) {
        Ok(Value::Object(fields)) => fields,
        _ => Map::new(),
    }
}

/// Returns the configuration that the container runs with.
fn effective_config(container: &ContainerState, settings: &ContainerSettings) -> HostConfig {
    let spec = container.spec();
    let plan = container.plan();
    let restricted_paths = plan.restricted_paths.with_defaults(plan.system_paths);
    // The engine represents an unlimited value as `u64::MAX`, which converts to Docker's -1.
    let ulimits = spec.ulimits.iter().map(|limit| Ulimit {
        name: limit.name.clone(),
        soft: limit.soft.cast_signed(),
        hard: limit.hard.cast_signed(),
    });

    HostConfig {
        resources: resources(&spec.resources),
        annotations: spec.annotations.clone(),
        auto_remove: settings.auto_remove,
        cap_add: non_empty(spec.cap_add.clone()),
        cap_drop: non_empty(spec.cap_drop.clone()),
        block_io: block_io::to_docker(&spec.resources.block_io),
        oom_kill_disable: cgroup::supports_oom_kill_disable()
            .then_some(spec.resources.oom_kill_disable),
        cgroup_parent: spec.cgroup_parent.clone(),
        cgroupns_mode: namespaces::cgroupns_mode(spec),
        group_add: non_empty(spec.groups.clone()),
        init: spec.init.then_some(true),
        ipc_mode: namespaces::ipc_mode(spec),
        pid_mode: namespaces::pid_mode(spec, settings),
        log_config: log_config(container),
        masked_paths: restricted_paths.masked,
        network_mode: network_mode(container),
        oom_score_adj: spec.oom_score_adj.map_or(0, i64::from),
        privileged: spec.privileged,
        readonly_paths: restricted_paths.read_only,
        readonly_rootfs: spec.read_only,
        restart_policy: restart_policy(container, settings.restart),
        runtime: plan
            .runtime
            .as_ref()
            .map_or(DEFAULT_RUNTIME, |runtime| runtime.name.as_str())
            .into(),
        security_opt: non_empty(security_options(spec)),
        shm_size: plan.shm_size.cast_signed(),
        sysctls: spec.sysctls.clone(),
        ulimits: ulimits.collect(),
        ..HostConfig::default()
    }
}

/// Returns the log configuration with the defaults that were applied at creation.
fn log_config(container: &ContainerState) -> LogConfig {
    let config = container.spec().log_config.options.clone();
    LogConfig { driver: container.log_driver().to_owned(), config }
}

/// Returns the value of `HostConfig.NetworkMode`.
pub fn network_mode(container: &ContainerState) -> String {
    if let NetworkMode::Container(other) = NetworkMembership::from_container(container).network {
        return format!("container:{other}");
    }

    match ContainerSettings::stored_request(container)["HostConfig"]["NetworkMode"].as_str() {
        None | Some("" | "default") => default_network_mode(container).to_owned(),
        Some(requested) => requested.to_owned(),
    }
}

fn restart_policy(container: &ContainerState, policy: RestartPolicy) -> docker::RestartPolicy {
    let (name, max_retries) = match policy {
        RestartPolicy::Never if container.owner() == Owner::Task => ("", 0),
        RestartPolicy::Never => ("no", 0),
        RestartPolicy::OnFailure(max_retries) => ("on-failure", max_retries),
        RestartPolicy::Always => ("always", 0),
        RestartPolicy::UnlessStopped => ("unless-stopped", 0),
    };
    docker::RestartPolicy { name: name.to_owned(), maximum_retry_count: max_retries.into() }
}

/// Converts the container's current resource limits.
fn resources(limits: &swarm_engine::Resources) -> Resources {
    Resources {
        blkio_weight: limits.blkio_weight.unwrap_or(0),
        cpu_period: signed(limits.cpu_period),
        cpu_quota: limits.cpu_quota.unwrap_or(0),
        cpu_realtime_period: signed(limits.cpu_rt_period),
        cpu_realtime_runtime: limits.cpu_rt_runtime.unwrap_or(0),
        cpu_shares: signed(limits.cpu_shares),
        cpuset_cpus: limits.cpuset_cpus.clone().unwrap_or_default(),
        cpuset_mems: limits.cpuset_mems.clone().unwrap_or_default(),
        memory: signed(limits.memory),
        memory_reservation: signed(limits.memory_reservation),
        memory_swap: limits.memory_swap.unwrap_or(signed(limits.memory).saturating_mul(2)),
        memory_swappiness: limits.swappiness.map(u64::cast_signed),
        nano_cpus: signed(limits.nano_cpus),
        pids_limit: limits.pids,
    }
}

/// Converts an optional limit to Docker's format, in which 0 means no limit.
fn signed(limit: Option<u64>) -> i64 {
    limit.map_or(0, u64::cast_signed)
}

fn security_options(spec: &ContainerSpec) -> Vec<String> {
    let seccomp = match &spec.seccomp {
        Seccomp::Default => None,
        Seccomp::Unconfined => Some("seccomp=unconfined".to_owned()),
        Seccomp::Profile(profile) => Some(format!("seccomp={profile}")),
    };
    let apparmor = spec.apparmor.as_ref().map(|profile| format!("apparmor={profile}"));
    let no_new_privileges = spec.no_new_privileges.then(|| "no-new-privileges".to_owned());
    [seccomp, apparmor, no_new_privileges].into_iter().flatten().collect()
}
