//! Host-dependent container configuration.

use std::collections::BTreeMap;

use serde::Serialize;

use super::network_settings::PortBinding;
use crate::spec::mount::Mount;

/// `HostConfig` of a create request or an inspect response. As in Docker, zero values select the
/// defaults.
#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct HostConfig {
    #[serde(flatten)]
    pub resources: Resources,
    #[serde(flatten)]
    pub unsupported: UnsupportedOptions,
    #[serde(flatten)]
    pub block_io: BlockIo,
    /// OCI annotations.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
    pub auto_remove: bool,
    pub binds: Option<Vec<String>>,
    pub cap_add: Option<Vec<String>>,
    pub cap_drop: Option<Vec<String>>,
    pub cgroup_parent: String,
    pub cgroupns_mode: String,
    /// Rows and columns of the terminal.
    pub console_size: [u16; 2],
    #[serde(rename = "ContainerIDFile")]
    pub container_id_file: String,
    pub device_cgroup_rules: Option<Vec<String>>,
    pub device_requests: Option<Vec<DeviceRequest>>,
    pub devices: Option<Vec<DeviceMapping>>,
    pub dns: Option<Vec<String>>,
    pub dns_options: Option<Vec<String>>,
    pub dns_search: Option<Vec<String>>,
    pub extra_hosts: Option<Vec<String>>,
    pub group_add: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub init: Option<bool>,
    pub ipc_mode: String,
    pub isolation: String,
    pub links: Option<Vec<String>>,
    pub log_config: LogConfig,
    pub masked_paths: Option<Vec<String>>,
    /// Mounts in the format of a service spec.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub mounts: Vec<Mount>,
    pub network_mode: String,
    pub oom_kill_disable: Option<bool>,
    pub oom_score_adj: i64,
    pub pid_mode: String,
    /// Host bindings by container port, such as `80/tcp`.
    pub port_bindings: BTreeMap<String, Vec<PortBinding>>,
    pub privileged: bool,
    pub publish_all_ports: bool,
    pub readonly_paths: Option<Vec<String>>,
    pub readonly_rootfs: bool,
    pub restart_policy: RestartPolicy,
    pub runtime: String,
    pub security_opt: Option<Vec<String>>,
    pub shm_size: i64,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub sysctls: BTreeMap<String, String>,
    /// Mount options by target path.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub tmpfs: BTreeMap<String, String>,
    pub ulimits: Vec<Ulimit>,
    pub userns_mode: String,
    #[serde(rename = "UTSMode")]
    pub uts_mode: String,
    pub volume_driver: String,
    pub volumes_from: Option<Vec<String>>,
}

/// Resource limits that can be updated. Sizes are in bytes and periods in microseconds.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Resources {
    pub blkio_weight: u16,
    pub cpu_period: i64,
    pub cpu_quota: i64,
    pub cpu_realtime_period: i64,
    pub cpu_realtime_runtime: i64,
    pub cpu_shares: i64,
    pub cpuset_cpus: String,
    pub cpuset_mems: String,
    pub memory: i64,
    pub memory_reservation: i64,
    pub memory_swap: i64,
    pub memory_swappiness: Option<i64>,
    pub nano_cpus: i64,
    pub pids_limit: Option<i64>,
}

/// Per-device block I/O weights and limits.
#[derive(Debug, Clone, Default, Serialize)]
pub struct BlockIo {
    #[serde(rename = "BlkioWeightDevice")]
    pub weights: Option<Vec<WeightDevice>>,
    #[serde(rename = "BlkioDeviceReadBps")]
    pub read_bps: Option<Vec<ThrottleDevice>>,
    #[serde(rename = "BlkioDeviceWriteBps")]
    pub write_bps: Option<Vec<ThrottleDevice>>,
    #[serde(rename = "BlkioDeviceReadIOps")]
    pub read_iops: Option<Vec<ThrottleDevice>>,
    #[serde(rename = "BlkioDeviceWriteIOps")]
    pub write_iops: Option<Vec<ThrottleDevice>>,
}

/// Relative block I/O weight on one device.
#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct WeightDevice {
    pub path: String,
    pub weight: u16,
}

/// Limit on the bytes or operations per second on one device.
#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ThrottleDevice {
    pub path: String,
    pub rate: u64,
}

/// Options that have no effect on Linux, but that clients expect in inspect responses. Always
/// serialized as zero values.
#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct UnsupportedOptions {
    cgroup: String,
    cpu_count: u64,
    cpu_percent: u64,
    #[serde(rename = "IOMaximumBandwidth")]
    io_maximum_bandwidth: u64,
    #[serde(rename = "IOMaximumIOps")]
    io_maximum_iops: u64,
}

/// Policy for restarting a container when it exits.
#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct RestartPolicy {
    pub name: String,
    pub maximum_retry_count: u32,
}

/// Log driver and its options.
#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct LogConfig {
    #[serde(rename = "Type")]
    pub driver: String,
    pub config: BTreeMap<String, String>,
}

/// Process resource limit. A value of -1 means unlimited.
#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Ulimit {
    pub name: String,
    pub soft: i64,
    pub hard: i64,
}

/// Host device that is available in a container.
#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct DeviceMapping {
    pub path_on_host: String,
    pub path_in_container: String,
    pub cgroup_permissions: String,
}

/// Request for GPUs or CDI devices.
#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct DeviceRequest {
    pub driver: String,
    /// Number of devices, or -1 for all.
    pub count: i64,
    #[serde(rename = "DeviceIDs")]
    pub device_ids: Option<Vec<String>>,
    pub capabilities: Option<Vec<Vec<String>>>,
}
