//! `HostConfig` in inspect responses. Docker always includes nearly all of its keys.

use serde_json::{Value, json};
use swarm_docker_types::ObjectBuilder;
use swarm_engine::{ContainerSpec, ContainerState, Owner, Seccomp, Ulimit, profile};
use swarm_standalone::host_config::ContainerSettings;
use swarm_standalone::restart::RestartPolicy;

use super::network_settings::default_network_mode;

/// Keys that Docker omits unless they are set.
const OPTIONAL_KEYS: &[&str] = &["Mounts", "Tmpfs"];

/// Keys that default to `null`.
const DEFAULT_NULL_KEYS: &[&str] = &[
    "Binds",
    "BlkioDeviceReadBps",
    "BlkioDeviceReadIOps",
    "BlkioDeviceWriteBps",
    "BlkioDeviceWriteIOps",
    "BlkioWeightDevice",
    "DeviceCgroupRules",
    "DeviceRequests",
    "Devices",
    "Dns",
    "DnsOptions",
    "DnsSearch",
    "Links",
    "OomKillDisable",
    "VolumesFrom",
];
/// Keys that default to an empty string.
const DEFAULT_EMPTY_KEYS: &[&str] =
    &["Cgroup", "ContainerIDFile", "CpusetMems", "Isolation", "PidMode", "UTSMode", "VolumeDriver"];
/// Keys that default to 0.
const DEFAULT_ZERO_KEYS: &[&str] = &[
    "BlkioWeight",
    "CpuCount",
    "CpuPercent",
    "CpuPeriod",
    "CpuQuota",
    "CpuRealtimePeriod",
    "CpuRealtimeRuntime",
    "IOMaximumBandwidth",
    "IOMaximumIOps",
];

/// Returns the container's `HostConfig`.
pub fn host_config(container: &ContainerState) -> Value {
    let spec = container.spec();
    let builder = DEFAULT_NULL_KEYS
        .iter()
        .fold(ObjectBuilder::default(), |builder, key| builder.set(key, Value::Null));
    let builder = DEFAULT_EMPTY_KEYS.iter().fold(builder, |builder, key| builder.set(key, ""));
    let builder = DEFAULT_ZERO_KEYS.iter().fold(builder, |builder, key| builder.set(key, 0));
    let log_options = json!({
        "max-size": spec.log.max_size.to_string(),
        "max-file": spec.log.max_files.to_string(),
    });
    let hosts: Vec<String> =
        spec.hosts.iter().map(|(address, name)| format!("{name}:{address}")).collect();
    let settings = ContainerSettings::from_container(container);
    let builder = builder
        .set("AutoRemove", settings.auto_remove)
        .set("CapAdd", list_or_null(&spec.cap_add))
        .set("CapDrop", list_or_null(&spec.cap_drop))
        .set("CgroupnsMode", "private")
        .set("ConsoleSize", vec![0, 0])
        .set("ExtraHosts", list_or_null(&hosts))
        .set("GroupAdd", list_or_null(&spec.groups))
        .set("Init", spec.init)
        .set("IpcMode", "private")
        .set("LogConfig", json!({"Type": "json-file", "Config": log_options}))
        .set("OomScoreAdj", spec.oom_score_adj.unwrap_or(0))
        .set("PortBindings", json!({}))
        .set("Privileged", spec.privileged)
        .set("PublishAllPorts", false)
        .set("ReadonlyRootfs", spec.read_only)
        .set("Runtime", "swarmd-shim")
        .set("SecurityOpt", list_or_null(&security_options(spec)))
        .set_non_empty("Sysctls", json!(spec.sysctls))
        .set("UsernsMode", if spec.users.is_some() { "private" } else { "host" });
    let builder = merge_requested(builder, &settings.request["HostConfig"]);
    let is_standalone = container.owner() == Owner::User;
    let builder = if is_standalone {
        builder.set("LogConfig", log_config(&settings.request["HostConfig"]))
    } else {
        builder
    };
    let unless_unconfined =
        |list: &[&str]| Some(json!(list)).filter(|_| !container.plan().system_paths);
    with_resources(builder, container)
        .set("MaskedPaths", unless_unconfined(profile::MASKED_PATHS))
        .set("ReadonlyPaths", unless_unconfined(profile::READONLY_PATHS))
        .set("MemorySwappiness", spec.resources.swappiness)
        // Report the effective size, because the request contains 0 if the client selected the default.
        .set("ShmSize", container.plan().shm_size)
        .set("NetworkMode", network_mode(container))
        .set("RestartPolicy", restart_policy(container, settings.restart))
        .build()
}

/// Overrides the values in `builder` with the values from the create request.
fn merge_requested(builder: ObjectBuilder, requested: &Value) -> ObjectBuilder {
    let defaults = builder.build();
    let Value::Object(defaults) = defaults else { return ObjectBuilder::default() };
    let lookup = |key: &str| {
        let requested =
            requested.as_object()?.iter().find(|(name, _)| name.eq_ignore_ascii_case(key))?.1;
        (!requested.is_null() && *requested != "").then(|| requested.clone())
    };
    let builder = defaults.into_iter().fold(ObjectBuilder::default(), |builder, (key, value)| {
        let merged = lookup(&key).unwrap_or(value);
        builder.set(&key, merged)
    });
    OPTIONAL_KEYS.iter().fold(builder, |builder, key| builder.set_some(key, lookup(key)))
}

/// Returns the requested log configuration of a standalone container. The driver defaults to `json-file`.
fn log_config(requested: &Value) -> Value {
    let requested = &requested["LogConfig"];
    let driver =
        requested["Type"].as_str().filter(|driver| !driver.is_empty()).unwrap_or("json-file");
    let options = requested["Config"].as_object().cloned().unwrap_or_default();
    json!({"Type": driver, "Config": options})
}

/// Returns the value of `HostConfig.NetworkMode`.
pub fn network_mode(container: &ContainerState) -> String {
    let settings = ContainerSettings::from_container(container);
    match settings.request["HostConfig"]["NetworkMode"].as_str() {
        None | Some("" | "default") => default_network_mode(container).to_owned(),
        Some(requested) => requested.to_owned(),
    }
}

fn restart_policy(container: &ContainerState, policy: RestartPolicy) -> Value {
    let (name, max_retries) = match policy {
        RestartPolicy::Never if container.owner() == Owner::Task => ("", 0),
        RestartPolicy::Never => ("no", 0),
        RestartPolicy::OnFailure(max_retries) => ("on-failure", max_retries),
        RestartPolicy::Always => ("always", 0),
        RestartPolicy::UnlessStopped => ("unless-stopped", 0),
    };
    json!({"Name": name, "MaximumRetryCount": max_retries})
}

/// Adds the container's current resource limits to `builder`.
fn with_resources(builder: ObjectBuilder, container: &ContainerState) -> ObjectBuilder {
    let limits = &container.spec().resources;
    let ulimit = |u: &Ulimit| json!({"Name": u.name, "Soft": u.soft, "Hard": u.hard});
    let ulimits: Vec<Value> = container.spec().ulimits.iter().map(ulimit).collect();
    let default_swap = |memory| i64::try_from(memory).unwrap_or(i64::MAX).saturating_mul(2);
    let swap = limits.memory_swap.or(limits.memory.map(default_swap)).unwrap_or(0);
    let cgroup_parent = container.plan().cgroup.rsplit_once('/').map_or("", |(parent, _)| parent);
    builder
        .set("CgroupParent", cgroup_parent)
        .set("CpuShares", limits.cpu_shares.unwrap_or(0))
        .set("CpusetCpus", limits.cpuset_cpus.as_deref().unwrap_or_default())
        .set("Memory", limits.memory.unwrap_or(0))
        .set("MemoryReservation", limits.memory_reservation.unwrap_or(0))
        .set("MemorySwap", swap)
        .set("NanoCpus", limits.nano_cpus.unwrap_or(0))
        .set("CpuQuota", limits.cpu_quota.unwrap_or(0))
        .set("CpuPeriod", limits.cpu_period.unwrap_or(0))
        .set("CpuRealtimePeriod", limits.cpu_rt_period.unwrap_or(0))
        .set("CpuRealtimeRuntime", limits.cpu_rt_runtime.unwrap_or(0))
        .set("CpusetMems", limits.cpuset_mems.as_deref().unwrap_or_default())
        .set("BlkioWeight", limits.blkio_weight.unwrap_or(0))
        .set("PidsLimit", limits.pids)
        .set("Ulimits", ulimits)
}

/// Returns `null` for an empty list, like Go's encoding of a nil slice.
pub fn list_or_null(list: &[String]) -> Value {
    if list.is_empty() { Value::Null } else { json!(list) }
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
